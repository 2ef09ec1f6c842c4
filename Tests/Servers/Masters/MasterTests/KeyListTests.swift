// What chunk servers and tools learn about a long list of client keys (S13).

import Base
import Master
import MasterState
import Node
import Supervisor
import Testing
import Wire

private func allow(_ id: UInt64) -> Operation { .allow(ClientKey(id: id, name: "key-\(id)")) }

/// The supervisor of a large cell with one of its servers.
private final class KeyedCell {
    private var server = FakeServer(id: ServerID(rawValue: 1))
    private var context: MasterContext
    private var supervisor: Supervisor
    private var slot = Slot.none

    init(keys: UInt64) {
        var options = SupervisorOptions(goal: 1, repairDelay: .seconds(10), trashTime: .seconds(1))
        options.smallCellDisks = -1
        let metadata = MasterState(rootMode: 0o755, rootUser: 0, rootGroup: 0)
        context = MasterContext(
            id: MasterID(rawValue: 1), metadata: metadata, options: options, seed: 1)
        supervisor = Supervisor(&context)
        context.versions[.server(server.id)] = Release.current.version
        apply(.raise(format: Release.current.format))
        for id in 1...keys { apply(.operate(allow(id))) }
        for _ in 0..<3 { _ = report() }
    }

    var version: UInt64 { context.metadata.keys.list.version }

    @discardableResult func apply(_ action: Command.Action, keyID: UInt64 = 0) -> Outcome {
        slot = slot.next
        var command = Command(time: context.logTime, action: action)
        command.keyID = keyID
        let outcome = context.apply(command, slot: slot)
        supervisor.didApply(action, outcome, &context)
        return outcome
    }
    func elect() { supervisor = Supervisor(&context) }

    /// The frames that answer a report one second later.
    func report() -> [Frame] {
        context.now = context.now + .seconds(1)
        server.reports += 1
        supervisor.receive(
            server.report, in: server.report.frame(request: server.reports), &context)
        while !supervisor.step(&context).isLast {}
        while let (action, purpose) = context.proposals.next() {
            let outcome = apply(action)
            supervisor.finish(purpose, outcome, &context)
        }
        return sent()
    }
    func request(having version: UInt64) -> [Frame] {
        supervisor.receive(KeyListRequest(version: version), from: server.id)
        return sent()
    }
    func announce() -> [Frame] {
        supervisor.announceKeys(context)
        return sent()
    }

    private func sent() -> [Frame] {
        let secret = PermitSecret(number: 1, bytes: [], time: .zero)
        supervisor.sendOrders(masters: .none, secret: secret, &context)
        return exchange(&context.effects, with: []).compactMap { effect in
            guard case .send(_, let frame) = effect else { return nil }
            return frame
        }
    }
}

@Suite struct KeyListTests {
    private func update(_ frames: [Frame]) throws -> KeyListUpdate {
        try KeyListUpdate(try #require(frames.first { $0.kind == .keyListUpdate }))
    }

    @Test("A disk receives only the changes of the list, also from a new leader")
    func changes() throws {
        let cell = KeyedCell(keys: 3_000)
        let first = cell.version
        #expect(try update(cell.report()).frame().head.count < 100)
        cell.apply(.operate(allow(5_000)))
        cell.apply(.operate(.revoke("key-7")))
        let change = try update(cell.report())
        #expect(change.base == first && change.version == cell.version)
        #expect(change.added == [5_000] && change.removed == [7])
        cell.elect()
        #expect(try update(cell.report()).frame().head.count < 100)
        #expect(try update(cell.request(having: first)) == change)
        for unknown: UInt64 in [0, 99] {
            let whole = try update(cell.request(having: unknown))
            #expect(whole.base == 0 && whole.added == (1...3_000).filter { $0 != 7 } + [5_000])
        }
    }

    @Test("A revocation is sent at once, even if it restores a version that was announced")
    func revocation() throws {
        let cell = KeyedCell(keys: 3)
        #expect(cell.announce().isEmpty)
        cell.apply(.operate(allow(4)))
        #expect(try update(cell.report()).added == [4])
        cell.apply(.operate(.revoke("key-4")))
        #expect(try update(cell.announce()).removed == [4])
    }

    @Test("A cell with more than 1,024 keys reports them in pages")
    func manyKeys() throws {
        let group = MasterGroup(masters: 1, servers: 1, goal: 1)
        group.run(milliseconds: 3_000)
        let session = try #require(group.openSession(1))
        for id in 1...UInt64(ClientKey.bound) {
            try #require(group.change(session, id, .operate(allow(id))) == .done)
        }
        #expect(group.change(session, 1_025, .operate(allow(2_000))) == .done)
        let selection = KeySelection(first: "key-2000", count: 1, isExpired: false)
        let key = ClientKey(id: 2_000, name: "key-2000")
        #expect(group.query(.admin(.cell(.keys(selection)))) == .cell(.keys([key])))

        group.keyID = key.id
        #expect(group.query(.admin(.cell(.keys(selection)))) == .outcome(.failed(.notPermitted)))
        group.keyID = 0
        let use = KeyUse(id: key.id, name: key.name, volume: .none, requests: 1)
        #expect(group.query(.admin(.cell(.keyUse(after: 1_024)))) == .cell(.keyUse([use])))
        func names(_ scope: MeasureScope) -> [String]? {
            group.cores[0]?.report?.measures(scope)
                .filter { $0.name == MeasureName.keyRequests.rawValue }.map { $0.label("key") }
        }
        #expect(names(.all) == ["", key.name] && names(.load) == [])
        #expect(names(.anonymous) == ["", String(key.id, radix: 16)])
    }
}
