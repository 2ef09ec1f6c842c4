// The loop of a server: turns, disk, connections between nodes.

import Base
import Glibc
import LogStore
import Node
import Platform
import Testing
import Transport
import Wire

private func dialer(_ identity: PeerIdentity? = nil, instance: UInt64 = 1) -> Dialer {
    let identity = identity ?? PeerIdentity(cell: cell, role: .client, node: 1)
    return Dialer(
        credentials: Credentials(identity: identity, keys: KeyRing(key), instance: instance))
}

struct NodeLoopTests {
    @Test("Requests are answered after the disk is done; the inventory comes first")
    func durableAnswers() throws {
        let node = try ToyNode(master(1))
        defer { node.stop() }
        let dialer = dialer()
        defer { dialer.shutDown() }
        let connection = try dialer.connect(to: node.address)
        let answers = Locked(0)
        for index in 0..<500 {
            let payload = [UInt8](repeating: UInt8(index % 251), count: 1_000)
            let frame = Frame(kind: .writeRequest, head: [1], payload: payload[...])
            connection.start(frame, timeout: .seconds(10)) { result in
                if case .success(let reply) = result, reply.payload == frame.payload {
                    answers.withLock { $0 += 1 }
                }
            }
        }
        let last = Frame(kind: .writeRequest, head: [1], payload: [42])
        _ = try connection.call(last, timeout: .seconds(10))
        #expect(answers.withLock { $0 } == 500)
        guard case .start(let inventory)? = node.journal.all.first else {
            Issue.record("the inventory is not the first event")
            return
        }
        #expect(inventory.files.isEmpty)
        // Batched: far fewer turns than events.
        #expect(node.journal.stepCount < 1_000)
    }

    @Test("The core is woken at its wake time though nothing happens")
    func wake() throws {
        let node = try ToyNode(master(1))
        defer { node.stop() }
        let (start, before) = (ContinuousClock.now, node.journal.stepCount)
        // The core asks for a turn every 20 ms. This thread counts sleeps of that length, which a
        // loaded machine delays as much. The turns may take three times as long.
        for _ in 0..<45 where node.journal.stepCount < before + 15 { usleep(20_000) }
        #expect(node.journal.stepCount >= before + 15)
        // A few turns belong to the start.
        #expect(ContinuousClock.now - start >= .milliseconds(10 * 20))
    }

    @Test("A core with continuous work still receives requests")
    func busyCore() throws {
        let node = try ToyNode(master(1))
        defer { node.stop() }
        let dialer = dialer()
        defer { dialer.shutDown() }
        let connection = try dialer.connect(to: node.address)
        let toggle = Frame(kind: .metadataRequest, head: [9])
        #expect(try connection.call(toggle, timeout: .seconds(60)).head == [0])
        #expect(try connection.call(toggle, timeout: .seconds(60)).head == [1])
    }

    @Test("Masters reach each other on demand, in order, also after one was away")
    func masters() throws {
        let second = try ToyNode(master(2))
        let there = MasterMember(id: MasterID(rawValue: 2), address: second.address)
        let first = try ToyNode(master(1), masters: [there])
        defer { first.stop() }
        let dialer = dialer()
        defer { dialer.shutDown() }
        let connection = try dialer.connect(to: first.address)
        for index in 0..<50 as Range<UInt8> {
            let frame = Frame(kind: .metadataRequest, head: [2, 2, index])
            _ = try connection.call(frame, timeout: .seconds(10))
        }
        func paxos(_ journal: Journal) -> [UInt8] {
            journal.all.compactMap { event in
                guard case .frame(.master(let sender), let frame) = event,
                    sender.rawValue == 1, frame.kind == .paxos
                else { return nil }
                return frame.head.first
            }
        }
        #expect(second.journal.saw { _ in paxos(second.journal).count == 50 })
        #expect(paxos(second.journal) == Array(0..<50))

        let address = second.address
        second.stop()
        let gone = NodeEvent.disconnected(.master(MasterID(rawValue: 2)))
        #expect(first.journal.saw { $0 == gone })
        let again = try ToyNode(master(2), network: address.network)
        defer { again.stop() }
        for _ in 0..<200 where paxos(again.journal).isEmpty {
            let frame = Frame(kind: .metadataRequest, head: [2, 2, 77])
            _ = try connection.call(frame, timeout: .seconds(10))
            usleep(10_000)
        }
        #expect(paxos(again.journal).first == 77)
    }

