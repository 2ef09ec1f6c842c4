// The key table at its limits, and its indexes.

import Base
import MasterState
import Testing

@Suite struct KeyLimitTests {
    private func allow(_ id: Int, until: Timestamp = .zero, sealed: [UInt8] = []) -> Command.Action
    {
        .operate(.allow(ClientKey(id: UInt64(id), name: "k\(id)", until: until, sealed: sealed)))
    }
    private func state(format: UInt16) -> MasterState {
        var state = MasterState(rootMode: 0o755, rootUser: 0, rootGroup: 0)
        #expect(state.run(.raise(format: format)) == .done)
        return state
    }

    @Test("A full table has room for a token, and survives a checkpoint")
    func full() throws {
        var state = state(format: 4)
        for id in 1...ClientKey.limit { _ = state.run(allow(id)) }
        #expect(state.run(allow(20_000, sealed: [1])) == .done)
        var loaded = try decode(encode(state))
        #expect(loaded.keys.count == ClientKey.limit + 1)
        #expect(loaded.keys.list.version == state.keys.list.version)
        #expect(loaded.run(allow(20_001)) == .refused(Refusal(.tooManyKeys, 16_384)))
        #expect(loaded.run(.operate(.revoke("k9"))) == .done)
        #expect(loaded.run(allow(20_001)) == .done)
        let page = loaded.keys.page(from: "k9", count: 2, isExpired: false)
        #expect(page.map(\.name) == ["k90", "k900"])
    }

    @Test("A log of format 3 keeps its limit")
    func olderFormat() {
        var state = state(format: 3)
        for id in 1...ClientKey.bound { _ = state.run(allow(id)) }
        #expect(state.run(allow(2_000, sealed: [1])) == .refused(Refusal(.tooManyKeys, 1_024)))
    }

    @Test("More than 1,024 keys that expire together stay renewable")
    func expiry() throws {
        var state = state(format: 4)
        for id in 1...1_100 { _ = state.run(allow(id, until: .zero + .seconds(5))) }
        #expect(state.run(.operate(.renewKey("k2", seconds: 60))) == .done)
        _ = state.run(.tick, at: 5)
        state = try decode(encode(state))
        #expect(state.keys.list.ids == [2] && state.keys.expiredKeys.count == 1_099)
        #expect(state.run(.operate(.renewKey("k1", seconds: 0)), at: 6) == .done)
        _ = state.run(.tick, at: 62)
        #expect(state.keys.list.ids == [1] && !state.awaitsEnds)
        #expect(state.keys.page(from: "", count: 1, isExpired: true).map(\.name) == ["k10"])
    }
}

extension MasterState {
    fileprivate mutating func run(_ action: Command.Action, at seconds: Int64 = 1) -> Outcome {
        apply(Command(time: .zero + .seconds(seconds), action: action), slot: Slot(rawValue: 1))
    }
}
