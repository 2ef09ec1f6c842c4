// A session with the master of MooseFS 3.0. A packet has its type and its length, both as 32-bit
// big-endian integers, and then its fields. A reply has the type of its request plus one.

import Base
import NIOCore
import NIOPosix

/// Only the event loop accesses the fields.
final class MooseSession: LoadSession, ChannelInboundHandler, @unchecked Sendable {
    typealias InboundIn = ByteBuffer

    private enum Packet: UInt32 {
        case keepAlive = 0
        case register = 400
        case lookup = 406
        case makeNode = 416
        case makeDirectory = 418
    }
    /// Every registration begins with this constant.
    private static let magic = "DjI1GAQDULI5d2YjA26ypc3ovkhjvhciTQVx3CS4nYgtBoUcsljiVpsErJENHaw0"
    private static let version: UInt32 = 3 << 16 | 117 << 1

    private let ready: EventLoopPromise<Void>
    private var context: ChannelHandlerContext?
    private var input = ByteBuffer()
    private var output = ByteBuffer()
    private var pending: [UInt32: (UInt64) -> Void] = [:]
    private var last: UInt32 = 0

    private init(ready: EventLoopPromise<Void>) { self.ready = ready }

    static func connector(to address: SocketAddress) -> Saturation.Connect {
        { loop in
            let session = MooseSession(ready: loop.makePromise())
            _ = try ClientBootstrap(group: loop)
                .channelInitializer { $0.pipeline.addHandler(session) }.connect(to: address).wait()
            try session.ready.futureResult.wait()
            return session
        }
    }

    func start(
        _ operation: NameOperation, _ name: [UInt8], in directory: UInt64,
        done: @escaping (UInt64) -> Void
    ) {
        last += 1
        pending[last] = done
        let packet: Packet =
            operation == .lookup ? .lookup : operation == .create ? .makeNode : .makeDirectory
        send(packet) { [last] in
            $0.writeMultipleIntegers(last, UInt32(directory), UInt8(name.count))
            $0.writeBytes(name)
            // The type of a regular file; the mode and the umask; user 0 with one group, 0.
            if packet == .makeNode { $0.writeInteger(UInt8(1)) }
            if packet != .lookup { $0.writeMultipleIntegers(UInt16(0o755), UInt16(0)) }
            $0.writeMultipleIntegers(UInt32(0), UInt32(1), UInt32(0))
            // No device number; no inherited set-gid bit.
            if packet == .makeNode { $0.writeInteger(UInt32(0)) }
            if packet == .makeDirectory { $0.writeInteger(UInt8(0)) }
        }
    }

    private func send(_ packet: Packet, fields: (inout ByteBuffer) -> Void) {
        let start = output.writerIndex
        output.writeMultipleIntegers(packet.rawValue, UInt32(0))
        fields(&output)
        output.setInteger(UInt32(output.writerIndex - start - 8), at: start + 4)
        guard start == 0 else { return }
        context?.eventLoop.execute {
            self.context?.writeAndFlush(NIOAny(self.output), promise: nil)
            self.output.clear()
        }
    }

    func channelActive(context: ChannelHandlerContext) {
        self.context = context
        send(.register) {
            $0.writeString(Self.magic)
            // A new session, its description, and the directory that it mounts.
            $0.writeMultipleIntegers(UInt8(2), Self.version)
            for text in ["bench", "/"] {
                $0.writeInteger(UInt32(text.utf8.count + 1))
                $0.writeNullTerminatedString(text)
            }
        }
        context.eventLoop.scheduleRepeatedTask(initialDelay: .seconds(4), delay: .seconds(4)) { _ in
            self.send(.keepAlive) { $0.writeInteger(UInt32(0)) }
        }
    }

    func channelRead(context: ChannelHandlerContext, data: NIOAny) {
        input.writeImmutableBuffer(unwrapInboundIn(data))
        while let length = input.getInteger(at: input.readerIndex + 4, as: UInt32.self),
            let reply = input.readSlice(length: 8 + Int(length))
        {
            receive(reply)
        }
        input.discardReadBytes()
    }

    /// The reply to a failed request ends with one status byte in place of its result.
    private func receive(_ reply: ByteBuffer) {
        guard let type = reply.getInteger(at: 0, as: UInt32.self),
            let request = Packet(rawValue: type &- 1), request != .keepAlive
        else { return }
        guard let number = reply.getInteger(at: 8, as: UInt32.self),
            let inode = reply.getInteger(at: 12, as: UInt32.self)
        else { fail("\(request) failed with status \(reply.readableBytesView.last ?? 0)") }
        guard request != .register else { return ready.succeed() }
        pending.removeValue(forKey: number)?(UInt64(inode))
    }

    func channelInactive(context: ChannelHandlerContext) { fail("MooseFS closed the connection") }
}
