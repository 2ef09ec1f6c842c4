// A handle of an open file, which corresponds to an open file description.

package import Base
import Caching
import Platform
import Synchronization

/// A handle of an open file.
package final class OpenFile: Sendable {
    package let inode: InodeID
    let node: OpenInode
    let options: OpenOptions
    /// The number of the file's errors that flush or sync, and that write, have returned (K6).
    private let reported: Mutex<(flush: UInt64, write: UInt64)>
    private let readAhead = Mutex(ReadAhead())
    private static let streams = Atomic<UInt64>(0)
    /// Names the handle in the `ReadAheadBudget`.
    let stream = OpenFile.streams.add(1, ordering: .relaxed).newValue
    /// The last close that its overwrites follow, and the file's directory at that time (K19).
    private let ordered = Mutex<(close: UInt64, directory: InodeID)?>(nil)
    /// The `DelegationCache` counts this open, not the leader.
    let isLocal: Bool

    init(node: OpenInode, options: OpenOptions, isLocal: Bool) {
        self.isLocal = isLocal
        inode = node.inode
        self.node = node
        self.options = options
        let heard = node.state.withLock { $0.writes.reportedFailures }
        reported = Mutex((heard, heard))
    }

    /// The error that a write must return, if the file had one since this handle's last report.
    func takeWriteError() -> FileError? {
        let (failures, failure) = node.state.withLock { $0.reportFailures() }
        let isUnreported = reported.withLock { exchange(&$0.write, with: failures) < failures }
        return isUnreported ? failure : nil
    }
    /// The error that a flush must return. With `isClose`, the caller may be closing an inherited
    /// or duplicated descriptor, and ignore the result. The error therefore remains for the writer
    /// until `write` or `fsync` has returned it.
    func takeFlushError(isClose: Bool) -> FileError? {
        let (failures, failure) = node.state.withLock { $0.reportFailures() }
        let isUnreported = reported.withLock { reported in
            let remains = isClose && options.write && reported.write < failures
            defer { if !remains { reported = (failures, failures) } }
            return reported.flush < failures
        }
        return isUnreported ? failure : nil
    }

    var readsRandomly: Bool { readAhead.withLock { $0.isRandom } }
    func withReadAhead<Value: Sendable>(_ body: (inout ReadAhead) -> Value) -> Value {
        readAhead.withLock { body(&$0) }
    }

    var overwriteOrder: (close: UInt64, directory: InodeID)? { ordered.withLock { $0 } }
    func orderOverwrites(after close: UInt64, in directory: InodeID) {
        ordered.withLock { $0 = (close, directory) }
    }
}
