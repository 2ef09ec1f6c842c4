// Settings, maintenance, muted codes and events: what the log knows of the cell beside its files.

import Base
import MasterState
import Testing

private func server(_ value: UInt64) -> ServerID { ServerID(rawValue: value) }

extension Cell {
    fileprivate mutating func operate(_ operation: Operation) -> Outcome {
        change(.operate(operation))
    }
    fileprivate mutating func pass(seconds: Int64) {
        now = now + .seconds(seconds)
        expect(.done, .tick)
    }
    fileprivate func kinds(after number: UInt64 = 0) -> [CellEvent.Kind] {
        metadata.events.page(after: number).map(\.kind)
    }
    /// In the newest format.
    fileprivate static func new() -> Cell {
        var cell = Cell()
        cell.expect(.done, .raise(format: Release.current.format))
        return cell
    }
}

@Suite struct FactsTests {
    @Test("Receivers and the labels of disks are in a checkpoint, and no event has a URL")
    func notifications() throws {
        var cell = Cell.new()
        for number in Array(1...Receiver.limit) + [1] {
            #expect(cell.operate(.notify(.add("https://a.org/secret\(number)"))) == .done)
        }
        #expect(cell.operate(.notify(.add("mailto:a"))) == .refused(Refusal(.tooManyReceivers, 0)))
        #expect(cell.operate(.notify(.remove("2"))) == .done)
        #expect(cell.operate(.notify(.remove("2"))) == .refused(Refusal(.unknownReceiver, 0)))
        let label = DiskLabel(
            server: server(1), host: "h", directory: "/a\nb", device: "", drives: [])
        for hasFailed in [false, true, true] {
            #expect(cell.operate(.labelDisk(label, hasFailed: hasFailed)) == .done)
        }
        #expect(cell.kinds().count { $0 == .diskFailed } == 1)
        #expect(
            !cell.metadata.events.all.contains {
                $0.name.contains("secret") || $0.name.contains("\n")
            })

