// The messages between the plugins and the holder of a node.
//
// The two ends may run different releases. A message is a verb and its words. Receivers ignore
// additional words, so a later release can append some.

import Base
import Glibc
import Platform

struct Peer: Sendable {
    enum Message {
        case keep(HeldMount)
        case drop(token: String)
        /// Ends a list of mounts, or a handover.
        case end
        case suspend(token: String)
        case done
        case failed(String)
        /// The lock of the active plugin.
        case lock(Descriptor)
    }
    static let unexpected = DriverError(.internal, "the peer has sent an unexpected message")
    private static let sendLimit = 10

    private let channel: DescriptorChannel

    /// Refuses a process of another user.
    init(_ channel: DescriptorChannel) throws {
        guard channel.socket.peer?.user == geteuid() else {
            throw DriverError(.permissionDenied, "the peer does not run as user \(geteuid())")
        }
        // A stopped peer must not block this process once the socket's buffer is full.
        var limit = timeval(tv_sec: Self.sendLimit, tv_usec: 0)
        let size = socklen_t(MemoryLayout<timeval>.size)
        guard setsockopt(channel.socket.number, SOL_SOCKET, SO_SNDTIMEO, &limit, size) == 0 else {
            throw SystemCallError("setsockopt")
        }
        self.channel = channel
    }

    func send(_ message: Message) throws {
        switch message {
        case .keep(let mount):
            try channel.send(["keep", mount.token] + mount.record, mount.descriptors)
        case .drop(let token): try channel.send(["drop", token])
        case .end: try channel.send(["end"])
        case .suspend(let token): try channel.send(["suspend", token])
        case .done: try channel.send(["done"])
        case .failed(let cause): try channel.send(["failed", cause])
        case .lock(let lock): try channel.send(["lock"], [lock])
        }
    }

    /// Nil after the time limit.
    func receive(within limit: Interval) throws -> Message? {
        let message: DescriptorChannel.Message?
        do {
            message = try channel.receive(within: limit)
        } catch {
            guard error.code == EPIPE else { throw error }
            throw DriverError(.unavailable, "the peer has closed the connection")
        }
        guard let message else { return nil }
        let (words, descriptors) = (message.words, message.descriptors)
        switch (words.first, words.dropFirst().first) {
        case ("keep", let token?) where descriptors.count >= 2:
            return .keep(
                HeldMount(token: token, record: Array(words[2...]), descriptors: descriptors))
        case ("drop", let token?): return .drop(token: token)
        case ("end", _): return .end
        case ("suspend", let token?): return .suspend(token: token)
        case ("done", _): return .done
        case ("failed", let cause?): return .failed(cause)
        case ("lock", _) where !descriptors.isEmpty: return .lock(descriptors[0])
        default: throw Self.unexpected
        }
    }

    /// The next message. It throws the cause of a `failed`.
    func expect(within limit: Interval) throws -> Message {
        switch try receive(within: limit) {
        case .failed(let cause)?: throw DriverError(.unavailable, cause)
        case let message?: return message
        case nil: throw DriverError(.unavailable, "the peer is silent for \(limit.wholeSeconds) s")
        }
    }

    func expectDone(within limit: Interval) throws {
        guard case .done = try expect(within: limit) else { throw Self.unexpected }
    }

    func send(list: [HeldMount]) throws {
        for mount in list { try send(.keep(mount)) }
        try send(.end)
    }

    func receiveList(within limit: Interval) throws -> [HeldMount] {
        var list: [HeldMount] = []
        while true {
            switch try expect(within: limit) {
            case .keep(let mount): list.append(mount)
            case .end: return list
            default: throw Self.unexpected
            }
        }
    }
}
