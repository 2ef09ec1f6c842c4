// Bounds the read-ahead that needs no share of the `ReadAheadBudget`. Each client has its own
// bound, so the stalled downloads of one S3 key do not slow down another key.

import ClientPure
import ClientSessions
import Synchronization

package final class StandardWindows: Sendable {
    /// The sum over all handles.
    private let standardBytes = Atomic<UInt64>(0)

    /// Records a read. Returns the ranges to fetch ahead, and the handle's new access pattern.
    func note(_ read: Range<UInt64>, of file: OpenFile, size: UInt64, share: UInt64)
        -> ([Range<UInt64>], ReadAhead)
    {
        file.withReadAhead { pattern in
            let before = pattern.standardBytes
            let ahead = pattern.note(
                offset: read.lowerBound, count: read.count, size: size, share: share,
                others: standardBytes.load(ordering: .relaxed) - before)
            standardBytes.wrappingAdd(pattern.standardBytes &- before, ordering: .relaxed)
            return (ahead, pattern)
        }
    }

    /// Returns the standard window of a closed handle.
    package func close(_ file: OpenFile) {
        guard file.options.read else { return }
        let bytes = file.withReadAhead { exchange(&$0, with: ReadAhead()).standardBytes }
        standardBytes.subtract(bytes, ordering: .relaxed)
    }
}
