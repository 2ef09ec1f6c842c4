// What is particular to connections on socket threads. With MARTLET_SOCKET_THREADS, all other tests
// of the loop use such connections too.

import Base
import Glibc
import Node
import Platform
import Testing
import Transport
import Wire

struct SocketThreadTests {
    private static let echo = Frame(kind: .writeRequest, head: [7])

    private func dialer(keyID: UInt64? = nil) -> Dialer {
        Dialer(
            identity: PeerIdentity(cell: cell, role: .client, node: 1),
            keys: KeyRing(keyID.map { key.clientKey($0) } ?? key))
    }

    /// Dials all connections at once.
    private func connect(
        _ count: Int, to node: ToyNode, by dialer: Dialer, meanwhile: () -> Void = {}
    ) throws -> [Result<PeerConnection, TransportError>] {
        let results = Locked<[Result<PeerConnection, TransportError>]>([])
        for _ in 0..<count {
            dialer.connect(to: node.address) { result in results.withLock { $0.append(result) } }
        }
        meanwhile()
        try #require(eventually { results.withLock { $0.count } == count })
        return results.withLock { $0 }
    }

    @Test("Small hosts, small cells and masters get no socket thread")
    func policy() {
        let counts = [2, 7, 8, 12, 16, 128].map { SocketThreadPolicy(cores: $0).threads }
        #expect(counts == [0, 0, 2, 3, 4, 4])
        var policy = SocketThreadPolicy(cores: 16)
        policy.noteMaster(on: "10.0.0.1")
        #expect(policy.moves(from: "10.0.0.9", open: 32))
        #expect(!policy.moves(from: "10.0.0.9", open: 31))
        #expect(!policy.moves(from: "10.0.0.1", open: 1_000))
        #expect(!SocketThreadPolicy(cores: 4).moves(from: "10.0.0.9", open: 1_000))
    }

    @Test("A client that reads its replies is never held back, and may leave during one")
    func closeDuringSend() throws {
        let node = try ToyNode(master(1), socketThreads: 2)
        defer { node.stop() }
        let dialer = dialer()
        defer { dialer.shutDown() }
        let large = Frame(
            kind: .writeRequest, head: [7], payload: ArraySlice(repeating: 1, count: 256 << 10))
        let connection = try dialer.connect(to: node.address)
        for _ in 0..<Limits.unsentBytes / 3 / large.bodyLength {
            let reply = try connection.call(large, timeout: .seconds(20))
            try #require(reply.payloadLength == large.payloadLength)
        }
        for _ in 0..<32 { connection.start(large, timeout: .seconds(20)) { _ in } }
        connection.close()
        #expect(node.journal.saw { if case .disconnected = $0 { true } else { false } })
        _ = try dialer.connect(to: node.address).call(Self.echo, timeout: .seconds(20))
    }

    @Test("No connection outlives a key that is revoked during its handshake")
    func revocation() throws {
        let node = try ToyNode(master(1), socketThreads: 2)
        defer { node.stop() }
        node.validKeys.withLock { $0 = [5] }
        let dialer = dialer(keyID: 5)
        defer { dialer.shutDown() }
        let first = try dialer.connect(to: node.address)
        let racing = try connect(40, to: node, by: dialer) { node.validKeys.withLock { $0 = [] } }
        for connection in racing.compactMap({ try? $0.get() }) + [first] {
            #expect(eventually { connection.end == .revokedKey })
        }
        #expect(throws: TransportError.revokedKey) { try dialer.connect(to: node.address) }
    }

    @Test("Each of many reconnections is served, and its end is its last event")
    func reconnections() throws {
        let node = try ToyNode(master(1), socketThreads: 2)
        defer { node.stop() }
        let dialer = dialer()
        defer { dialer.shutDown() }
        let (waves, size) = (ToyNode.forcedThreads > 0 ? 80 : 8, 25)
        for _ in 0..<waves {
            for connection in try connect(size, to: node, by: dialer).map({ try $0.get() }) {
                _ = try connection.call(Self.echo, timeout: .seconds(20))
                connection.start(Self.echo, timeout: .seconds(20)) { _ in }
                connection.close()
            }
        }
        func ends() -> Set<Peer> {
            var ended: Set<Peer> = []
            for event in node.journal.all {
                if case .frame(let peer, _) = event { #expect(!ended.contains(peer)) }
                if case .disconnected(let peer) = event { #expect(ended.insert(peer).inserted) }
            }
            return ended
        }
        #expect(eventually { ends().count == waves * size && node.counters.statistics.open == 0 })
    }
}
