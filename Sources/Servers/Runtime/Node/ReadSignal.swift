// Wakes an event loop when an eventfd or a pipe becomes readable.

import Glibc
import NIOCore
import NIOPosix

/// The handler of a channel that reads the descriptor. The channel ends with its loop.
final class ReadSignal: ChannelInboundHandler, Sendable {
    typealias InboundIn = ByteBuffer

    private let signalled: @Sendable () -> Void

    private init(_ signalled: @escaping @Sendable () -> Void) { self.signalled = signalled }

    /// Calls `signalled` on the loop after each read of the descriptor. Blocks, so it must not be
    /// called on an event loop.
    static func watch(
        _ descriptor: Int32, on loop: any EventLoop, _ signalled: @escaping @Sendable () -> Void
    ) throws {
        let copy = fcntl(descriptor, F_DUPFD_CLOEXEC, 0)
        guard copy >= 0 else { throw IOError(errnoCode: errno, reason: "dup") }
        _ = try NIOPipeBootstrap(group: loop)
            .channelInitializer { $0.pipeline.addHandler(ReadSignal(signalled)) }
            .takingOwnershipOfDescriptor(input: copy).wait()
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) { signalled() }
}
