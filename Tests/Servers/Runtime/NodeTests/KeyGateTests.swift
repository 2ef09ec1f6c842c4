// Admission of client keys, key reports, and oversized frames.

import Base
import Glibc
import Node
import Platform
import Testing
import Transport
import Wire

struct KeyGateTests {
    private static let request = Frame(kind: .writeRequest, head: [1], payload: [1])

    private func dialer(keyID: UInt64? = nil) -> Dialer {
        Dialer(
            identity: PeerIdentity(cell: cell, role: .client, node: 1),
            keys: KeyRing(keyID.map { key.clientKey($0) } ?? key))
    }

    @Test("A refusal is final only where the server cannot be behind")
    func finality() {
        var gate = KeyGate()
        var now = Instant.zero
        func refusal(_ key: UInt64, among ids: [UInt64], isCurrent: Bool = true) -> Refused? {
            gate.update(ValidKeys(ids: ids, isCurrent: isCurrent), now: now)
            defer { now = now + KeyGate.confirmationTime / 2 }
            return gate.refusal(of: key, from: "host", now: now)
        }
        for _ in 0..<5 { #expect(refusal(1, among: [], isCurrent: false) == .unknownKey) }
        #expect(refusal(1, among: []) == .unknownKey)
        #expect(refusal(1, among: [1]) == nil)
        #expect(refusal(1, among: []) == .revokedKey)
        #expect(refusal(1, among: [1]) == nil)
        #expect(
            (0..<3).map { _ in refusal(2, among: [1]) } == [.unknownKey, .unknownKey, .revokedKey])
        #expect(refusal(2, among: [1], isCurrent: false) == .unknownKey)
    }

    @Test("Connections are bounded per host, per key, and for all client keys")
    func connectionLimits() {
        var gate = KeyGate()
        gate.update(ValidKeys(ids: [1, 2]), now: .zero)
        var total = 0
        func fill(_ key: UInt64, hosts: Int) -> Int {
            for host in (0..<Limits.connections).map({ "\($0 % hosts)" })
            where gate.refusal(of: key, from: host, now: .zero) == nil {
                gate.opened(key, from: host)
                total += 1
            }
            return total
        }
        #expect(fill(1, hosts: 1) == KeyGate.limits.host)
        #expect(fill(1, hosts: 100) == KeyGate.limits.key)
        #expect(fill(2, hosts: 100) == KeyGate.limits.total)
        gate.closed(1, from: "0")
        #expect(fill(1, hosts: 1) == KeyGate.limits.total + 1)
    }

    @Test("A revoked key loses its idle connections and gets no new ones; other keys keep theirs")
    func revocation() throws {
        let node = try ToyNode(master(1))
        defer { node.stop() }
        node.validKeys.withLock { $0 = [5, 6] }
        let (revoked, kept) = (dialer(keyID: 5), dialer(keyID: 6))
        defer { for dialer in [revoked, kept] { dialer.shutDown() } }
        let (idle, other) = (
            try revoked.connect(to: node.address), try kept.connect(to: node.address)
        )
        node.validKeys.withLock { $0 = [6] }
        #expect(eventually { idle.end == .revokedKey })
        #expect(throws: TransportError.revokedKey) { try revoked.connect(to: node.address) }
        _ = try other.call(Self.request, timeout: .seconds(10))
    }

    @Test("Unanswered requests of two keys hold back only those keys (S16)")
    func share() throws {
        let node = try ToyNode(master(1))
        defer { node.stop() }
        node.validKeys.withLock { $0 = [5, 6, 7] }
        let (greedy, modest) = ([dialer(keyID: 5), dialer(keyID: 7)], dialer(keyID: 6))
        defer { for dialer in greedy + [modest] { dialer.shutDown() } }
        let connections = try greedy.map { try $0.connect(to: node.address) }
        let payload = [UInt8](repeating: 0, count: Limits.framePayload)
        var sent = 0
        for connection in connections {
            while sent <= Limits.clientBudget,
                try connection.call(Self.request, timeout: .seconds(20)).kind == .writeRequest
            {
                for _ in 0..<8 {
                    let frame = Frame(kind: .writeRequest, head: [4], payload: payload[...])
                    connection.start(frame, timeout: .seconds(60)) { _ in }
                    sent += payload.count
                }
            }
        }
        #expect(sent < Limits.clientBudget)
        let reply = try modest.connect(to: node.address).call(Self.request, timeout: .seconds(10))
        #expect(reply.kind == .writeRequest)
    }

    @Test("A master learns which peers accept two keys, and where its clients are")
    func keyReports() throws {
        let first = try ToyNode(master(1))
        defer { first.stop() }
        let second = try ToyNode(
            master(2), masters: [MasterMember(id: MasterID(rawValue: 1), address: first.address)])
        defer { second.stop() }
        let dialer = dialer()
        defer { dialer.shutDown() }
        let connection = try dialer.connect(to: second.address)
        _ = try connection.call(Frame(kind: .writeRequest, head: [2, 1]), timeout: .seconds(10))
        #expect(second.surroundings?.clientHosts.map(\.value) == ["127.0.0.1"])
        let new = try #require(CellKey(bytes: [UInt8](repeating: 8, count: 32)))
        second.keys.replace(with: [new, key])
        #expect(
            eventually { first.surroundings?.rotatingPeers == [.master(MasterID(rawValue: 2))] })
        #expect(second.keys.fingerprints == [new.clientKey(5).fingerprint, key.fingerprint])
        second.keys.replace(with: [new])
        #expect(eventually { first.surroundings?.rotatingPeers == [] && !connection.isOpen })
    }

    @Test("An oversized frame ends neither the process nor the connection")
    func oversizedFrames() throws {
        let node = try ToyNode(master(1))
        defer { node.stop() }
        let dialer = dialer()
        defer { dialer.shutDown() }
        let connection = try dialer.connect(to: node.address)
        for frame in ToyCore.oversizedFrames {
            let error = #expect(throws: TransportError.self) {
                try connection.call(frame, timeout: .seconds(10))
            }
            #expect(error?.description.contains("exceeds the frame size limit") == true)
        }
        _ = try connection.call(Frame(kind: .writeRequest, head: [5]), timeout: .seconds(10))
        #expect(node.counters.statistics.badFrames == 2)
    }
}
