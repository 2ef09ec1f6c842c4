// Compares a master's wall clock with those of the other masters (M23).

import Base
import MasterState
import Node
import Supervisor

struct MasterClocks: Sendable {
    /// A date that lags by less catches up gradually (M14).
    private static let smallestLag = Interval.seconds(1)

    /// The wall clocks of the other connected masters, as of this host's instant zero.
    private var others: [MasterID: Timestamp] = [:]
    /// The latest of those times that a majority of the connected masters has reached, if this
    /// master's own clock is the fastest.
    private var majority: Timestamp?
    var own = NodeTime(now: .zero, wall: .zero)

    /// The wall time. A clock that is far ahead of most masters is replaced by theirs.
    var wall: Timestamp {
        guard let time = majority.map({ $0 + (own.now - .zero) }),
            own.wall - time > Limits.clockTolerance
        else { return own.wall }
        return time
    }

    /// Records the clock of another master; nil after its disconnection.
    mutating func note(_ wall: Timestamp?, of master: MasterID) {
        let range = Timestamp.zero...Timestamp.latest
        others[master] = wall.flatMap { range.contains($0) ? $0 + (Instant.zero - own.now) : nil }
        majority = others.isEmpty ? nil : others.values.sorted()[others.count / 2]
    }

    /// Proposes to step the cell's date to the leader's clock, if most voters agree with that.
    func correctDate(_ masters: Membership, _ context: inout MasterContext) {
        let error = context.date - own.wall
        guard error > Limits.clockTolerance || error * -1 > Self.smallestLag,
            (Timestamp.zero...Timestamp.latest).contains(own.wall),
            !context.proposals.isPending(.date)
        else { return }
        let agreeing = masters.voters.count { voter in
            let time =
                voter.id == context.id ? own.wall : others[voter.id].map { $0 + (own.now - .zero) }
            return time.map { max($0 - own.wall, own.wall - $0) <= Limits.clockTolerance } ?? false
        }
        if agreeing * 2 > masters.voters.count {
            context.submit(.correctDate(own.wall), for: .date)
        }
    }
}
