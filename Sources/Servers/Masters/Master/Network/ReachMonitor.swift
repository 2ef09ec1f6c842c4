// Finds chunk servers that reach a follower but not the leader (C25, decision 0055). The follower
// notifies the leader, whose `ReachSurvey` decides whether another master should lead.

import Base
import FileTree
import MasterState
import Supervisor
import Wire

struct ReachMonitor: Sendable {
    /// The longest interval between two reports to one master from a server that tries all masters.
    static let gap = Interval.seconds(5)
    /// How long a server must fail to reach the leader before a follower reports it.
    private static let delay = Interval.seconds(2)
    private static let noticeInterval = Interval.seconds(1)

    /// On a follower: the servers whose reports arrive here instead of at the leader.
    private var visits: [ServerID: (leader: MasterID, last: Instant, nextNotice: Instant)] = [:]
    @Indirect private var survey = ReachSurvey()

    /// Records a report that reached this master. `leader` is nil unless another master leads.
    mutating func noteReport(
        of server: ServerID, at address: PeerAddress, leader: MasterID?,
        _ context: inout MasterContext
    ) {
        let (now, known) = (context.now, visits.removeValue(forKey: server))
        // The leader refuses a copy of a server, and must not yield for it (S8).
        guard let leader, !context.metadata.cluster.isElsewhere(server, than: address) else {
            return
        }
        guard let known, known.leader == leader, now - known.last < Self.gap else {
            visits[server] = (leader, now, now + Self.delay)
            return
        }
        let isDue = now >= known.nextNotice
        visits[server] = (leader, now, isDue ? now + Self.noticeInterval : known.nextNotice)
        guard isDue, context.isConnected(.master(leader)) else { return }
        context.send(.master(leader), PathProbe(.missed, server: server).frame())
    }

    /// The chunk server processes that cannot reach this leader. Each is reported as a broken link
    /// from the server to itself.
    func cutOffLinks(among servers: [ServerID], _ context: MasterContext) -> [BrokenLink] {
        var seen: Set<UInt64> = []
        return servers.filter {
            survey.isCutOff($0, from: context.id) && seen.insert($0.unit).inserted
        }.map { BrokenLink(from: $0, to: $0) }
    }

    // MARK: The survey

    mutating func resetSurvey() { survey = ReachSurvey() }
    func isSurveyDue(_ now: Instant) -> Bool { survey.isDue(now) }

    mutating func receiveProbe(
        _ frame: Frame, from peer: Peer, leader: MasterID?, _ context: inout MasterContext
    ) throws(DecodeError) {
        let probe = try PathProbe(frame)
        let (server, now) = (probe.server, context.now)
        switch (probe.step, peer) {
        case (.missed, .master(let follower)):
            guard !context.metadata.cluster.hasRemoved(server) else { return }
            survey.noteMiss(of: server, at: follower, now: now)
        case (.request, .master):
            if context.isConnected(.server(server)) { context.send(.server(server), frame) }
        case (.test, _):
            context.send(peer, PathProbe(.echo, server: server).frame(request: frame.request))
        case (.passed, .server(server)):
            survey.notePass(of: server, at: context.id, now: now)
            if let leader { context.send(.master(leader), frame) }
        case (.passed, .master(let follower)): survey.notePass(of: server, at: follower, now: now)
        default: context.report("ignoring an unexpected path probe from \(peer)")
        }
    }

    /// Requests the next path tests. Returns the candidates for a leadership transfer, best first.
    mutating func advanceSurvey(of servers: [ServerID], _ context: inout MasterContext)
        -> [(follower: MasterID, reason: String)]
    {
        let (own, tested) = (context.id, servers.filter { context.isConnected(.server($0)) })
        for request in survey.advance(servers: tested, leader: own, now: context.now) {
            let probe = PathProbe(.request, server: request.server)
            context.send(
                request.follower.map(Peer.master) ?? .server(request.server), probe.frame())
        }
        return survey.successors(of: own, now: context.now).map { follower in
            let reason =
                "\(survey.reach(of: follower)) of the tested chunk servers can use master "
                + "\(follower), but only \(survey.reach(of: own)) can use this master; check "
                + "this host's network"
            return (follower, reason)
        }
    }
}
