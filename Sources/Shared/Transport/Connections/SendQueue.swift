// The frames that a link has not yet written to its channel.
//
// The small frames of a turn are copied into one buffer, so that they leave in one system call.
// Large payloads are sent from the frame's own arrays (SharedBytes).
//
// NIOSSL encrypts all that it is given into one buffer, which it grows by copying, and replaces if
// the socket still uses it. A link with TLS therefore writes one batch at a time. The buffer then
// stays small, is reused, and is still in the CPU's cache when the kernel copies it.

import Base
import NIOCore
import Wire

/// Collects outgoing frames in buffers, and divides these into batches, in order.
struct SendQueue {
    /// A larger buffer is not kept for reuse.
    private static var keptCapacity: Int { 8 << 10 }

    private var buffers = CircularBuffer<ByteBuffer>()
    /// The bytes after `buffers`. Its memory is reused once the channel has released it.
    private var open = ByteBuffer()
    /// The bytes in the last sealed buffer. A busy link fills the next one about as far, and a
    /// buffer grows by copying.
    private var lastLength = 0
    private var isPaced: Bool
    /// The batches that have not reached the kernel.
    private var inFlight = 0

    init(isPaced: Bool) { self.isPaced = isPaced }

    mutating func append(_ frame: Frame) {
        let length = Frame.headerSize + frame.head.count
        reserve(length)
        open.writeWithUnsafeMutableBytes(minimumWritableBytes: length) { room in
            frame.writeHeader(to: room)
            let head = UnsafeMutableRawBufferPointer(rebasing: room[Frame.headerSize..<length])
            frame.head.withUnsafeBytes { head.copyMemory(from: $0) }
            return length
        }
        for piece in frame.pieces {
            if piece.count >= Limits.largePayload, let shared = ByteBuffer(sharing: piece) {
                seal()
                buffers.append(shared)
            } else {
                reserve(piece.count)
                piece.withUnsafeBytes { _ = open.writeBytes($0) }
            }
        }
    }

    /// Whether a batch may be written now. If so, `take` and later `finishBatch` must follow.
    mutating func beginBatch() -> Bool {
        seal()
        guard !buffers.isEmpty, !isPaced || inFlight == 0 else { return false }
        inFlight += 1
        return true
    }
    /// Removes the next buffer of the batch, and adds its length to `bytes`.
    mutating func take(counting bytes: inout Int) -> (buffer: ByteBuffer, isLast: Bool) {
        let buffer = buffers.removeFirst()
        bytes += buffer.readableBytes
        return (buffer, buffers.isEmpty || isPaced && bytes >= Limits.frameData)
    }
    mutating func finishBatch() { inFlight -= 1 }

    /// Makes the next batch take everything, so that it precedes the end of the connection.
    mutating func stopPacing() { isPaced = false }

    private mutating func reserve(_ count: Int) {
        guard open.readableBytes == 0 else { return }
        open.clear(minimumCapacity: max(count, 1_024, min(lastLength, 4 * Self.keptCapacity)))
    }
    private mutating func seal() {
        guard open.readableBytes > 0 else { return }
        buffers.append(open)
        lastLength = open.readableBytes
        open.moveReaderIndex(to: open.writerIndex)
        if open.capacity > Self.keptCapacity { open = ByteBuffer() }
    }
}
