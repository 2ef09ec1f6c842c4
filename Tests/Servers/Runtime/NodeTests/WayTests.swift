// Ways between nodes that lead nowhere, or to somebody else, and clients that are held back.

import Base
import Glibc
import Node
import Platform
import Testing
import Transport
import Wire

extension Dialer {
    fileprivate func connect(by way: Way) throws -> PeerConnection {
        let outcome = Locked<Result<PeerConnection, TransportError>?>(nil)
        connect(by: way, to: way.address) { result in outcome.withLock { $0 = result } }
        for _ in 0..<10_000 where outcome.withLock({ $0 == nil }) { usleep(1_000) }
        return try #require(outcome.withLock { $0 }).get()
    }
}

struct WayTests {
    private func client() -> Dialer {
        Dialer(identity: PeerIdentity(cell: cell, role: .client, node: 1), keys: KeyRing(key))
    }
    private func pass(_ value: UInt8, to master: UInt8, by node: ToyNode) throws {
        try request([2, master, value], of: node)
    }
    private func request(_ head: [UInt8], of node: ToyNode) throws {
        let client = client()
        defer { client.shutDown() }
        let frame = Frame(kind: .metadataRequest, head: head)
        _ = try client.connect(to: node.address).call(frame, timeout: .seconds(10))
    }

    @Test("A master whose socket is not there, or is another's, is reached over the network")
    func socketOfAnother() throws {
        let third = socketName()
        let other = try ToyNode(master(3), socket: third)
        defer { other.stop() }
        for socket in [socketName(), third] {
            let second = try ToyNode(master(2))
            defer { second.stop() }
            var address = second.address
            address.socket = socket
            let there = MasterMember(id: MasterID(rawValue: 2), address: address)
            let first = try ToyNode(master(1), masters: [there])
            defer { first.stop() }
            try pass(7, to: 2, by: first)
            #expect(
                second.journal.saw {
                    if case .frame(.master, let frame) = $0 { frame.head == [7] } else { false }
                })
        }
        #expect(other.journal.all.allSatisfy { if case .frame = $0 { false } else { true } })
    }
    private func socketName() -> String {
        "/tmp/martlet-\(getpid())-\(UInt32.random(in: 0...UInt32.max)).socket"
    }

    @Test("A master that advertises a wrong address is reached at the configured one")
    func wrongAddress() throws {
        let (second, other) = (try ToyNode(master(2)), try ToyNode(master(3)))
        defer { for node in [second, other] { node.stop() } }
        let there = MasterMember(id: MasterID(rawValue: 2), address: second.address)
        let first = try ToyNode(master(1), masters: [there])
        defer { first.stop() }
        try request([6, 2] + other.address.network.utf8, of: first)
        try pass(7, to: 2, by: first)
        #expect(
            second.journal.saw {
                if case .frame(.master, let frame) = $0 { frame.head == [7] } else { false }
            })
    }

    @Test("A process that the masters refuse for its key or cell gives up")
    func stranger() throws {
        let there = try ToyNode(master(1))
        defer { there.stop() }
        let identity = PeerIdentity(cell: CellID(high: 9, low: 9), role: .chunkServer, node: 5)
        let masters = [MasterMember(id: MasterID(rawValue: 1), address: there.address)]
        let node = try ToyNode(identity, masters: masters)
        defer { node.stop() }
        let client = Dialer(
            identity: PeerIdentity(cell: identity.cell, role: .client, node: 1), keys: KeyRing(key))
        defer { client.shutDown() }
        let frame = Frame(kind: .metadataRequest, head: [2, 1, 7])
        _ = try client.connect(to: node.address).call(frame, timeout: .seconds(10))
        #expect(node.awaitHalt()?.contains("check --key") == true)
    }

    @Test("An upgraded master refuses the servers of the previous release, but not its clients")
    func olderRelease() throws {
        let node = try ToyNode(master(1))
        defer { node.stop() }
        let identity = PeerIdentity(cell: cell, role: .chunkServer, node: 7)
        let (client, server) = (client(), Dialer(identity: identity, keys: KeyRing(key)))
        defer { for dialer in [client, server] { dialer.shutDown() } }
        let older = try #require(
            Way(to: node.address).next(after: .refused(.version, ""), to: node.address))
        #expect(older.version == Release.previous.version)
        let (oldClient, oldServer) = try (client.connect(by: older), server.connect(by: older))
        node.isUpgraded.withLock { $0 = true }
        let request = Frame(kind: .writeRequest, head: [1])
        _ = try oldClient.call(request, timeout: .seconds(10))
        for _ in 0..<5_000 where oldServer.isOpen { usleep(1_000) }
        guard case .refused(let reason, let text)? = oldServer.end else {
            throw TransportError.timedOut
        }
        // After `.version`, 0.3.0 would try lower protocols, whose refusal has another remedy.
        #expect(reason != .version && text.contains("upgrade martlet on this host"))
        #expect(throws: TransportError.refused(reason, text)) { try server.connect(by: older) }
        #expect(node.journal.saw { _ in node.surroundings?.refused.map(\.node) == [7] })
        #expect(try server.connect(to: node.address).isOpen)
        for connection in [oldClient, try client.connect(by: older)] {
            _ = try connection.call(request, timeout: .seconds(10))
        }
    }

    @Test("A client that is held back for long is told that the server is busy")
    func busy() throws {
        let node = try ToyNode(master(1))
        defer { node.stop() }
        let client = client()
        defer { client.shutDown() }
        let connection = try client.connect(to: node.address)
        let silent = Frame(kind: .metadataRequest, head: [4])
        for _ in 0..<Limits.requestsPerConnection {
            connection.start(silent, timeout: .milliseconds(200)) { _ in }
        }
        let write = Frame(kind: .writeRequest, head: [1], payload: [1])
        var reply: Frame?
        // Until its own requests have timed out it has no room for more. A write that arrives in
        // the same read as they do is still served.
        for _ in 0..<1_000 where reply?.kind != .writeReply {
            reply = try? connection.call(write, timeout: .seconds(10))
            usleep(10_000)
        }
        #expect(try WriteReply(try #require(reply)).status == .busy)
        #expect(connection.isOpen)
    }
}
