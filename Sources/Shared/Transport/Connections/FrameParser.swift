// Parses the received bytes of a connection into frames.
//
// Invariants:
//  1. No memory is allocated for a frame before its header is checked (Wire/Frame.swift).
//  2. Large payloads are received into the frame's own array (SharedBytes). All other bytes are
//     copied once.
//  3. The parser runs no callback, so accesses to its fields cannot overlap.

import Base
import NIOCore
import Wire

/// The frame parser of one connection, confined to its event loop. It also provides the buffers for
/// the connection's reads.
final class FrameParser: RecvByteBufferAllocator, @unchecked Sendable {
    /// The size of a read outside a large payload.
    private static let scratch = 16 << 10
    /// SwiftNIO keeps the first buffers of a connection for reuse, so these are small.
    private static let keptBuffers = 16
    private static let keptBuffer = 2 << 10

    /// Frames with a longer head are refused. While this is below `Limits.frameHead`, so are frames
    /// with a payload. An unauthenticated peer therefore gets little memory.
    @exclusivity(unchecked) var headBound = Limits.handshakeHead
    @exclusivity(unchecked) private var headerBytes: [UInt8] = []
    @exclusivity(unchecked) private var header: FrameHeader?
    @exclusivity(unchecked) private var head: [UInt8] = []
    /// It is allocated at its full length, of which `filled` bytes have arrived.
    @exclusivity(unchecked) private var payload: ArraySlice<UInt8> = []
    @exclusivity(unchecked) private var filled = 0
    private var buffers = 0

    /// Whether only a part of a frame has arrived.
    var isInFrame: Bool { header != nil || !headerBytes.isEmpty }

    /// Consumes bytes from `buffer`. Returns nil if the frame is still incomplete.
    func next(_ buffer: inout ByteBuffer) throws(DecodeError) -> Frame? {
        let current: FrameHeader
        if let header {
            current = header
        } else {
            guard let new = try nextHeader(&buffer) else { return nil }
            current = new
            guard current.headLength <= headBound else {
                throw .oversize(count: current.headLength, bound: headBound)
            }
            guard headBound == Limits.frameHead || current.payloadLength == 0 else {
                throw .oversize(count: current.payloadLength, bound: 0)
            }
            if current.payloadLength == 0, let whole = buffer.readBytes(length: current.headLength)
            {
                return try current.frame(head: whole, payload: [])
            }
            header = current
            head.reserveCapacity(current.headLength)
        }
        Self.move(&buffer, to: &head, upTo: current.headLength)
        guard head.count == current.headLength else { return nil }
        if payload.isEmpty, current.payloadLength > 0 {
            payload = Self.room(for: current.payloadLength)
        }
        fillPayload(&buffer)
        guard filled == current.payloadLength else { return nil }
        header = nil
        defer {
            head = []
            payload = []
            filled = 0
        }
        return try current.frame(head: head, payload: payload)
    }

    private func nextHeader(_ buffer: inout ByteBuffer) throws(DecodeError) -> FrameHeader? {
        if headerBytes.isEmpty, buffer.readableBytes >= Frame.headerSize {
            return try buffer.readWithUnsafeReadableBytes {
                (Frame.headerSize, FrameHeader.parse(.init(rebasing: $0[..<Frame.headerSize])))
            }.get()
        }
        Self.move(&buffer, to: &headerBytes, upTo: Frame.headerSize)
        guard headerBytes.count == Frame.headerSize else { return nil }
        return try FrameHeader(exchange(&headerBytes, with: [])[...])
    }

    /// Uninitialized bytes for a payload.
    private static func room(for length: Int) -> ArraySlice<UInt8> {
        [UInt8](unsafeUninitializedCapacity: length) { $1 = length }[...]
    }

    private static func move(
        _ buffer: inout ByteBuffer, to bytes: inout [UInt8], upTo length: Int
    ) {
        let count = min(length - bytes.count, buffer.readableBytes)
        guard count > 0 else { return }
        buffer.readWithUnsafeReadableBytes { raw in
            bytes.append(contentsOf: UnsafeRawBufferPointer(rebasing: raw[..<count]))
            return count
        }
    }

    private func fillPayload(_ buffer: inout ByteBuffer) {
        let count = min(payload.count - filled, buffer.readableBytes)
        guard count > 0 else { return }
        buffer.readWithUnsafeReadableBytes { raw in
            payload.withUnsafeBytes { target in
                guard let from = raw.baseAddress, let start = target.baseAddress,
                    from != start + filled
                else { return }
                // Only the parser refers to the array yet (SharedBytes, invariant 2).
                UnsafeMutableRawPointer(mutating: start + filled)
                    .copyMemory(from: from, byteCount: count)
            }
            return count
        }
        filled += count
    }

    // MARK: Receive buffers

    /// The rest of a large payload, or room for some small frames.
    func buffer(allocator: ByteBufferAllocator) -> ByteBuffer {
        guard buffers >= Self.keptBuffers else {
            buffers += 1
            return allocator.buffer(capacity: Self.keptBuffer)
        }
        if payload.count - filled >= Limits.largePayload,
            let room = ByteBuffer(sharing: payload.dropFirst(filled), isFilled: false)
        {
            return room
        }
        return allocator.buffer(capacity: Self.scratch)
    }
    /// Each read has a buffer of its own.
    func record(actualReadBytes: Int) -> Bool { true }
}
