// A handle of an open file, which corresponds to an open file description.

package import Base
package import ClientMetadata
import ClientPure
package import ClientSessions
import Platform

/// A handle of an open file.
package final class OpenFile: Sendable {
    package let inode: InodeID
    package let node: OpenInode
    package let options: OpenOptions
    /// The number of the file's errors that flush or sync, and that write, have returned (K6).
    private let reported: Locked<(flush: UInt64, write: UInt64)>
    private let readAhead = Locked(ReadAhead())
    /// Identifies the handle, also to the successors of this process. It is never reused.
    package let number: UInt64
    private let recorded = Locked<(record: HandleRecord, entry: RecoveryLog.Entry)?>(nil)
    /// The last close that its overwrites follow, and the file's directory at that time (K19).
    private let ordered = Locked<(close: UInt64, directory: InodeID)?>(nil)
    /// A delegation counts this open, not the leader.
    package let isLocal: Bool
    /// The size, the truncation number and the mtime of the file when it was opened.
    package let version: FileEnd

    package var id: HandleID { HandleID(inode: inode, number: number) }

    init(number: UInt64, node: OpenInode, options: OpenOptions, isLocal: Bool) {
        (self.number, self.isLocal) = (number, isLocal)
        inode = node.inode
        self.node = node
        self.options = options
        let (heard, file, truncation) = node.inspect {
            ($0.writes.reportedFailures, $0.attributes, $0.map.truncation)
        }
        version = FileEnd(
            inode: file.inode, end: file.size, truncation: truncation, modified: file.modified)
        reported = Locked((heard, heard))
    }
    /// Replaces a handle that was just opened with one of an earlier process.
    package convenience init(inheriting record: HandleRecord, _ new: OpenFile) {
        self.init(number: record.number, node: new.node, options: new.options, isLocal: new.isLocal)
        // The record of the file's errors can be gone once every handle has reported them.
        let count = node.inspect { $0.buffer.failures }
        reported.withLock {
            $0 = (min(record.flushReported, count), min(record.writeReported, count))
        }
    }

    /// Adds the handle to the recovery log.
    package func record(isDirect: Bool, request: UInt64, in log: RecoveryLog) {
        let (flush, write) = reported.withLock { $0 }
        let record = HandleRecord(
            number: number, inode: inode, options: options, isDirect: isDirect, request: request,
            flushReported: flush, writeReported: write)
        recorded.withLock { $0 = (record, log.add(.handle(record))) }
    }
    /// The errors that the handle has taken so far have reached its program.
    package func confirmReports(in log: RecoveryLog) {
        node.confirmReports()
        recorded.withLock { recorded in
            guard var (record, entry) = recorded else { return }
            (record.flushReported, record.writeReported) = reported.withLock { $0 }
            log.set(&entry, to: .handle(record))
            recorded = (record, entry)
        }
    }
    package func removeRecord(from log: RecoveryLog) {
        log.remove(recorded.withLock { $0.take()?.entry } ?? .none)
    }

    /// The error that a write must return, if the file had one since this handle's last report.
    package func takeWriteError() -> FileError? {
        let (failures, failure) = node.note { $0.reportFailures() }
        let isUnreported = reported.withLock { exchange(&$0.write, with: failures) < failures }
        return isUnreported ? failure : nil
    }
    /// The error that a flush must return. With `isClose`, the caller may be closing an inherited
    /// or duplicated descriptor, and ignore the result. The error therefore remains for the writer
    /// until `write` or `fsync` has returned it.
    package func takeFlushError(isClose: Bool) -> FileError? {
        // A reader has lost nothing.
        if isClose, !options.write { return nil }
        let (failures, failure) = node.note { $0.reportFailures() }
        let isUnreported = reported.withLock { reported in
            let remains = isClose && reported.write < failures
            defer { if !remains { reported = (failures, failures) } }
            return reported.flush < failures
        }
        return isUnreported ? failure : nil
    }

    /// Makes later reads fetch only the blocks that they need.
    package func stopReadAhead() { readAhead.withLock { $0.stop() } }
    package var readsRandomly: Bool { readAhead.withLock { $0.isRandom } }
    func withReadAhead<Value: Sendable>(_ body: (inout ReadAhead) -> Value) -> Value {
        readAhead.withLock { body(&$0) }
    }

    var overwriteOrder: (close: UInt64, directory: InodeID)? { ordered.withLock { $0 } }
    func orderOverwrites(after close: UInt64, in directory: InodeID) {
        ordered.withLock { $0 = (close, directory) }
    }
}
