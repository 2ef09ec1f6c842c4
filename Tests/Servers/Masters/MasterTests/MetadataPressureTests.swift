// A leader whose memory volumes fill, and the order in which it expires them (V31).

import Base
import FileTree
import Master
import MasterState
import Node
import Testing
import Wire

extension VolumeGroup {
    fileprivate func useMemory(percent: UInt8) {
        var seen = NodeSurroundings(space: DiskSpace(free: 1 << 40), connections: .init())
        seen.memoryPercent = percent
        group.deliver(.surroundings(seen), to: 0)
        group.run(milliseconds: 10)
    }
    fileprivate func spaceFacts() throws -> SpaceFacts {
        guard case .cell(.space(let space))? = group.query(.admin(.cell(.space))) else {
            throw FileError.io
        }
        return space
    }
}

@Suite struct MetadataPressureTests {
    @Test("The leader warns early, and removing a snapshot ends its shortage")
    func removal() throws {
        let cell = try VolumeGroup()
        #expect(cell.snapshot("s") == .done)
        _ = try cell.create("f", in: cell.directory)
        cell.useMemory(percent: 59)
        #expect(try cell.spaceFacts().warning == nil)
        cell.useMemory(percent: 60)
        let facts = try cell.spaceFacts()
        #expect(facts.warning == .memory && facts.shortage == nil)
        #expect(facts.largest.map(\.metadata) == [VolumeMetadata(live: 340, history: 200)])
        cell.useMemory(percent: 80)
        #expect(try cell.spaceFacts().shortage == .memory)
        #expect(cell.change(.volume(.removeSnapshot(cell.snapshots[0].id))) == .done)
        cell.group.run(milliseconds: 100)
        #expect(try cell.spaceFacts().warning == nil)
        _ = try cell.create("g", in: cell.directory)
        #expect(cell.change(.volume(.limitMetadata(cell.volume, 600))) == .done)
        #expect(try cell.spaceFacts().limited.map(\.path) == [Array("/volume".utf8)])
    }

    @Test("Scheduled snapshots expire while memory is full, and the schedule then resumes")
    func expiry() throws {
        let cell = try VolumeGroup()
        // Only an election advances the log time to the wall clock.
        func passHour(memoryPercent: UInt8) {
            cell.group.crash(0)
            cell.group.wallErrors[0] = cell.group.wallErrors[0] + .seconds(3_600)
            cell.group.start(0)
            cell.useMemory(percent: memoryPercent)
            cell.group.run(milliseconds: 4_000)
        }
        cell.group.checksIndexes = false
        var settings = VolumeSettings()
        settings.hourly = 2
        #expect(cell.change(.volume(.configure(cell.volume, settings))) == .done)
        cell.group.run(milliseconds: 2_000)
        passHour(memoryPercent: 10)
        #expect(cell.snapshots.map(\.id.rawValue) == [1, 2])
        passHour(memoryPercent: 80)
        #expect(cell.snapshots.map(\.id.rawValue) == [2])
        cell.useMemory(percent: 10)
        cell.group.run(milliseconds: 1_500)
        #expect(cell.snapshots.map(\.id.rawValue) == [2, 3])
        #expect(try cell.spaceFacts().shortage == nil)
    }

    @Test("A scan visits a bounded number of volumes, and steps serve all of them in turn")
    func rotation() throws {
        var (state, slot, number) = (MasterState(), Slot.none, RequestNumber(rawValue: 0))
        @discardableResult func apply(_ action: Command.Action) -> Outcome {
            slot = slot.next
            return state.apply(Command(time: .zero, action: action), slot: slot)
        }
        apply(.raise(format: Release.current.format))
        guard case .session(let session, _) = apply(.openSession(nonce: 1, label: "")) else {
            throw FileError.io
        }
        func change(_ change: Change) {
            number = number.next
            let outcome = apply(.client(session, number: number, firstIncomplete: number, change))
            #expect(outcome.isSuccess)
        }
        var queue = ExpiryQueue()
        let count = ExpiryQueue.scanLength + ExpiryScope.limit
        for name in (0..<count).map({ Array("\($0)".utf8) }) {
            change(.create(Creation(parent: .root, name: name, kind: .directory, mode: 0)))
            let root = try #require(state.tree.child(.root, name))
            change(.volume(.create(root)))
            while state.tree.hasSteps { apply(.maintainScope(queue.scope, isShortOfSpace: false)) }
            change(.create(Creation(parent: root, name: name, kind: .fifo, mode: 0)))
            change(.unlink(parent: root, name: name))
        }
        queue.scan(state.tree, at: state.time)
        #expect(queue.isEmpty)
        // No step is applied, so every volume stays due.
        let later = state.time + .seconds(86_401)
        for expected in [ExpiryScope.limit, count] {
            queue.scan(state.tree, at: later)
            var served: Set<VolumeID> = []
            for _ in 0..<count / ExpiryScope.limit {
                served.formUnion(queue.beginStep().volumes)
                queue.endStep(state.tree, at: later)
            }
            #expect(served.count == expected)
        }
    }
}
