// The bytes that a link has flushed but not yet written to its channel.
//
// NIOSSL encrypts all that it is given into one buffer, which it grows by copying, and replaces if
// the socket still uses it. A link with TLS therefore writes one batch at a time. The buffer then
// stays small, is reused, and is still in the CPU's cache when the kernel copies it.

import Base
import NIOCore

/// Divides outgoing buffers into batches, in order.
struct SendQueue {
    private var buffers = CircularBuffer<ByteBuffer>()
    private var isPaced: Bool
    /// The batches that have not reached the kernel.
    private var inFlight = 0

    init(isPaced: Bool) { self.isPaced = isPaced }

    mutating func append(_ more: [ByteBuffer]) { buffers.append(contentsOf: more) }

    /// The buffers to write now. Unless there are none, `finishBatch` must follow.
    mutating func takeBatch() -> [ByteBuffer] {
        guard !buffers.isEmpty, !isPaced || inFlight == 0 else { return [] }
        var batch: [ByteBuffer] = []
        var bytes = 0
        while !isPaced || bytes < Limits.frameData, let buffer = buffers.popFirst() {
            batch.append(buffer)
            bytes += buffer.readableBytes
        }
        inFlight += 1
        return batch
    }
    mutating func finishBatch() { inFlight -= 1 }

    /// Makes the next batch take everything, so that it precedes the end of the connection.
    mutating func stopPacing() { isPaced = false }
}