        var (encoder, decoder) = (CheckpointEncoder(cell.metadata), CheckpointDecoder())
        while case .block(let block) = encoder.advance(items: .max) { try decoder.add(block[...]) }
        let copy = try decoder.finish()
        #expect(copy.notifications.receivers.map(\.number) == [1] + Array(3...16))
        #expect(copy.cluster.labelled(server(1))?.label == label)
        #expect(copy.digest() == cell.metadata.digest())
    }

    @Test("A log of the older format has nothing of it, and its checkpoints are those of before")
    func olderFormat() throws {
        var cell = Cell()
        #expect(cell.operate(.drain(server(1), isDraining: false)) == .done)
        #expect(cell.kinds().isEmpty && cell.metadata.cellFacts.format == 0)
        cell.expect(.done, .raise(format: 1))
        #expect(cell.kinds() == [.format])
        // It never goes back.
        cell.expect(.done, .raise(format: 0))
        #expect(cell.metadata.format == 1)
        cell.expectEqualTwins()
    }

    @Test("Recording the root's owner does not undo a concurrent chown")
    func rootOwnerRace() throws {
        var cell = Cell.new()
        cell.expect(.done, .seedPolicy(CellPolicy(goal: 3)))
        let outdated = try #require(cell.metadata.rootOwnerCommand)
        var changes = AttributeChanges()
        changes.user = 77
        cell.succeeds(.setAttributes(.root, changes))
        cell.expect(.conflict, outdated)
        let current = try #require(cell.metadata.rootOwnerCommand)
        cell.expect(.done, current)
        #expect(cell.attributes(.root)?.user == 77 && cell.metadata.rootOwnerCommand == nil)
    }

    @Test("A seed raises an inferred goal, and never changes a goal that an operator set")
    func seeds() {
        var cell = Cell.new()
        cell.expect(.done, .seedPolicy(CellPolicy(goal: 2, trashTime: .seconds(1))))
        cell.expect(.conflict, .seedPolicy(CellPolicy(goal: 1)))
        cell.expect(.done, .seedPolicy(CellPolicy(goal: 3)))
        #expect(cell.metadata.policy == CellPolicy(goal: 3, trashTime: .seconds(1)))
        #expect(cell.operate(.setGoal(2)) == .done)
        cell.expect(.conflict, .seedPolicy(CellPolicy(goal: 3)))
        #expect(cell.operate(.maintainMaster(MasterID(rawValue: 1), seconds: 5)) == .done)
        #expect(cell.metadata.awaitsEnds)
        cell.pass(seconds: 6)
        #expect(cell.metadata.policy.maintenance.isEmpty)
        cell.expectEqualTwins()
    }

    @Test("Maintenance and muted codes end by themselves, or when it is said")
    func rests() throws {
        var cell = Cell.new()
        #expect(cell.operate(.rest(server(2), seconds: 60)) == .done)
        #expect(cell.operate(.rest(server(1), seconds: 10)) == .done)
        #expect(cell.operate(.mute("MASTER_DOWN", seconds: 10)) == .done)
        #expect(cell.metadata.resting.map(\.server) == [server(1), server(2)])
        #expect(
            cell.operate(.rest(server(9), seconds: 1))
                == .refused(Refusal(.unknownServer, 9)))
        cell.pass(seconds: 11)
        #expect(cell.metadata.resting.map(\.server) == [server(2)])
        #expect(cell.metadata.cellFacts.muted.isEmpty)
        #expect(cell.operate(.rest(server(2), seconds: 0)) == .done)
        #expect(cell.metadata.resting.isEmpty && !cell.metadata.awaitsEnds)
        #expect(
            cell.kinds() == [.format, .resting, .resting, .muted, .restEnded, .restEnded])
        #expect(
            cell.operate(.configure(CellSettings(balance: 101)))
                == .refused(Refusal(.badSetting, 0)))
        #expect(cell.operate(.configure(CellSettings(repairDelay: 5))) == .done)
        #expect(cell.operate(.configure(CellSettings(balance: 20))) == .done)
        #expect(cell.metadata.settings.values == CellSettings(repairDelay: 5, balance: 20))
        cell.expectEqualTwins()
    }

    @Test(
        "From format 4 on, events keep their order and say who changed what",
        arguments: [3, 4] as [UInt16])
    func audit(format: UInt16) throws {
        var volume = VolumeCell()
        volume.cell.expect(.done, .raise(format: format))
        for master in [7, 8, 7] as [UInt16] {
            volume.cell.expect(.done, .begin(round: 1, leader: MasterID(rawValue: master)))
        }
        var settings = VolumeSettings()
        settings.quota.files = 10
        #expect(volume.cell.change(.volume(.configure(volume.id, settings))) == .done)
        let events = volume.cell.metadata.events.all
        let leaders = events.filter { $0.kind == .leader && $0.subject >= 7 }.map(\.subject)
        #expect(leaders == (format == 4 ? [7, 8, 7] : [7, 8]))
        let last = try #require(events.last)
        #expect(last.withoutRemark.name == "/v")
        #expect(format == 4 ? last.remark.hasPrefix("files none to 10, by ") : last.name == "/v")
    }

    @Test("Events of one kind within a minute are one; the last ones are kept")
    func events() throws {
        var cell = Cell.new()
        for _ in 0..<3 { cell.expect(.done, .begin(round: 1, leader: MasterID(rawValue: 2))) }
        let first = try #require(cell.metadata.events.page(after: 1).first)
        #expect(first.kind == .leader && first.subject == 2 && first.count == 3)
        cell.now = cell.now + .seconds(61)
        cell.expect(.done, .begin(round: 1, leader: MasterID(rawValue: 2)))
        #expect(cell.kinds(after: first.number) == [.leader])
        for index in 0..<5_000 {
            #expect(cell.operate(.mute("CODE\(index)", seconds: 0)) == .done)
            #expect(cell.operate(.mute("CODE\(index)", seconds: 1)) == .done)
            if index % 1_000 == 0 { cell.pass(seconds: 2) }
        }
        var all: [CellEvent] = []
        while true {
            let page = cell.metadata.events.page(after: all.last?.number ?? 0)
            if page.isEmpty { break }
            all += page
        }
        #expect(all.count <= CellEvent.kept && all.count > CellEvent.kept / 2)
        #expect(zip(all, all.dropFirst()).allSatisfy { $0.number + 1 == $1.number })
        #expect(cell.metadata.events.page(after: .max).isEmpty)
        let copy = try decode(encode(cell.metadata))
        #expect(copy.digest() == cell.metadata.digest())
        #expect(
            copy.events.page(after: all[0].number)
                == cell.metadata.events.page(after: all[0].number))
        cell.expectEqualTwins()
    }

    @Test("An operator's plan takes the place of the cell's own, not of another operator's")
    func plans() throws {
        var cell = Cell.new()
        cell.expect(.done, cell.registration(4, incarnation: 1))
        func plan(_ id: UInt64, _ set: Int) -> Rebalance {
            let epoch = cell.metadata.cluster.set(cell.sets[set])?.configuration.epoch ?? .none
            return Rebalance(
                id: id, bytesPerSecond: 0,
                moves: [
                    ReplicaMove(
                        set: cell.sets[set], epoch: epoch, from: DiskID(rawValue: 1),
                        to: DiskID(rawValue: 4), bytes: 1)
                ])
        }
        cell.expect(.done, .balance(plan(7, 0)))
        #expect(cell.metadata.settings.ownPlan == 7 && cell.metadata.rebalancer.plan?.id == 7)
        cell.expect(.refused(Refusal(.openPlan, 7)), .balance(plan(8, 0)))
        #expect(cell.operate(.startRebalance(plan(9, 1))) == .done)
        #expect(cell.metadata.rebalancer.plan?.id == 9)
        #expect(cell.operate(.startRebalance(plan(10, 1))) == .refused(Refusal(.openPlan, 9)))
        cell.expectEqualTwins()
    }
}
