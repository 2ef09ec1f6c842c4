// Messages with file descriptors between the processes of one host, over a Unix socket.

package import Base
package import Glibc

/// The address of a Unix socket.
package enum UnixAddress: Sendable {
    case path(String)
    /// A name in the network namespace, which disappears with its socket.
    case abstract(String)

    /// Calls `bind` or `connect`. Returns its result, and leaves the error in `errno`.
    package func use(_ call: (UnsafePointer<sockaddr>, socklen_t) -> Int32) -> Int32 {
        let name: [UInt8] =
            switch self {
            case .path(let path): Array(path.utf8) + [0]
            case .abstract(let name): [0] + Array(name.utf8)
            }
        var address = sockaddr_un()
        guard name.count <= MemoryLayout.size(ofValue: address.sun_path) else {
            errno = ENAMETOOLONG
            return -1
        }
        address.sun_family = sa_family_t(AF_UNIX)
        withUnsafeMutableBytes(of: &address.sun_path) { $0.copyBytes(from: name) }
        let length = socklen_t(MemoryLayout<sa_family_t>.size + name.count)
        return withUnsafePointer(to: address) { pointer in
            pointer.withMemoryRebound(to: sockaddr.self, capacity: 1) { call($0, length) }
        }
    }
}

extension Descriptor {
    /// The process at the other end of a Unix socket, as of the connection's start.
    package var peer: (process: Int32, user: UInt32)? {
        // struct ucred, which the C library hides: process, user, group.
        var peer: [UInt32] = [0, 0, 0]
        var length = socklen_t(12)
        guard getsockopt(number, SOL_SOCKET, SO_PEERCRED, &peer, &length) == 0 else { return nil }
        return (Int32(peer[0]), peer[1])
    }

    /// Whether the other end of a socket or of /dev/fuse is gone.
    package var isClosedByPeer: Bool {
        var request = pollfd(fd: number, events: 0, revents: 0)
        return poll(&request, 1, 0) > 0
    }

    /// Waits until the descriptor is readable or its peer has closed it. Nil waits without a limit.
    package func isReadable(within limit: Interval?) -> Bool {
        let end = limit.map { BootClock.now() + $0 }
        while true {
            let left = end.map { max(0, ($0 - BootClock.now()).nanoseconds + 999_999) / 1_000_000 }
            var request = pollfd(fd: number, events: Int16(POLLIN), revents: 0)
            let count = poll(&request, 1, left.map(Int32.init(clamping:)) ?? -1)
            if count >= 0 || errno != EINTR { return count != 0 }
        }
    }
}

