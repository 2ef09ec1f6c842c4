// Weekly and monthly schedules, the end of a schedule, and the schedules of mirrors.

import Base
import FileTree
import MasterState
import Testing

extension VolumeCell {
    fileprivate mutating func schedule(_ change: (inout PerPeriod<UInt16>) -> Void) {
        var schedule = VolumeSchedule()
        change(&schedule.kept)
        #expect(cell.change(.volume(.schedule(id, schedule))) == .done)
    }
    /// Advances the clock, and does what a leader would.
    fileprivate mutating func pass(hours: Int64) {
        cell.now = cell.now + .seconds(hours * 3_600)
        for _ in VolumeSnapshot.Kind.scheduled {
            cell.expect(.done, .scheduledSnapshot(id, identity: 1))
        }
        if cell.hasExpired() {
            cell.expect(.done, .maintainVolumes(isShortOfSpace: false))
        }
    }
}

struct RetentionTests {
    @Test("Weeks start on Monday and months on the first, also after a leap day")
    func calendar() throws {
        var volume = VolumeCell.upgraded()
        volume.pass(hours: 730 * 24)
        volume.schedule { ($0.weekly, $0.monthly) = (2, 2) }
        // The change of an older client leaves the new kinds alone.
        var settings = VolumeSettings()
        settings.keepDeletedSeconds = 5
        volume.cell.succeeds(.volume(.configure(volume.id, settings)))
        for _ in 0..<66 { volume.pass(hours: 24) }
        #expect(
            volume.names == [
                "monthly-1972-02-01", "weekly-1972-02-28", "monthly-1972-03-01",
                "weekly-1972-03-06",
            ])
        let snapshots = volume.tree.snapshots.all(of: volume.id)
        let reloaded = try decode(encode(volume.cell.metadata)).tree
        #expect(reloaded.snapshots.all(of: volume.id) == snapshots)
        #expect(reloaded.volumes[volume.id] == volume.tree.volumes[volume.id])
        // Older releases cannot decode the new kinds.
        var writer = ByteWriter()
        snapshots[0].encode(into: &writer)
        var reader = ByteReader(writer.bytes)
        #expect(try VolumeSnapshot(from: &reader).kind == .manual)
    }

    @Test("A schedule follows a corrected date, which checkpoints keep (M23)")
    func correctedDate() throws {
        var volume = VolumeCell.upgraded { $0.hourly = 5 }
        volume.cell.expect(.done, .raise(format: 5))
        volume.pass(hours: 30)
        volume.cell.expect(.done, .correctDate(.zero + .seconds(60)))
        volume.pass(hours: 1)
        #expect(volume.names == ["hourly-1970-01-02T06", "hourly-1970-01-01T01"])
        let reloaded = try decode(encode(volume.cell.metadata))
        #expect(reloaded.date == volume.cell.metadata.date && reloaded.date < reloaded.time)
    }

    @Test("After --hourly 0, hourly snapshots expire with the hour, and held ones after the hold")
    func retirement() {
        var volume = VolumeCell.upgraded { $0.hourly = 2 }
        for hours in [0, 1] as [Int64] { volume.pass(hours: hours) }
        let held = BarrierNumber(rawValue: 1)
        volume.cell.succeeds(.volume(.hold(held, tag: "keep", isHeld: true)))
        volume.cell.succeeds(.volume(.configure(volume.id, VolumeSettings())))
        volume.pass(hours: 0)
        #expect(volume.names.count == 2)
        volume.pass(hours: 1)
        #expect(volume.names == ["hourly-1970-01-01T00"])
        volume.cell.succeeds(.volume(.hold(held, tag: "keep", isHeld: false)))
        volume.pass(hours: 1)
        #expect(volume.names == [])
    }

    @Test("A mirror takes no snapshots, expires received ones, and has the age of the original")
    func mirror() throws {
        var volume = VolumeCell.upgraded()
        var state = MirrorState()
        volume.cell.succeeds(.volume(.mirror(volume.id, state)))
        volume.schedule { $0.daily = 2 }
        for (day, kind) in [VolumeSnapshot.Kind.hourly, .daily, .daily, .daily].enumerated() {
            let origin = VolumeSnapshot.Origin(kind, time: volume.cell.now)
            volume.pass(hours: 24)
            volume.cell.succeeds(.volume(.snapshot(volume.id, name: "t", .temporary, identity: 1)))
            state.base = try #require(volume.tree.snapshots.all(of: volume.id).last?.id)
            volume.cell.succeeds(
                .volume(.keepSnapshot(state.base, name: "\(day)", origin, identity: 2)))
            volume.cell.succeeds(.volume(.mirror(volume.id, state)))
        }
        volume.cell.succeeds(.closeSession)
        #expect(volume.names == ["0", "2", "3"])
        let tree = try decode(encode(volume.cell.metadata)).tree
        let mirror = try #require(tree.volumes[volume.id])
        #expect(tree.snapshots.age(ofMirror: mirror, at: volume.cell.now).map { $0 / 3_600 } == 24)
    }
}
