// The memory through which a disk is read and written (decision 0019).
//
// Direct I/O gives the device one segment for each run of physically contiguous memory. On the
// heap, that is every 4 KiB page. The buffers here lie in huge pages, so a transfer is one segment.
// A virtual disk is then three times as fast, and the copy costs no more than mapping the pages.

import Base
import Glibc
import Platform

/// Page-aligned buffers of `Limits.diskWrite` bytes. Their number follows the threads in use.
final class StagingBuffers: Sendable {
    static let hugePage = 2 << 20

    private struct State: @unchecked Sendable {
        var regions: [UnsafeMutableRawPointer] = []
        var free: [UnsafeMutableRawPointer] = []
    }
    private let state = Locked(State())

    deinit { state.withLock { for region in $0.regions { region.deallocate() } } }

    /// The buffer is uninitialized, and valid until `body` returns.
    func withBuffer<Value>(_ body: (UnsafeMutableRawBufferPointer) -> Value) -> Value {
        let start = state.withLock { state in
            if state.free.isEmpty { Self.grow(&state) }
            return UInt(bitPattern: state.free.removeLast())
        }
        defer { state.withLock { $0.free.append(UnsafeMutableRawPointer(bitPattern: start)!) } }
        return body(.init(start: .init(bitPattern: start), count: Limits.diskWrite))
    }

    static func allocateHugePage() -> UnsafeMutableRawPointer {
        let region = UnsafeMutableRawPointer.allocate(byteCount: hugePage, alignment: hugePage)
        // A kernel without huge pages refuses the advice, and supplies ordinary pages.
        _ = madvise(region, hugePage, MADV_HUGEPAGE)
        return region
    }

    private static func grow(_ state: inout State) {
        let region = allocateHugePage()
        state.regions.append(region)
        state.free += stride(from: 0, to: hugePage, by: Limits.diskWrite).map { region + $0 }
    }
}

extension UnsafeMutableRawBufferPointer {
    /// Fills this buffer with the bytes of the concatenated pieces, starting at `offset`.
    func gather(_ pieces: [ArraySlice<UInt8>], from offset: Int) {
        var (skip, filled) = (offset, 0)
        for piece in pieces where filled < count {
            let part = piece.dropFirst(skip).prefix(count - filled)
            skip = Swift.max(0, skip - piece.count)
            part.withUnsafeBytes { Self(rebasing: self[filled...]).copyMemory(from: $0) }
            filled += part.count
        }
        precondition(filled == count, "the pieces end before the buffer")
    }
}