/// A connection that keeps the boundaries of its messages. Threads can share it.
package struct DescriptorChannel: Sendable {
    /// A list of words, and the descriptors that came with it.
    package struct Message: Sendable {
        package let words: [String]
        package let descriptors: [Descriptor]
    }
    package static let mostBytes = 64 << 10
    package static let mostDescriptors = 8
    private static let kind = Int32(SOCK_SEQPACKET.rawValue | SOCK_CLOEXEC.rawValue)
    private static let headerSize = MemoryLayout<cmsghdr>.size

    package let socket: Descriptor

    package init(_ socket: Descriptor) { self.socket = socket }

    package init(connectingTo address: UnixAddress) throws(SystemCallError) {
        let socket = try Self.makeSocket()
        guard address.use({ connect(socket.number, $0, $1) }) == 0 else {
            throw SystemCallError("connect")
        }
        self.socket = socket
    }

    /// The two ends of a new connection.
    package static func pair() throws(SystemCallError) -> (Self, Self) {
        var ends: [Int32] = [0, 0]
        guard socketpair(AF_UNIX, kind, 0, &ends) == 0 else { throw SystemCallError("socketpair") }
        return (Self(Descriptor(owning: ends[0])), Self(Descriptor(owning: ends[1])))
    }

    fileprivate static func makeSocket() throws(SystemCallError) -> Descriptor {
        try Descriptor(Glibc.socket(AF_UNIX, kind, 0), from: "socket")
    }

    /// Sends at least one word. A word must not contain a zero byte. The peer gets copies of the
    /// descriptors. The error is EPIPE if the peer has closed the channel.
    package func send(_ words: [String], _ descriptors: [Descriptor] = []) throws(SystemCallError) {
        var bytes = Array(words.map { $0 + "\0" }.joined().utf8)
        guard (1...Self.mostBytes).contains(bytes.count), descriptors.count <= Self.mostDescriptors
        else { throw SystemCallError("sendmsg", code: EMSGSIZE) }
        let length = Self.headerSize + 4 * descriptors.count
        let (result, _) = Self.withMessage(&bytes) { message -> (Int, Void) in
            let control = message.msg_control!
            var header = cmsghdr()
            header.cmsg_len = length
            (header.cmsg_level, header.cmsg_type) = (SOL_SOCKET, Int32(SCM_RIGHTS))
            control.storeBytes(of: header, as: cmsghdr.self)
            for (index, descriptor) in descriptors.enumerated() {
                control.storeBytes(
                    of: descriptor.number, toByteOffset: Self.headerSize + 4 * index, as: Int32.self
                )
            }
            message.msg_controllen = descriptors.isEmpty ? 0 : length
            return (sendmsg(socket.number, &message, Int32(MSG_NOSIGNAL)), ())
        }
        guard result >= 0 else { throw SystemCallError("sendmsg", code: Int32(-result)) }
    }

    /// Returns the next message, or nil after the time limit. The error is EPIPE once the peer has
    /// closed the channel and all its messages are read.
    package func receive(within limit: Interval?) throws(SystemCallError) -> Message? {
        guard socket.isReadable(within: limit) else { return nil }
        var bytes = [UInt8](repeating: 0, count: Self.mostBytes)
        let (count, (descriptors, flags)) = Self.withMessage(&bytes) { message in
            let count = recvmsg(socket.number, &message, Int32(MSG_CMSG_CLOEXEC))
            guard count >= 0, message.msg_controllen > 0, let control = message.msg_control else {
                return (count, ([Descriptor](), message.msg_flags))
            }
            let end = control.load(as: cmsghdr.self).cmsg_len
            let descriptors = stride(from: Self.headerSize, to: end, by: 4).map {
                Descriptor(owning: control.load(fromByteOffset: $0, as: Int32.self))
            }
            return (count, (descriptors, message.msg_flags))
        }
        // The kernel reports a reset once, ahead of the messages that are still queued.
        if count == -Int(ECONNRESET) { return try receive(within: limit) }
        guard count > 0 else {
            throw SystemCallError("recvmsg", code: count == 0 ? EPIPE : Int32(-count))
        }
        // The kernel drops descriptors that exceed the limit on open files.
        guard flags & Int32(MSG_CTRUNC) == 0 else { throw SystemCallError("recvmsg", code: EMFILE) }
        let words = bytes[..<(count - 1)].split(separator: 0, omittingEmptySubsequences: false)
        return Message(
            words: words.map { String(decoding: $0, as: UTF8.self) }, descriptors: descriptors)
    }

    /// Ends the connection, even if other references to its socket exist.
    package func shutDown() { shutdown(socket.number, Int32(SHUT_RDWR)) }

    /// Repeats a call that a signal has interrupted. A failure is returned as the negated errno.
    private static func withMessage<Value>(
        _ bytes: inout [UInt8], _ call: (inout msghdr) -> (Int, Value)
    ) -> (Int, Value) {
        var control = [UInt64](repeating: 0, count: (headerSize + 4 * mostDescriptors) / 8)
        return bytes.withUnsafeMutableBytes { bytes in
            control.withUnsafeMutableBytes { control in
                var part = iovec(iov_base: bytes.baseAddress, iov_len: bytes.count)
                return withUnsafeMutablePointer(to: &part) { part in
                    while true {
                        var message = msghdr()
                        (message.msg_iov, message.msg_iovlen) = (part, 1)
                        message.msg_control = control.baseAddress
                        message.msg_controllen = control.count
                        let (result, value) = call(&message)
                        if result >= 0 { return (result, value) }
                        if errno != EINTR { return (-Int(errno), value) }
                    }
                }
            }
        }
    }
}

/// A socket that accepts `DescriptorChannel` connections.
package struct ChannelListener: Sendable {
    package let socket: Descriptor

    /// The error is EADDRINUSE if the address exists.
    package init(on address: UnixAddress) throws(SystemCallError) {
        let socket = try DescriptorChannel.makeSocket()
        guard address.use({ bind(socket.number, $0, $1) }) == 0, listen(socket.number, 64) == 0
        else { throw SystemCallError("bind") }
        self.socket = socket
    }

    /// Returns the next connection, or nil after the time limit.
    package func accept(within limit: Interval?) throws(SystemCallError) -> DescriptorChannel? {
        guard socket.isReadable(within: limit) else { return nil }
        let result = Glibc.accept(socket.number, nil, nil)
        return DescriptorChannel(try Descriptor(result, from: "accept"))
    }
}
