// The leader's answers about the totals of directories, the usage of owners and the histories of
// changes. `KeyCheck` has checked the role for the queries that need one.

import Base
import FileTree
import MasterState
import Supervisor
import Wire

struct Accountant: Sendable {
    private static let ownersPerPage = 4_096
    private static let crowdedOwners = 16
    /// The inodes that one step of an audit visits (M24).
    private static let auditStep = 32_768
    /// An audit has a copy of the tree, so one that its command has abandoned must end.
    private static let auditPatience = Interval.seconds(10)

    var gathering = Gathering()
    private var audit: (state: AccountAudit, stepped: Instant)?

    mutating func dropIdleAudit(now: Instant) {
        if let stepped = audit?.stepped, now - stepped >= Self.auditPatience { audit = nil }
    }

    /// Also returns the sessions that have a new recall.
    mutating func answer(
        _ request: AccountRequest, to queued: QueuedQuery, _ sessions: SessionRegistry,
        _ context: MasterContext
    ) throws(FileError) -> (AccountReply, asked: [SessionID]) {
        (try reply(to: request, of: queued, sessions, context), gathering.takeUnnotified())
    }

    private mutating func reply(
        to request: AccountRequest, of queued: QueuedQuery, _ sessions: SessionRegistry,
        _ context: MasterContext
    ) throws(FileError) -> AccountReply {
        guard context.isUpgraded else { throw .notSupported }
        let (tree, session) = (context.metadata.tree, queued.session)
        let key = context.metadata.keys.key(queued.address.key)
        let access = TreeAccess(
            tree, request.scope, key: key, session: session, rules: context.metadata.rules)
        let bytes = min(max(Int(request.bytes), 4 << 10), Limits.frameHead / 2)
        switch request.query {
        case .totals(let directory, let cookie):
            return .totals(try access.totals(of: directory, after: cookie, bytes: bytes))
        case .quotas(let directory):
            return .volumes(
                try access.quotas(around: directory).map {
                    VolumeOwners(
                        path: $0.path, used: $0.used, quota: $0.volume.settings.quota,
                        owners: $0.owners)
                })
        case .start(let path, let seconds):
            let time = context.date + .seconds(-Int64(seconds))
            return .start(try access.start(at: path, since: seconds == 0 ? .latest : time))
        case .changes(let path, let position):
            return .changes(try access.changes(at: path, after: position, bytes: bytes))
        case .rooms(let volume, let owners):
            guard tree.leases.lease(of: session, in: volume) != nil else { return .rooms([]) }
            let horizon = context.date.orphanHorizon
            return .rooms(owners.map { tree.room(of: $0, in: volume, orphansSince: horizon) })
        case .gather(let directory, let round):
            let writers = try Self.writers(below: directory, for: key, sessions, context)
            return gathering.progress(of: round, among: writers, now: context.now)
        case .committed(let round):
            gathering.confirm(round, by: session, now: context.now)
            return .gathering(round: round, awaited: 0, late: 0)
        case .owners(let volume, let first, let limit):
            try Self.require(volume, for: key, tree)
            let count = max(1, min(Int(limit), Self.ownersPerPage))
            let found = tree.volumes.owners(in: volume, from: first, limit: count + 1)
            return .owners(Array(found.prefix(count)), next: found.dropFirst(count).first?.owner)
        case .histories(let volumes):
            for volume in volumes { try Self.require(volume, for: key, tree) }
            return .histories(
                volumes.map {
                    HistoryStatus(
                        retention: tree.changes.retention(of: $0),
                        bytes: UInt64(tree.changes.size(of: $0)))
                })
        case .crowded: return Self.crowded(tree)
        case .audit:
            var state = audit.take()?.state ?? AccountAudit(tree)
            let faults = state.advance(limit: Self.auditStep)
            if faults == nil { audit = (state, context.now) }
            return .audit(faults: faults.map(UInt64.init))
        }
    }

    /// `VolumeID.none` stands for the cell.
    private static func require(_ volume: VolumeID, for key: ClientKey?, _ tree: FileTree)
        throws(FileError)
    {
        guard let key, !key.role.observesCell else { return }
        guard tree.isManaged(volume, by: key) else { throw .stale }
    }

    private static func crowded(_ tree: FileTree) -> AccountReply {
        let all = tree.volumes.owners(above: VolumeReport.warnedPercent)
        let listed = all.prefix(crowdedOwners).compactMap { id, usage -> VolumeOwners? in
            tree.volumes[id].map {
                VolumeOwners(
                    path: tree.path(of: id), used: tree.volumes.used(in: id),
                    quota: $0.settings.quota, owners: [usage])
            }
        }
        return .crowded(listed, count: UInt32(clamping: all.count))
    }

    /// The sessions that may have changes below a directory which the masters lack. A client of
    /// the previous release would not understand the recall.
    private static func writers(
        below directory: InodeID, for key: ClientKey?, _ sessions: SessionRegistry,
        _ context: MasterContext
    ) throws(FileError) -> [SessionID] {
        guard !directory.isHistorical else { return [] }
        let tree = context.metadata.tree
        var top = directory
        if let key, !key.role.observesCell {
            if top == .root { top = key.root }
            guard tree.reaches(top, with: key, by: .none) else { throw .stale }
        }
        let volume = tree.volume(of: top)
        let holders = volume == .none ? nil : Set(tree.leases(within: volume).map(\.session))
        return tree.locks.delegates.filter { session in
            guard holders?.contains(session) ?? true, sessions.isOutdated[session] != true,
                context.metadata.sessions.contains(session)
            else { return false }
            return context.metadata.keys.key(of: session).map { tree.overlap($0.root, top) } ?? true
        }
    }
}
