// Locked snapshots (V40).

import Base
import FileTree
import MasterState
import Testing

private let (hour, day): (UInt32, UInt32) = (3_600, 86_400)
private let first = BarrierNumber(rawValue: 1)
private let locked = Outcome.refused(Refusal(.snapshotLocked, 0))

extension VolumeCell {
    fileprivate mutating func change(_ change: VolumeChange) -> Outcome {
        cell.change(.volume(change))
    }
    fileprivate mutating func schedule(hourly: UInt16, lock: UInt32? = nil) -> Outcome {
        var schedule = VolumeSchedule()
        schedule.kept.hourly = hourly
        return change(.schedule(id, schedule, lockSeconds: lock))
    }
    /// Advances the log's time, of which the leader has measured `real`, and acts as a leader.
    fileprivate mutating func pass(_ seconds: UInt32, real: UInt32? = nil) {
        cell.now = cell.now + .seconds(Int64(seconds)) + .milliseconds(1)
        if let mark = tree.snapshots.locks.clock?.mark {
            let measured = Interval.seconds(Int64(real ?? seconds)) + .milliseconds(1)
            cell.expect(.done, .advanceLocks(by: measured, since: mark))
        }
        _ = cell.run(.scheduledSnapshot(id, identity: 1))
        cell.expect(.done, .maintainVolumes(isShortOfSpace: true))
    }
    fileprivate var lockedNames: [String] {
        tree.snapshotDetails(of: id, at: cell.metadata.time).filter { $0.lockedUntil != nil }
            .map(\.name)
    }
    fileprivate static func withLock(_ seconds: UInt32) -> VolumeCell {
        var volume = VolumeCell.upgraded()
        volume.snapshot("a")
        #expect(volume.change(.lockSnapshot(first, seconds: seconds)) == .done)
        return volume
    }
}

struct RetentionLockTests {
    @Test("A lock keeps its snapshot and volume, only grows, and survives a checkpoint")
    func manualLock() throws {
        var volume = VolumeCell.withLock(day)
        #expect(volume.change(.lockSnapshot(first, seconds: 1)) == .done)
        volume.pass(day - 10)
        volume.cell.replace(with: try decode(encode(volume.cell.metadata)))
        volume.cell.expectEqualTwins()
        #expect(volume.change(.removeSnapshot(first)) == locked)
        #expect(volume.change(.remove(volume.id)) == .refused(Refusal(.hasSnapshots, 0)))
        #expect(volume.change(.lockSnapshot(first, seconds: hour)) == .done)
        volume.pass(hour - 1)
        #expect(volume.change(.removeSnapshot(first)) == locked)
        volume.pass(1)
        #expect(volume.change(.removeSnapshot(first)) == .done)
        #expect(volume.tree.snapshots.locks.clock == nil)
    }

    @Test("No wall clock ends a lock: not by an election, a corrected date or a slew")
    func falseClocks() throws {
        var volume = VolumeCell.withLock(day)
        let old = try #require(volume.tree.snapshots.locks.clock).mark
        volume.cell.now = volume.cell.now + .seconds(400 * 86_400)
        volume.cell.expect(.done, .begin(round: 2, leader: MasterID(rawValue: 2)))
        volume.cell.session = volume.cell.open(nonce: 2)
        volume.cell.expect(.done, .correctDate(volume.cell.now + .seconds(400 * 86_400)))
        volume.pass(day, real: day / 9 * 8)
        // The former leader's measurement overlaps the new one's.
        volume.cell.now = volume.cell.now + .seconds(Int64(day / 2))
        volume.cell.expect(.done, .advanceLocks(by: .seconds(Int64(day)), since: old))
        #expect(volume.change(.removeSnapshot(first)) == locked)
        volume.pass(day / 9)
        #expect(volume.change(.removeSnapshot(first)) == .done)
    }

