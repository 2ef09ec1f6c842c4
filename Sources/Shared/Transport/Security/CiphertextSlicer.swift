// Keeps decrypted bytes in the CPU's cache until the frame parser has copied them.
//
// NIOSSL collects the plaintext of all reads of a turn, up to 4 MiB, and delivers it when the turn
// is complete. This handler precedes it, and reports a completion after each slice.
//
// Invariant: an added completion is followed by at least one whole record. NIOSSL answers a
// completion without plaintext with a further read, even if the link is paused.

import NIOCore

/// The first handler of a link with TLS.
final class CiphertextSlicer: ChannelInboundHandler {
    typealias InboundIn = ByteBuffer
    typealias InboundOut = ByteBuffer

    private static let slice = 64 << 10
    /// The largest record of TLS 1.3, with its header.
    private static let record = (16 << 10) + 256 + 5

    /// The bytes that were passed on since the last completion.
    private var undelivered = 0

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        var rest = unwrapInboundIn(data)
        while rest.readableBytes > 0 {
            if undelivered >= Self.slice, rest.readableBytes >= Self.record {
                channelReadComplete(context: context)
            }
            guard context.channel.isActive,
                let slice = rest.readSlice(length: min(rest.readableBytes, Self.slice))
            else { return }
            undelivered += slice.readableBytes
            context.fireChannelRead(wrapInboundOut(slice))
        }
    }

    func channelReadComplete(context: ChannelHandlerContext) {
        undelivered = 0
        context.fireChannelReadComplete()
    }
}
