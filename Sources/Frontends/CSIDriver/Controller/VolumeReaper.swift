// Empties deleted volumes in the background, and removes each after its last snapshot.

import Base
import Client
import Logging
import MartletAdmin
import MartletKit
import Platform
import VolumeTools
import Wire

struct VolumeReaper: Sendable {
    private struct Work {
        var due = Instant.zero
        var pause = Interval.milliseconds(250)
        var isRunning = false
        /// The volume was scheduled again during its turn.
        var isRepeated = false
    }
    /// One large volume must not delay all others.
    private static let threads = 4
    private static let longestPause = Interval.seconds(60)

    private let access: CellAccess
    /// By the name in `deleted`.
    private let queue = Monitor<[[UInt8]: Work]>([:])
    private let progress = ToolProgress()
    private let log = Logger(label: "controller")

    init(_ access: CellAccess) { self.access = access }

    /// The volumes that have work left. Those that only wait for their snapshots do not count.
    var count: Int { queue.withLock { $0.count } }

    func start() -> [NamedThread] {
        (0..<Self.threads).map { _ in
            NamedThread("reaper") { while let name = next() { takeTurn(name) } }
        }
    }

    /// The threads end at their next safe point.
    func stop() { queue.update { _ in progress.interrupt() } }

    func schedule(_ name: [UInt8]) {
        queue.update { queue in
            let isRunning = queue[name]?.isRunning ?? false
            queue[name] = Work(isRunning: isRunning, isRepeated: isRunning)
        }
    }

    /// Waits for a volume that is due. Returns nil after `stop`.
    private func next() -> [UInt8]? {
        queue.wait(
            for: { queue -> [UInt8]?? in
                if progress.state.isInterrupted { return .some(nil) }
                let now = BootClock.now()
                guard let name = queue.first(where: { !$1.isRunning && $1.due <= now })?.key
                else { return nil }
                queue[name]?.isRunning = true
                return name
            }, nanoseconds: { Interval.poll.nanoseconds })
    }

    private func takeTurn(_ name: [UInt8]) {
        var isDone = false
        do {
            isDone = try access.use { try reap(name, VolumeStore($0, root: access.root)) }
        } catch {
            if progress.state.isInterrupted { return }
            log.warning("cannot remove the deleted volume \(name.name) yet: \(error)")
        }
        queue.update { queue in
            guard let work = queue[name] else { return }
            queue[name] =
                work.isRepeated
                ? Work()
                : isDone
                    ? nil
                    : Work(
                        due: BootClock.now() + work.pause,
                        pause: min(work.pause * 2, Self.longestPause))
        }
    }

    /// Returns false if the masters have yet to finish a step.
    private func reap(_ name: [UInt8], _ store: VolumeStore) throws -> Bool {
        guard let directory = try store.directory(name, in: store.deleted) else { return true }
        let service = store.service
        if let status = try store.status(of: directory) {
            guard status.volume.state == .active else { return false }
            // A schedule would keep the volume for ever.
            try service.stopSchedule(of: status)
            try service.clearFlags(of: [store.fileSystem.attributes(directory.inode)])
            try service.discardFiles(of: status, progress)
        } else {
            try service.empty(directory.inode, progress)
        }
        if let status = try store.status(of: directory) {
            if status.deleted.files > 0 { return false }
            // The removal of a snapshot, or else the next sweep, schedules the volume again.
            if status.snapshots > 0 { return true }
            try service.resetStorage(of: status)
            try store.finish(VolumeConversion(removing: status, service), directory)
        }
        try store.fileSystem.removeDirectory(store.deleted.inode, name)
        log.info("removed the deleted volume \(name.name)")
        return true
    }
}