    @Test("A lock that begins between two measurements gets none of the earlier time")
    func laterLock() {
        var volume = VolumeCell.withLock(day)
        volume.cell.now = volume.cell.now + .seconds(50)
        volume.snapshot("b")
        #expect(volume.change(.lockSnapshot(BarrierNumber(rawValue: 2), seconds: 30)) == .done)
        volume.pass(10, real: 60)
        #expect(volume.lockedNames == ["a", "b"])
        volume.pass(20)
        #expect(volume.lockedNames == ["a"])
    }

    @Test("Scheduled locks outlast a weaker schedule and a full metadata limit")
    func schedule() throws {
        var volume = VolumeCell.upgraded()
        #expect(volume.schedule(hourly: 2, lock: 10 * hour) == .done)
        for seconds in [0, hour, hour, hour] { volume.pass(seconds) }
        let taken = volume.names
        #expect(taken.count == 4 && volume.lockedNames == taken)
        volume.snapshot("manual")
        // A client that names no lock period leaves it.
        #expect(volume.schedule(hourly: 1) == .done)
        #expect(
            try decode(encode(volume.cell.metadata)).tree.volumes[volume.id]?.lockSeconds
                == 10 * hour)
        #expect(volume.change(.limitMetadata(volume.id, 1)) == .done)
        for _ in 0..<3 { volume.pass(hour) }
        #expect(volume.schedule(hourly: 0, lock: 0) == .done)
        for _ in 0..<3 { volume.pass(hour) }
        #expect(volume.names == taken + ["manual"] && volume.lockedNames == taken)
        for _ in 0..<6 { volume.pass(hour) }
        #expect(volume.names == ["manual"])
    }

    @Test("A snapshot with the name of a scheduled one does not replace it")
    func takenName() {
        var volume = VolumeCell.upgraded()
        let name = VolumeSnapshot.name(of: .hourly, at: volume.cell.now)
        volume.snapshot(name)
        volume.snapshot(name + "-2")
        #expect(volume.schedule(hourly: 2, lock: hour) == .done)
        volume.pass(0)
        #expect(volume.lockedNames == [name + "-3"])
        // A schedule that is set again has the snapshot of this period already.
        #expect(volume.schedule(hourly: 0) == .done && volume.schedule(hourly: 2) == .done)
        volume.pass(0)
        #expect(volume.names == [name, name + "-2", name + "-3"])
    }

    @Test("A schedule whose locks would fill the list of snapshots is refused")
    func limit() {
        var volume = VolumeCell.upgraded()
        let refusal = Outcome.refused(Refusal(.tooManySnapshots, 0))
        #expect(volume.schedule(hourly: 24, lock: 90 * day) == refusal)
        #expect(volume.schedule(hourly: 0, lock: 90 * day) == .done)
        #expect(volume.schedule(hourly: 24) == refusal)
        var settings = VolumeSettings()
        settings.hourly = 24
        #expect(volume.change(.configure(volume.id, settings)) == refusal)
    }

    @Test("A mirror locks what it receives, and expires it when the lock ends")
    func mirror() throws {
        var volume = VolumeCell.upgraded()
        #expect(volume.schedule(hourly: 1, lock: hour) == .done)
        var state = MirrorState()
        for (identity, name) in [(1, "one"), (2, VolumeSnapshot.repairName), (3, "two")] {
            state.incoming = UInt64(identity)
            #expect(volume.change(.mirror(volume.id, state)) == .done)
            #expect(
                volume.change(.snapshot(volume.id, name: "t", .temporary, identity: 9)) == .done)
            let id = try #require(volume.tree.snapshots.all(of: volume.id).last).id
            #expect(volume.change(.lockSnapshot(id, seconds: 1)) != .done)
            let origin = VolumeSnapshot.Origin(identity == 2 ? .manual : .hourly, time: .zero)
            #expect(
                volume.change(.keepSnapshot(id, name: name, origin, identity: state.incoming))
                    == .done)
            (state.base, state.incoming) = (id, 0)
            #expect(volume.change(.mirror(volume.id, state)) == .done)
        }
        #expect(volume.lockedNames == ["one", "two"])
        volume.pass(hour)
        #expect(volume.names == [VolumeSnapshot.repairName, "two"])
    }
}
