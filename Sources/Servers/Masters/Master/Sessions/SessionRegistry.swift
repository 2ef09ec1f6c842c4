// Holds the leader's unreplicated state of client sessions, and proposes their expiry.

import Base
import FileTree
import MasterState
import Supervisor
import Wire

struct SessionRegistry: Sendable {
    private static let tickInterval = Interval.seconds(1)

    /// Each session's host and protocol version, if it was opened or renewed under this leader.
    private(set) var hosts: [SessionID: String] = [:]
    /// Whether a session runs the previous release. Each session of this leadership has an entry.
    private(set) var isOutdated: [SessionID: Bool] = [:]
    private(set) var reports = ClientReports()
    /// The bytes on each disk that clients cannot reserve for buffered writes (K18).
    private let headroom: UInt64
    private var lastTick: Instant
    /// When the log last had room for a tick, and the end of the grace period after a stall.
    private var flow: (last: Instant, graceEnd: Instant)
    /// The fence version at the last call of `takeExpired`.
    private var seenFences: UInt64
    private var nextFullCheck: Instant

    init(headroom: UInt64, _ context: MasterContext) {
        (self.headroom, seenFences) = (headroom, context.metadata.sessions.fenceVersion)
        (lastTick, nextFullCheck) = (context.now, context.now)
        flow = (context.now, context.now)
    }

    /// Records a session's host and release. Logs an event for a join token.
    mutating func register(
        _ session: SessionID, at address: ReplyAddress, _ local: LocalMaster,
        _ context: inout MasterContext
    ) {
        guard context.metadata.sessions.contains(session) else { return }
        isOutdated[session] = context.isOutdated(address.peer)
        guard case .client(let connection) = address.peer, let host = local.host(of: connection),
            context.metadata.keys.keyID(of: session) == address.key,
            hosts.updateValue(host, forKey: session) == nil,
            let key = context.metadata.keys.key(of: session), key.isToken
        else { return }
        context.record(.joinedFrom, name: "\(key.name) \(host)")
    }

    /// Takes a client's periodic report, and reserves space for its buffered writes.
    mutating func receive(
        _ report: ClientReport, of session: SessionID, hasRoom: Bool,
        _ supervisor: inout Supervisor,
        _ context: inout MasterContext
    ) -> SpaceReservation {
        var (report, space) = (report, SpaceReservation())
        // Do not report the session as dead, because this master may no longer be the leader.
        guard context.metadata.sessions.contains(session) else { return space }
        report.unreachable.removeAll { !supervisor.cluster.servers.isUp($0) }
        // The finding of `health` ends with the mount, but the event stays.
        if report.lostFiles > 0, reports[session]?.lostFiles ?? 0 == 0,
            context.isUpgraded
        {
            let label = context.metadata.sessions.label(of: session)
            context.record(.clientLostWrites, subject: session.rawValue, name: label)
        }
        reports.record(report, of: session)
        let (unreachable, now) = (Set(report.unreachable), context.now)
        for set in report.blockedSets {
            supervisor.movePrimary(of: set, awayFrom: unreachable, &context)
        }
        if hasRoom, supervisor.cluster.servers.knowsSpace(now: now) {
            space = reports.reserve(
                to: session, on: supervisor.cluster.disks, headroom: headroom, now: now)
        }
        if report.wantsSets || report.wantedBytes > 0 && supervisor.cluster.steersWriters(context) {
            space.sets = supervisor.reserveSets(avoiding: unreachable, &context)
        }
        return space
    }

    /// The report of a silent client is outdated, and reserves no space.
    mutating func forgetReport(of session: SessionID) { reports.remove(session) }

    mutating func end(_ session: SessionID) {
        reports.remove(session)
        (hosts[session], isOutdated[session]) = (nil, nil)
    }

    /// Advances the log time while any deadline depends on it.
    mutating func proposeTick(_ context: inout MasterContext) {
        guard context.now - lastTick >= Self.tickInterval else { return }
        lastTick = context.now
        if context.metadata.counts.sessions > 0
            || context.metadata.tree.chunks.pendingCounts.drops > 0
            || context.metadata.awaitsEnds
        {
            context.submit(.tick, for: .tick)
        }
    }

    /// Whether a tick may enter the log now. Clients cannot renew while the log or this process
    /// stalls. After a stall, they therefore get time to renew before a session expires (M14).
    mutating func admitTick(_ context: MasterContext) -> Bool {
        if context.now - exchange(&flow.last, with: context.now) >= Limits.sessionRenewal {
            flow.graceEnd = context.now + Limits.sessionRenewal * 2
        }
        guard context.now < flow.graceEnd else { return true }
        // Earlier commands can move the log's time slightly ahead of the leader's clock.
        return context.metadata.sessions.expired(at: context.logTime + Limits.writerAhead).isEmpty
    }

    /// Returns the sessions that have expired since the last call. Occasionally checks all
    /// `tracked` sessions too, because a late request can recreate state for an ended session.
    mutating func takeExpired(_ context: MasterContext, tracked: () -> [SessionID]) -> [SessionID] {
        let table = context.metadata.sessions
        let count = table.fenceVersion - exchange(&seenFences, with: table.fenceVersion)
        var candidates = Array(table.fences.suffix(Int(clamping: count)))
        if context.now >= nextFullCheck || count > table.fences.count {
            candidates = tracked() + reports.sessions + isOutdated.keys.sorted()
            nextFullCheck =
                context.now + .milliseconds(10) * Int64(context.metadata.counts.sessions)
        }
        return candidates.filter { !table.contains($0) }
    }
}
