// Zero-copy socket I/O: SwiftNIO sends from the memory of Swift arrays, and receives into it. In
// measurements, the copies took a fifth of the CPU time of a sequential write.
//
// A `ByteBuffer` wraps the array's heap object. The buffer's memory starts at that object, and ends
// with the bytes. The buffer retains the object.
//
// Invariants:
//  1. Bytes that are being sent never change. The array is retained, so a mutation copies it.
//  2. Received bytes are written while only the parser refers to the array.

@_spi(CustomByteBufferAllocator) import NIOCore

/// Releases an array's heap object. Such a buffer never grows, because an outgoing one is only
/// read, and an incoming one already has its final size.
private let arrayAllocator = ByteBufferAllocator(
    allocate: { _ in preconditionFailure("a shared buffer is copied") },
    reallocate: { _, _, _ in preconditionFailure("a shared buffer grows") },
    deallocate: { Unmanaged<AnyObject>.fromOpaque($0).release() },
    copy: { $0.copyMemory(from: $1, byteCount: $2) })

extension ByteBuffer {
    /// Wraps a slice without a copy; nil if its memory does not belong to an array. If `isFilled`
    /// is false, the buffer is empty, and receives into the slice.
    init?(sharing bytes: ArraySlice<UInt8>, isFilled: Bool = true) {
        guard let owner = bytes._owner, let start = bytes.withUnsafeBytes({ $0.baseAddress })
        else { return nil }
        let object = Unmanaged.passUnretained(owner).toOpaque()
        let from = start - UnsafeRawPointer(object)
        // The elements of an array follow a short header in its heap object.
        guard (1...2 << 20).contains(from) else { return nil }
        _ = Unmanaged.passRetained(owner)
        let end = from + bytes.count
        self.init(
            takingOwnershipOf: UnsafeMutableRawBufferPointer(start: object, count: end),
            allocator: arrayAllocator, readerIndex: from, writerIndex: isFilled ? end : from)
    }
}