    @Test("A peer without an address is answered over the connection it made")
    func inboundOnly() throws {
        let node = try ToyNode(master(1))
        defer { node.stop() }
        let other = dialer(master(3))
        defer { other.shutDown() }
        let connection = try other.connect(to: node.address)
        let client = dialer()
        defer { client.shutDown() }
        // The other "master" waits for a reply to a request that has the id of the paxos frame.
        let hello = Frame(kind: .paxos, head: [0])
        connection.start(hello, timeout: .seconds(10)) { _ in }
        #expect(
            node.journal.saw {
                if case .frame(.master(let sender), _) = $0 { sender.rawValue == 3 } else { false }
            })
        connection.close()
        #expect(node.journal.saw { $0 == .disconnected(.master(MasterID(rawValue: 3))) })
    }

    @Test("A second process with a live master's identity, or with the node's own, is refused")
    func duplicates() throws {
        let node = try ToyNode(master(1))
        defer { node.stop() }
        let first = dialer(master(2))
        defer { first.shutDown() }
        let second = dialer(master(2), instance: 2)
        defer { second.shutDown() }
        let own = dialer(master(1))
        defer { own.shutDown() }
        let live = try first.connect(to: node.address)
        // Another lane of the same process is no duplicate.
        let lane = try first.connect(to: node.address)
        for dialer in [second, own] {
            do throws(TransportError) {
                _ = try dialer.connect(to: node.address)
                Issue.record("accepted")
            } catch {
                guard case .refused(.duplicateIdentity, _) = error else {
                    Issue.record("\(error)")
                    return
                }
            }
        }
        #expect(live.isOpen && lane.isOpen)
        live.close()
        lane.close()
        #expect(node.journal.saw { $0 == .disconnected(.master(MasterID(rawValue: 2))) })
        #expect(try second.connect(to: node.address).isOpen)
    }

    @Test("A client's end is told; a core that halts is not stepped again")
    func halt() throws {
        let node = try ToyNode(master(1))
        defer { node.stop() }
        let dialer = dialer()
        defer { dialer.shutDown() }
        try dialer.connect(to: node.address).close()
        #expect(
            node.journal.saw { if case .disconnected(.client) = $0 { true } else { false } })
        let connection = try dialer.connect(to: node.address)
        let stop = Frame(kind: .metadataRequest, head: [3])
        #expect(throws: TransportError.timedOut) {
            try connection.call(stop, timeout: .milliseconds(300))
        }
        #expect(node.awaitHalt() == "as told")
        let steps = node.journal.stepCount
        #expect(throws: TransportError.timedOut) {
            try connection.call(stop, timeout: .milliseconds(100))
        }
        #expect(node.journal.stepCount == steps)
    }

    @Test("A halt names a missing directory as its cause, whatever the core has noticed first")
    func haltWithoutDirectory() throws {
        let node = try ToyNode(master(1))
        defer { node.stop() }
        let dialer = dialer()
        defer { dialer.shutDown() }
        let connection = try dialer.connect(to: node.address)
        try #require(rmdir(node.folder + "/segments") == 0)
        #expect(throws: TransportError.timedOut) {
            try connection.call(
                Frame(kind: .metadataRequest, head: [3]), timeout: .milliseconds(100))
        }
        #expect(node.awaitHalt()?.contains("moved or unmounted") == true)
    }

    @Test("A folder or an address that is taken stops the start, with nothing left behind")
    func taken() throws {
        let node = try ToyNode(master(1))
        defer { node.stop() }
        #expect(throws: NodeError.self) { try ToyNode(master(1), folder: node.folder) }
        do throws(NodeError) {
            _ = try ToyNode(master(2), network: node.address.network, folder: node.folder + "x")
            Issue.record("started")
        } catch {
            #expect(error.description.contains(node.address.network))
        }
        // The folder of the failed start is free again.
        let third = try ToyNode(master(2), folder: node.folder + "x")
        third.stop()
    }

    @Test(
        "A burst of many clients reaches the core completely, in turns of a bounded size",
        arguments: [0, 1])
    func burst(socketThreads: Int) throws {
        let node = try ToyNode(master(1), socketThreads: socketThreads)
        defer { node.stop() }
        let dialer = dialer()
        defer { dialer.shutDown() }
        let other = try ToyNode(master(2))
        defer { other.stop() }
        let connections = try (0..<48).map { _ in try dialer.connect(to: node.address) }
        let silent = Frame(kind: .metadataRequest, head: [4])
        let write = Frame(kind: .writeRequest, head: [1], payload: [1])
        try node.journal.steps.withLock { _ in
            for connection in connections {
                for _ in 0..<800 { connection.start(silent, timeout: .seconds(600)) { _ in } }
            }
            // The dialer's loop works in order, so it has then written all requests.
            _ = try dialer.connect(to: other.address)
            let bound = UInt64(16_384 * (Frame.headerSize + 1))
            #expect(socketThreads == 0 || eventually { node.counters.statistics.received > bound })
        }
        for connection in connections { _ = try connection.call(write, timeout: .seconds(60)) }
        let steps = node.journal.steps.withLock { $0 }
        #expect(steps.reduce(0, +) > 48 * 800 && steps.allSatisfy { $0 < 18_000 })
    }

    @Test("A client that asks for too much at once is paused, not refused, and goes on")
    func heldBack() throws {
        let node = try ToyNode(master(1))
        defer { node.stop() }
        let dialer = dialer()
        defer { dialer.shutDown() }
        let connection = try dialer.connect(to: node.address)
        let silent = Frame(kind: .metadataRequest, head: [4])
        for _ in 0..<Limits.requestsPerConnection {
            connection.start(silent, timeout: .milliseconds(500)) { _ in }
        }
        // Another client is served meanwhile.
        let other = try dialer.connect(to: node.address)
        let write = Frame(kind: .writeRequest, head: [1], payload: [1])
        _ = try other.call(write, timeout: .seconds(5))
    }
}
