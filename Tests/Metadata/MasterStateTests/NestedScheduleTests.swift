// A schedule that nested volumes take as their own (V41).

import Base
import FileTree
import MasterState
import Testing

extension VolumeCell {
    fileprivate static func homes() -> VolumeCell {
        var homes = VolumeCell()
        homes.cell.expect(.done, .raise(format: Release.current.format))
        return homes
    }
    fileprivate mutating func addHome(_ name: String) -> VolumeID {
        let directory = cell.create(name, in: root, .directory)
        cell.succeeds(.volume(.create(directory)))
        settle()
        return tree.volume(of: directory)
    }
    fileprivate mutating func keep(hourly count: UInt16, in volume: VolumeID, lock: UInt32? = nil) {
        var schedule = VolumeSchedule()
        schedule.kept.hourly = count
        cell.succeeds(.volume(.schedule(volume, schedule, lockSeconds: lock)))
    }
    fileprivate func hourly(_ volumes: VolumeID...) -> [UInt16?] {
        volumes.map { tree.volumes[$0]?.schedule.kept.hourly }
    }
    fileprivate mutating func pass(hours: Int) {
        for _ in 0..<hours {
            cell.now = cell.now + .seconds(3_600)
            for due in tree.volumes.due(at: cell.now) {
                cell.expect(.done, .scheduledSnapshot(due, identity: 1))
            }
        }
    }
}

@Test("Nested volumes follow a schedule, unless they have another one or are mirrors")
func followedSchedules() {
    var homes = VolumeCell.homes()
    let (ann, bob, mirror) = (homes.addHome("ann"), homes.addHome("bob"), homes.addHome("mirror"))
    homes.keep(hourly: 9, in: bob)
    homes.keep(hourly: 2, in: homes.id)
    homes.cell.succeeds(.volume(.mirror(mirror, MirrorState())))
    #expect(homes.hourly(ann) == [0])
    homes.cell.succeeds(.volume(.scheduleNested(homes.id, true)))
    let later = homes.addHome("later")
    #expect(homes.hourly(ann, bob, mirror, later) == [2, 9, 0, 2])
    homes.keep(hourly: 0, in: later)
    homes.keep(hourly: 3, in: homes.id, lock: 60)
    #expect(homes.hourly(ann, bob, mirror, later) == [3, 9, 0, 0])
    #expect([ann, bob].map { homes.tree.volumes[$0]?.lockSeconds } == [60, 0])
    homes.cell.expectEqualTwins()
    homes.cell.succeeds(.volume(.scheduleNested(homes.id, false)))
    homes.keep(hourly: 5, in: homes.id)
    let last = homes.addHome("last")
    #expect(homes.hourly(ann, last) == [3, 0])
}

@Test("The enclosing volume takes the snapshots only while it has data of its own")
func ownDataOfEnclosingVolume() {
    var homes = VolumeCell.homes()
    let ann = homes.addHome("ann")
    homes.cell.succeeds(.volume(.scheduleNested(homes.id, true)))
    homes.keep(hourly: 3, in: homes.id)
    homes.pass(hours: 4)
    #expect(homes.names.isEmpty && homes.tree.snapshots.count(of: ann) == 3)
    let stray = homes.cell.create("stray", in: homes.root, set: homes.cell.sets[0])
    homes.cell.extend(stray, to: 1)
    homes.pass(hours: 1)
    homes.cell.succeeds(.truncate(stray, size: 0))
    homes.pass(hours: 2)
    #expect(homes.names.count == 1)
    homes.pass(hours: 1)
    #expect(homes.names.isEmpty)
}
