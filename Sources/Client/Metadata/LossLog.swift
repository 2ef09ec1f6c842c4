// Changes that were lost after their calls had succeeded, when no open descriptor can report the
// error (K6). Each loss is logged with its path and fails the next sync.

import Base
import Logging
import Platform
import Synchronization
import Wire

final class LossLog: Sendable {
    private struct State {
        var count = 0
        var firstPaths: [String] = []
        var counted = RecentTable<InodeID, Bool>(generation: LossLog.capacity)
        var noted = RecentTable<InodeID, Instant>(generation: 256)
        var error = FileError.io
        /// Each kind of call reports a loss once.
        var failsSync = false
        var failsDirectorySync = false
        /// Destructive changes fail until then. The time starts with the first refusal.
        var removalsResume: Instant?
        /// Directories with a loss that their own `fsync` has not reported.
        var directories: Set<InodeID> = []
        /// The records in the recovery log. They can lag behind a report, but never behind a loss.
        var summaryRecord = RecoveryLog.Entry.none
        var directoryRecords: [InodeID: RecoveryLog.Entry] = [:]
    }
    private static let capacity = 16_384
    private static let logPause = Interval.seconds(10)
    private static let removalPause = Interval.seconds(5)
    private static let untilTried = Instant(nanoseconds: .max)

    private let names: NameHints
    private let recovery: RecoveryLog?
    private let state = Mutex(State())

    init(names: NameHints, recovery: RecoveryLog? = nil) {
        (self.names, self.recovery) = (names, recovery)
    }

    /// Logs a loss that an open descriptor will report. A file's blocks fail one by one, so further
    /// losses of the file are not logged for a while.
    func note(_ inode: InodeID, _ description: String) {
        let now = BootClock.now()
        let isNew = state.withLock { state in
            if let last = state.noted[inode], now - last < Self.logPause { return false }
            state.noted.set(inode, to: now)
            return true
        }
        if isNew { log(inode, description) }
    }

    private func log(_ inode: InodeID, _ description: String) {
        clientLog.error("\(names.path(of: inode)): inode \(inode): \(description)")
    }

    /// Makes the next sync of the mount repeat an error that a descriptor has reported.
    func failNextSync(_ error: FileError) {
        state.withLock { state in
            if !state.failsSync { (state.failsSync, state.error) = (true, error) }
            recordSummary(&state)
        }
    }

    func record(_ inode: InodeID, _ error: FileError, _ description: String) {
        log(inode, description)
        let (path, parent) = (names.path(of: inode), names.parent(of: inode))
        state.withLock { state in
            defer { recordSummary(&state) }
            state.error = error == .noSpace ? error : .io
            (state.failsSync, state.failsDirectorySync) = (true, true)
            state.removalsResume = Self.untilTried
            if let parent, state.directories.count < Self.capacity {
                state.directories.insert(parent)
                if state.directoryRecords[parent] == nil {
                    state.directoryRecords[parent] = recovery?.add(.lostIn(parent))
                }
            }
            guard state.counted[inode] == nil else { return }
            state.counted.set(inode, to: true)
            state.count += 1
            if state.firstPaths.count < ClientReport.pathCount,
                path.utf8.count <= ClientReport.pathLength
            {
                state.firstPaths.append(path)
                _ = recovery?.add(.lostPath(inode, path))
            }
        }
    }

    private func recordSummary(_ state: inout State) {
        let record = RecoveryRecord.losses(
            count: UInt64(state.count), state.error, failsSync: state.failsSync,
            failsDirectorySync: state.failsDirectorySync)
        recovery?.set(&state.summaryRecord, to: record)
    }

    /// The error of a directory's sync has reached its program, so a successor need not repeat it.
    func confirmReport(in directory: InodeID) {
        state.withLock { state in
            recordSummary(&state)
            guard !state.directories.contains(directory) else { return }
            recovery?.remove(state.directoryRecords.removeValue(forKey: directory) ?? .none)
        }
    }

    /// Continues with a record of an earlier process.
    func inherit(_ record: RecoveryRecord, _ entry: RecoveryLog.Entry) {
        state.withLock { state in
            switch record {
            case .losses(let count, let error, let failsSync, let failsDirectorySync):
                (state.count, state.error) = (max(state.count, Int(clamping: count)), error)
                if failsSync { (state.failsSync, state.removalsResume) = (true, Self.untilTried) }
                if failsDirectorySync { state.failsDirectorySync = true }
                recordSummary(&state)
                recovery?.remove(entry)
            case .lostPath(let inode, let path):
                state.counted.set(inode, to: true)
                state.firstPaths.append(path)
            case .lostIn(let directory):
                state.directories.insert(directory)
                state.directoryRecords[directory] = entry
            default: break
            }
        }
    }

    /// The number of affected files since the client started, and the first of their paths.
    var summary: (count: Int, paths: [String]) { state.withLock { ($0.count, $0.firstPaths) } }

    /// The error for a sync of one directory, or of the whole mount if `directory` is nil.
    func takeSyncError(of directory: InodeID?) -> FileError? {
        state.withLock { state in
            let fails: Bool
            if let directory {
                fails = state.directories.remove(directory) != nil || state.failsDirectorySync
            } else {
                fails = state.failsSync
                (state.failsSync, state.removalsResume) = (false, nil)
            }
            state.failsDirectorySync = false
            return fails ? state.error : nil
        }
    }

    /// Briefly refuses destructive changes after a loss, unless a sync of the mount has reported
    /// it. The lost files may have been the replacement for the content to be destroyed (K19).
    func checkRemoval() throws(FileError) {
        let isRefused = state.withLock { state in
            guard let resume = state.removalsResume else { return false }
            let now = BootClock.now()
            state.removalsResume = now < resume ? min(resume, now + Self.removalPause) : nil
            return now < resume
        }
        if isRefused { throw .io }
    }
}
