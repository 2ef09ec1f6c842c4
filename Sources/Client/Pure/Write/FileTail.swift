// What a client wrote to a file behind the size that the masters know (decision 0029).

import Base

/// How far it goes on without a gap.
package struct FileTail: Sendable {
    private var end: UInt64 = 0
    /// There may be a hole before what was written last.
    package private(set) var isSparse = false

    /// Nothing was written.
    package init() {}

    /// Bytes were written, while the masters knew a size.
    package mutating func note(_ written: Range<UInt64>, known size: UInt64) {
        if written.lowerBound <= max(end, size) {
            end = max(end, written.upperBound)
        } else {
            isSparse = true
        }
    }

    /// Whether the set of the file's last chunk can say that it ends here, when all has arrived:
    /// the masters know that, or what they do not know has no gap and lies in one chunk.
    package func isPlain(to last: UInt64, known size: UInt64) -> Bool {
        let chunk = UInt64(Limits.chunk)
        return last <= size || last <= end && (last - 1) / chunk == size / chunk
    }
}
