// Page-aligned memory for O_DIRECT and FUSE. Buffers are reused, because allocating them is slow.

import Base

/// Uninitialized page-aligned memory, used by one thread at a time.
package final class AlignedBuffer: @unchecked Sendable {
    package let start: UnsafeMutableRawPointer
    package let size: Int
    package var bytes: UnsafeMutableRawBufferPointer { .init(start: start, count: size) }

    package init(size: Int) {
        self.size = size
        start = .allocate(byteCount: size, alignment: Limits.page)
    }
    deinit { start.deallocate() }
}

/// Buffers of one size.
package final class BufferPool: Sendable {
    /// The number of free buffers that are kept: enough for all threads of a disk.
    private static let kept = 8
    private let size: Int
    private let free = Locked<[AlignedBuffer]>([])

    package init(size: Int) { self.size = size }

    /// The buffer is valid until `body` returns.
    package func withBuffer<Value>(_ body: (UnsafeMutableRawBufferPointer) -> Value) -> Value {
        let buffer = free.withLock { $0.popLast() } ?? AlignedBuffer(size: size)
        defer { free.withLock { if $0.count < Self.kept { $0.append(buffer) } } }
        return withExtendedLifetime(buffer) { body(buffer.bytes) }
    }
}
