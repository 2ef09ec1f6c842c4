// The layer worker: a client in each chunk server process that takes jobs from the leader. It
// merges layers that only one chain needs, flattens deep chains, and moves data to a new goal. It
// also encodes cold layers, and rebuilds their shards.
//
// Invariants:
//  1. It has a session only while it has jobs, and for a short time afterwards.
//  2. After each job but a rebuild, it rests for as long as the job took.

import Base
package import Client
import ClientMetadata
import ClientSessions
import Logging
import Platform
import Wire

enum JobResult: Hashable {
    case done
    /// The job is not worth its copying.
    case declined
    /// The chain has changed, or one of its sets does not answer. The leader repeats the job.
    case outdated
}

package final class LayerWorker: Sendable {
    static let stepTimeout = Interval.seconds(30)
    /// Without jobs, the pause between two queries doubles from the first value to the second.
    private static let idlePause = (first: Interval.milliseconds(250), last: Interval.seconds(4))
    /// The pause between two queries while the leader has more jobs.
    private static let busyPause = Interval.milliseconds(20)
    private static let failurePause = Interval.seconds(1)
    /// The shortest time between two warnings in the log.
    private static let warningPause = Interval.seconds(60)
    /// The session is kept this long after the last job.
    private static let lingering = Interval.seconds(2)

    private let files: FileSystem
    private let merger: LayerMerger
    private let encoder: LayerEncoder
    private let beginsCoding: @Sendable () -> Void
    private let cancellation = Cancellation()
    private let isStopped = Monitor(false)
    private let nextWarning = Monitor(Instant.zero)

    /// `files` is a client with the cell key that nothing else uses. Its owner connects it before
    /// `run`, and closes it afterwards. `beginsCoding` is called before each encoding or rebuild.
    package init(_ files: FileSystem, beginsCoding: @escaping @Sendable () -> Void = {}) {
        (self.files, self.beginsCoding) = (files, beginsCoding)
        encoder = LayerEncoder(
            metadata: files.metadata, data: files.data, cancellation: cancellation)
        merger = LayerMerger(encoder)
    }

    /// Makes `run` return soon. An interrupted job needs no cleanup.
    package func stop() {
        cancellation.cancel()
        isStopped.update { $0 = true }
    }

    /// Works until `stop`.
    package func run() {
        var declined: [LayerJob] = []
        var (pause, idlePause) = (Interval.zero, Self.idlePause.first)
        var lastJob = BootClock.now()
        while rest(pause) {
            let (jobs, isSweeping) = fetchJobs(declined: exchange(&declined, with: []))
            var hasFailed = false
            for job in jobs where !cancellation.isCancelled {
                let result = perform(job)
                if job.concernsStripe ? result != .done : result == .declined {
                    declined.append(job)
                }
                if result == nil { hasFailed = true }
                lastJob = BootClock.now()
            }
            if BootClock.now() - lastJob >= Self.lingering { closeSession() }
            if !jobs.isEmpty { idlePause = Self.idlePause.first }
            pause = isSweeping || !jobs.isEmpty ? Self.busyPause : idlePause.jittered
            if hasFailed { pause = Self.failurePause }
            if jobs.isEmpty, !isSweeping { idlePause = min(idlePause * 2, Self.idlePause.last) }
        }
    }

    /// Returns false if the worker is stopped.
    private func rest(_ interval: Interval) -> Bool {
        isStopped.wait(atMost: interval, polling: false) { $0 ? () : nil } == nil
    }

    private func fetchJobs(declined: [LayerJob]) -> (jobs: [LayerJob], isSweeping: Bool) {
        do throws(FileError) {
            let reply = try files.metadata.ask(
                .volume(.jobs(declined: declined)), Deadline(Limits.commandDeadline, cancellation))
            guard case .jobs(let jobs, let isSweeping) = reply else { throw .io }
            return (jobs, isSweeping)
        } catch {
            // The chunk server reports a missing leader itself.
            clientLog.debug("the layer worker cannot get jobs: \(error)")
            return ([], false)
        }
    }

    /// Returns nil after a failure. The leader offers the job again later.
    private func perform(_ job: LayerJob) -> JobResult? {
        let start = BootClock.now()
        defer { if !job.isRebuild { _ = rest(BootClock.now() - start) } }
        do throws(FileError) {
            switch job {
            case .merge(let layers, let next): return try merger.merge(layers, next: next)
            case .flatten(let inode, let index): return try merger.flatten(inode, index: index)
            case .freeze(let inode, _): return try encoder.freeze(inode)
            case .encode(let layer):
                beginsCoding()
                return try encoder.encode(layer)
            case .rebuild(let layer, let target):
                beginsCoding()
                var rebuilder = StripeRebuilder(layer, into: target, encoder)
                return try rebuilder.run()
            }
        } catch {
            warn(about: job, error)
            return nil
        }
    }

    private func warn(about job: LayerJob, _ error: FileError) {
        let now = BootClock.now()
        guard error != .interrupted, now >= nextWarning.withLock({ $0 }) else { return }
        nextWarning.withLock { $0 = now + Self.warningPause }
        let task =
            switch job {
            case .merge(let layers, _): "merge the layers in sets \(layers.prefix(4).map(\.set))"
            case .flatten(let inode, let index): "flatten chunk \(index) of inode \(inode)"
            case .freeze(let inode, _): "freeze inode \(inode)"
            case .encode(let layer): "encode chunk \(layer)"
            case .rebuild(let layer, _): "rebuild chunk \(layer.chunk) of group \(layer.set)"
            }
        let remedy = error == .noSpace ? "free or add space" : "see martlet health"
        clientLog.warning("the layer worker cannot \(task), and will retry: \(error); \(remedy)")
    }

    private func closeSession() {
        guard let session = files.masters.liveSession else { return }
        do throws(FileError) {
            let deadline = Deadline(Limits.requestTimeout, cancellation)
            try files.metadata.change(.closeSession, in: session, deadline)
        } catch {
            clientLog.debug("the layer worker's session will expire: \(error)")
        }
        session.die()
    }
}

extension LayerJob {
    fileprivate var isRebuild: Bool { if case .rebuild = self { true } else { false } }
}
