// Records when disks were evicted from their sets. Every master derives these times from the log,
// so a new leader knows the downtime of a server that has never reported to it.

import Base
import MasterState

struct Departures: Sendable {
    /// The most disks that the table remembers.
    private static let bound = 4_096
    /// Evictions of a disk that are less than this far apart belong to the same outage.
    private static let pause = Interval.seconds(5)
    private var times: [DiskID: (first: Timestamp, last: Timestamp)] = [:]
    /// The highest member count that any set with the cell's goal had before it lost a member.
    private(set) var widestMembership = 0

    /// Records the evictions in a command. Call this before the command is applied.
    mutating func note(_ command: Command, _ state: MasterState) {
        guard case .changeEpoch(let next, _) = command.action,
            let old = state.cluster.set(next.set)?.configuration, old.epoch < next.epoch
        else { return }
        for disk in next.members { times[disk] = nil }
        guard next.members.count < old.members.count else { return }
        if old.goal == 0 { widestMembership = max(widestMembership, old.members.count) }
        if times.count > Self.bound { times = [:] }
        for disk in old.members where !next.members.contains(disk) {
            let known = times[disk] ?? (command.time, command.time)
            let isSameDeparture = command.time - known.last < Self.pause
            times[disk] = (known.first, isSameDeparture ? command.time : known.last)
        }
    }
    /// When the disk left its first set.
    func time(of disk: DiskID) -> Timestamp? { times[disk]?.first }
    /// Whether the disk was evicted from a set within `pause` of this time.
    func wasLeaving(_ disk: DiskID, at time: Timestamp) -> Bool {
        guard let (first, last) = times[disk] else { return false }
        return first - time < Self.pause && time - last < Self.pause
    }
}
