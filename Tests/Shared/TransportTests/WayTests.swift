// Addresses with a socket and a port, of which one leads nowhere, and peers that say nothing.

import Base
import Glibc
import Testing
import Transport
import Wire

struct WayTests {
    private func connect(_ address: PeerAddress) throws(TransportError) {
        let dialer = Dialer(identity: identity(), keys: KeyRing(key))
        defer { dialer.shutDown() }
        try dialer.connect(to: address, expects: { $0.node == 1 }).close()
    }

    @Test("Where there is nobody at the socket, or somebody else, the port is dialed")
    func fallback() throws {
        let server = EchoServer()
        defer { server.stop() }
        var address = try server.listen()
        address.socket = socketPath()
        #expect(address.usableSocket != nil)
        try connect(address)
        let picky = EchoServer(refusal: Refused(reason: .duplicateIdentity, text: "not me"))
        defer { picky.stop() }
        _ = try picky.listen(network: "", socket: address.socket)
        try connect(address)
        #expect(picky.counters.statistics.refusedHandshakes == 1)
    }

    @Test("A server of the release before is spoken to as it understands, one of another cell not")
    func olderRelease() throws {
        let old = EchoServer()
        defer { old.stop() }
        let address = try old.listen(versions: 8...8)
        let dialer = Dialer(identity: identity(), keys: KeyRing(key))
        defer { dialer.shutDown() }
        let connection = try dialer.connect(to: address)
        #expect(connection.version == 8)
        connection.close()
        #expect(old.counters.statistics.refusedHandshakes == UInt64(Hello.versions.count - 1))
        let new = EchoServer()
        defer { new.stop() }
        #expect(try dialer.connect(to: new.listen()).version == Hello.versions.upperBound)
        let ancient = EchoServer()
        defer { ancient.stop() }
        let place = try ancient.listen(versions: 5...7)
        #expect(throws: TransportError.self) { try dialer.connect(to: place) }
        #expect(ancient.counters.statistics.refusedHandshakes == UInt64(Hello.versions.count))
    }

    /// A socket that listens and whose program never looks at it.
    private func listen(backlog: Int32) -> (socket: Int32, address: PeerAddress) {
        let socket = Glibc.socket(AF_INET, Int32(SOCK_STREAM.rawValue), 0)
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        address.sin_addr.s_addr = in_addr_t(0x7F00_0001).bigEndian
        var length = socklen_t(MemoryLayout<sockaddr_in>.size)
        withUnsafeMutablePointer(to: &address) {
            $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                _ = bind(socket, $0, length)
                Glibc.listen(socket, backlog)
                _ = getsockname(socket, $0, &length)
            }
        }
        let port = in_port_t(bigEndian: address.sin_port)
        return (socket, PeerAddress(network: "127.0.0.1:\(port)", socket: "", machine: ""))
    }

    @Test("A host that does not answer is named, with the time", arguments: [false, true])
    func silence(isFull: Bool) throws {
        let (socket, address) = listen(backlog: isFull ? 0 : 10)
        defer { close(socket) }
        // The kernel answers nobody where the queue is full, as a host that is not there.
        let queue = isFull ? (0..<2).map { _ in Connecting(port: address.port) } : []
        defer { for connecting in queue { connecting.end() } }
        do throws(TransportError) {
            try connect(address)
            Issue.record("connected")
        } catch {
            #expect(error == .silent(address: address.network, time: Limits.connectTimeout))
            #expect(error.description == "no answer from \(address.network) in 2 s")
        }
    }
}

/// A connection that nobody takes.
private struct Connecting {
    private let socket: Int32

    init(port: Int) {
        socket = Glibc.socket(
            AF_INET, Int32(SOCK_STREAM.rawValue | SOCK_NONBLOCK.rawValue), 0)
        var address = sockaddr_in()
        address.sin_family = sa_family_t(AF_INET)
        address.sin_port = in_port_t(port).bigEndian
        address.sin_addr.s_addr = in_addr_t(0x7F00_0001).bigEndian
        _ = withUnsafePointer(to: &address) {
            $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                connect(socket, $0, socklen_t(MemoryLayout<sockaddr_in>.size))
            }
        }
    }
    func end() { close(socket) }
}
