// The records of one open file in the recovery log (K33).

import Base
import ClientMetadata
import ClientPure
import ClientSessions

/// Part of the `InodeState`.
struct FileRecords {
    private var unsynced = RecoveryLog.Entry.none
    private var failures = RecoveryLog.Entry.none
    private var size = RecoveryLog.Entry.none
    private var truncation: UInt32?
    private var failureCount: UInt64 = 0
    /// The number of errors whose report has reached a program.
    private var reported: UInt64 = 0

    /// Follows a change of the write buffer. A loss is recorded before its writes are forgotten.
    mutating func update(
        _ inode: InodeID, _ buffer: borrowing WriteBuffer, _ log: RecoveryLog, _ names: NameHints
    ) {
        if buffer.failures != failureCount { recordFailures(inode, buffer, log) }
        let hasUnsynced = buffer.hasUnsynced
        guard hasUnsynced == (unsynced == .none) else { return }
        log.set(&unsynced, to: hasUnsynced ? .unsynced(inode, names.place(of: inode)) : nil)
    }

    /// `truncation` is nil if the kernel may assume a larger size than the file has.
    mutating func noteSize(of inode: InodeID, truncation: UInt32?, _ log: RecoveryLog) {
        guard exchange(&self.truncation, with: truncation) != truncation else { return }
        log.set(&size, to: truncation.map { .sized(inode, truncation: $0) })
    }

    mutating func noteReported(
        _ count: UInt64, of inode: InodeID, _ buffer: borrowing WriteBuffer, _ log: RecoveryLog
    ) {
        if exchange(&reported, with: count) != count { recordFailures(inode, buffer, log) }
    }

    /// The file has left the table of open files.
    mutating func end(_ log: RecoveryLog) {
        log.set(&failures, to: nil)
        log.set(&size, to: nil)
    }

    private mutating func recordFailures(
        _ inode: InodeID, _ buffer: borrowing WriteBuffer, _ log: RecoveryLog
    ) {
        failureCount = buffer.failures
        let error = buffer.lastFailure ?? .io
        log.set(&failures, to: .failures(inode, count: failureCount, reported: reported, error))
    }
}
