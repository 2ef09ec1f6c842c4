// Restores and clones, which continue in the background when they outlast a call.

import Base
import Logging
import MartletKit
import Platform
import VolumeTools
import Wire

struct CloneJobs: Sendable {
    private struct Job {
        let source: ContentSource
        let progress = ToolProgress()
        var isRunning = false
        /// Set when the job has ended. It stays until a call has seen it.
        var result: Result<Void, DriverError>?
    }
    /// Each running clone has a session and up to 16 threads.
    private static let runningLimit = 4
    private static let queueLimit = 256

    private let access: CellAccess
    private let jobs = Monitor<[ObjectID: Job]>([:])
    private let log = Logger(label: "controller")

    init(_ access: CellAccess) { self.access = access }

    var count: Int { jobs.withLock { $0.values.count { $0.result == nil } } }

    func contains(_ target: ObjectID) -> Bool { jobs.withLock { $0[target] != nil } }

    /// Throws FAILED_PRECONDITION while a job needs this source.
    func checkUnused(_ source: ContentSource) throws {
        let user = jobs.withLock { $0.first { $1.source == source && $1.result == nil }?.key }
        guard let user else { return }
        throw DriverError(.failedPrecondition, "the \(source) is being cloned to \(user)")
    }

    /// Starts to clone `source` to the entry `incoming` of a volume that has no job.
    func start(_ source: ContentSource, into target: ObjectID) throws {
        guard count < Self.queueLimit else {
            throw DriverError(.aborted, "\(Self.queueLimit) other clones are pending")
        }
        let job = Job(source: source)
        jobs.withLock { $0[target] = job }
        do {
            try NamedThread(starting: "clone") { run(source, target, job.progress) }.detach()
        } catch {
            jobs.withLock { $0[target] = nil }
            throw DriverError(.unavailable, "\(error)")
        }
    }

    /// Waits for the end of a job and forgets it. Throws its error, or ABORTED while it continues.
    func finish(_ target: ObjectID, within patience: Interval) throws {
        if let result = takeResult(of: target, within: patience) { return try result.get() }
        let state = jobs.withLock { $0[target] }?.progress.state
        let step = state.flatMap { $0.phase.isEmpty ? nil : "\($0.phase), \($0.objects) objects" }
        throw DriverError(
            .aborted,
            "the volume \(target) is still being cloned: "
                + (step ?? "waiting for other clones, or for the session of a killed controller"))
    }

    /// Stops and forgets the job of a volume, if it has one. Throws ABORTED while it is stopping.
    func cancel(_ target: ObjectID, within patience: Interval) throws {
        jobs.update { $0[target]?.progress.interrupt() }
        guard takeResult(of: target, within: patience) == nil else { return }
        throw DriverError(.aborted, "the clone to \(target) is still stopping")
    }

    private func takeResult(of target: ObjectID, within patience: Interval)
        -> Result<Void, DriverError>?
    {
        jobs.wait(atMost: patience) { jobs in
            guard let job = jobs[target] else { return .success(()) }
            if job.result != nil { jobs[target] = nil }
            return job.result
        }
    }

    private func run(_ source: ContentSource, _ target: ObjectID, _ progress: ToolProgress) {
        jobs.wait { jobs -> Void? in
            if progress.state.isInterrupted { return () }
            guard jobs.values.count(where: \.isRunning) < Self.runningLimit else { return nil }
            jobs[target]?.isRunning = true
            return ()
        }
        let result = Result {
            try progress.check()
            try access.useExclusively {
                try clone(source, target, VolumeStore($0, root: access.root), progress)
            }
        }.mapError(DriverError.init)
        if case .failure(let error) = result {
            log.warning("the clone of the \(source) to \(target) has failed: \(error)")
        }
        jobs.update { jobs in
            jobs[target]?.isRunning = false
            jobs[target]?.result = result
        }
    }

    private func clone(
        _ source: ContentSource, _ target: ObjectID, _ store: VolumeStore, _ progress: ToolProgress
    ) throws {
        let content = try store.content(of: source)
        let path = store.volumes.path.appending(target.bytes).appending(VolumeDirectory.incoming)
        do throws(MartletError) {
            let summary = try TreeClone.clone(content.path, to: path, store.service, progress) {
                try store.checkPresence(of: content.directory)
            }
            log.info("cloned the \(source) to \(target): \(summary.files) files")
        } catch {
            // An earlier job has finished the clone.
            if error.code == .alreadyExists { return }
            if error.errno == FileError.quota.errno {
                throw DriverError(.outOfRange, error.message)
            }
            // The source may have been moved or removed meanwhile. A repetition finds that out.
            throw error.status == .failed || error.status == .refusedAsUnsafe
                ? DriverError(.aborted, error.message) : DriverError(error)
        }
    }
}

extension VolumeStore {
    /// Where the content of a source is, and its size. Throws NOT_FOUND.
    func content(of source: ContentSource) throws
        -> (directory: VolumeDirectory, path: RemotePath, bytes: UInt64)
    {
        switch source {
        case .volume(let id):
            let (directory, status) = try volume(id)
            return (directory, directory.path.appending(VolumeDirectory.data), status.used.bytes)
        case .snapshot(let id):
            var index = SnapshotIndex(self)
            guard let entry = try index.find(id) else {
                throw DriverError(.notFound, "the snapshot \(id) does not exist")
            }
            return (entry.directory, entry.data, entry.info.bytes)
        }
    }
}
