// Chunk servers that reach a follower but not the leader (C22, decision 0038). The follower tells
// the leader, which transfers the leadership to that follower.
//
// Invariant: a master yields once for each server until it hears from that server again. Faults
// that no leader can avoid therefore cause a bounded number of elections.

import Base
import Consensus
import MasterState
import Node
import Wire

/// What a master knows about chunk servers that cannot reach the leader.
struct CutOffServers: Sendable {
    /// A server must miss the same leader for this long. This exceeds the time for a reconnection.
    private static let patience = Interval.seconds(10)
    /// A server that tries all masters in turn returns to each one within this time.
    static let gap = Interval.seconds(5)
    private static let noticeInterval = Interval.seconds(1)

    private struct Visits: Sendable {
        var leader: MasterID
        var last: Instant
        var nextNotice: Instant
    }
    private var visits: [ServerID: Visits] = [:]
    /// When a follower last told this master about each server.
    fileprivate var noticed: [ServerID: Instant] = [:]
    /// The processes for which this master has given up the leadership.
    fileprivate var yielded: Set<UInt64> = []

    /// Records a report that reached this master. `leader` is nil unless another master leads.
    /// Returns true if the leader is to be told.
    fileprivate mutating func hear(_ server: ServerID, leader: MasterID?, now: Instant) -> Bool {
        noticed[server] = nil
        yielded.remove(server.unit)
        guard let leader else {
            visits[server] = nil
            return false
        }
        guard let known = visits[server], known.leader == leader, now - known.last < Self.gap else {
            visits[server] = Visits(leader: leader, last: now, nextNotice: now + Self.patience)
            return false
        }
        let isDue = now >= known.nextNotice
        visits[server]?.last = now
        if isDue { visits[server]?.nextNotice = now + Self.noticeInterval }
        return isDue
    }
}

extension MasterCore {
    /// Tells the leader about a server whose reports keep arriving at this follower.
    mutating func noteContact(of server: ServerID, at address: PeerAddress) {
        let now = time.now
        let hint = paxos?.leaderHint(now: now)
        let other = hint == configuration.id ? nil : hint
        guard cutOff.hear(server, leader: other, now: now), let leader = other,
            versions[.master(leader), default: 0] >= Hello.withDiagnostics
        else { return }
        let notice = LinkProbe(leader: leader, from: server, to: server, address: address)
        send(.master(leader), notice.frame())
    }

    mutating func receiveCutOffNotice(_ frame: Frame, from follower: MasterID) {
        guard let notice = try? LinkProbe(frame), notice.from == notice.to else {
            return report("invalid link probe from master \(follower)")
        }
        let (server, now) = (notice.from, time.now)
        // A busy leader also makes servers try other masters, but it still gets their reports.
        guard let heard = lead.map({ servers[server]?.reported ?? $0.since }),
            now - heard >= CutOffServers.gap, !metadata.cluster.hasRemoved(server)
        else { return }
        if cutOff.noticed.updateValue(now, forKey: server) == nil {
            report(
                "the chunk server at \(notice.address.network) reaches master \(follower), but "
                    + "not this master", isAlarm: true)
        }
        guard !cutOff.yielded.contains(server.unit), paxos?.isOpen == true else { return }
        carryOut(.order(newTag(), .transfer(follower)))
        // The transfer is refused while the follower lags. The next notice repeats it.
        guard paxos?.isOpen != true else { return }
        cutOff.yielded.insert(server.unit)
        report("transfers the leadership to master \(follower)")
    }

    /// One link for each process that cannot reach this leader; both ends are the server.
    var cutOffLinks: [BrokenLink] {
        var seen: Set<UInt64> = []
        return servers.states.filter { server in
            guard let last = cutOff.noticed[server.id] else { return false }
            return time.now - last < CutOffServers.gap && seen.insert(server.id.unit).inserted
        }.map { BrokenLink(from: $0.id, to: $0.id) }
    }
}
