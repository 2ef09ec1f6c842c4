// The leader's answers to `martlet status`, `health` and the metrics endpoint.

import Base
import Consensus
import FileTree
import MasterState
import Node
package import Supervisor
package import Wire

/// A read-only view of the leader for one monitoring query. Do not retain the view, because the
/// leader's next change would then copy the shared tables.
package struct CellReport {
    /// `martlet health` warns this long before a client key expires.
    private static let expiryWarning = Interval.seconds(7 * 86_400)

    private let leader: Leader
    private let local: LocalMaster
    private let context: MasterContext
    private var metadata: MasterState { context.metadata }
    private var servers: ServerMonitor { leader.supervisor.cluster.servers }
    private var volumes: VolumeReport { VolumeReport(leader.volumes.jobs, servers, context) }
    private var tenants: KeyUseReport {
        KeyUseReport(usage: local.clients.usage, metadata: metadata)
    }
    package var cluster: ClusterReport { ClusterReport(leader.supervisor, context) }

    init(_ leader: Leader, _ local: LocalMaster, _ context: MasterContext) {
        (self.leader, self.local, self.context) = (leader, local, context)
    }

    @inline(never) func answer(_ query: AdminQuery, to address: ReplyAddress) throws(FileError)
        -> MetadataReply
    {
        let reply = try answer(query, of: address.key, to: address.peer)
        guard let key = metadata.keys.key(address.key), case .cell(let inner) = reply else {
            return reply
        }
        guard key.reachesFiles else { return .cell(inner.withoutFileNames) }
        guard case .keys(let all) = inner else { return reply }
        let visible = all.filter { key.role == .admin || metadata.mayObtain($0.id, with: key) }
        return .cell(.keys(visible.map(\.withoutSecret)))
    }

    private func answer(_ query: AdminQuery, of key: UInt64, to peer: Peer) throws(FileError)
        -> MetadataReply
    {
        switch query {
        case .map(let last): return .map(cluster.setMap(after: last))
        case .operations: return .operations(cluster.operations)
        case .clients(let last):
            var clients = metadata.clients(after: last)
            for (index, client) in clients.enumerated() {
                clients[index].backlog =
                    leader.sharing.recalls.backlog(of: client.session) ?? client.backlog
                guard !context.isOutdated(peer) else { continue }
                clients[index].writesBack = leader.sessions.reports[client.session]?.writesBack
            }
            return .clients(clients)
        case .events(let last):
            let known = (context.isOutdated(peer) ? Release.previous : .current).rules
            return .events(metadata.events.page(after: last).filter { known.has($0.kind.rule) })
        case .facts: return .facts(metadata.cellFacts)
        case .cell(.losses(let cursor)) where context.isOutdated(peer):
            return .cell(.losses(losses(after: cursor).withoutNewKinds))
        case .cell(.keySecrets(let id))
        where metadata.keys.key(key).map({ metadata.mayObtain(id, with: $0) }) != true:
            throw .notPermitted
        case .cell(let query): return .cell(try answer(query, of: key))
        // `MasterCore` answers these itself.
        case .order, .checkpoint, .part: throw .invalid
        }
    }

    private func answer(_ query: CellQuery, of key: UInt64) throws(FileError) -> CellReply {
        switch query {
        // A check-in changes the leader, which answers it itself.
        case .checkIn: throw .invalid
        case .notifications: .notifications(notifications)
        case .diskLabels(let ids):
            .diskLabels(ids.compactMap { metadata.cluster.labelled($0)?.label })
        case .keySecrets(let id):
            .keySecrets(local.resources.surroundings.keys.map { $0.issue(id, to: key) })
        case .keyActivity(let ids):
            .keyActivity(ids.compactMap { leader.keys.lastUse(of: $0, metadata) })
        case .encryption: .encryption(encryption)
        case .certificate(let request):
            .certificate(local.resources.surroundings.certify(request))
        case .diagnostics: .diagnostics(diagnostics)
        case .grayFaults: .grayFaults(grayFaults)
        case .hosts: .hosts(hosts)
        case .orphans(let chunks): .orphans(chunks.filter(metadata.isOrphaned))
        case .master: .master(local.view(now: context.now))
        case .clients(let last):
            .clients(metadata.clients(after: last).map { detail(of: $0.session, $0.label) })
        case .key(let id): .keys(metadata.keys.key(id).map { [$0] } ?? [])
        case .keys(let wanted):
            .keys(
                metadata.keys.page(
                    from: wanted.first, count: min(Int(wanted.count), ClientKey.bound),
                    isExpired: wanted.isExpired))
        case .keyUse(let last): .keyUse(tenants.keyUse(after: last, count: KeyUse.page))
        case .status(let last): statusPage(after: last)
        case .losses(let cursor): .losses(losses(after: cursor))
        case .space: .space(volumes.spaceFacts(local.resources))
        case .storage:
            .storage(
                StorageReplies(
                    jobs: leader.volumes.jobs, supervisor: leader.supervisor, context: context
                ).facts)
        case .groups(let sets): .groups(cluster.groups(of: sets))
        case .summary: .summary(cluster.summary)
        case .archive: .archive(ArchiveStatus(metadata, at: context.logTime))
        case .sets(let selection, let last): cluster.selectedSets(selection, after: last)
        case .faults(let last): cluster.faults(after: last)
        }
    }

    private func losses(after cursor: UInt64) -> LossPage {
        var page = leader.losses.page(after: cursor, leader.supervisor, context)
        page.unchecked += UInt64(leader.inquiries.unchecked(metadata))
        return page
    }

    // MARK: Status

    private func statusPage(after last: ServerID?) -> CellReply {
        let rest = metadata.cluster.serverRecords.drop { server in
            last.map { server.id <= $0 } ?? false
        }
        // Pass one extra server, so that `page` can tell whether another page follows.
        return .page(of: status(of: Array(rest.prefix(CellReply.statusPage + 1))), after: last)
    }

    private func status(of records: [ServerRecord]) -> CellStatus {
        let (counts, paxos) = (metadata.counts, local.log.paxos)
        return CellStatus(
            cell: local.configuration.cell, goal: UInt8(context.goal.members),
            configuration: local.roster.known.membership.number, round: paxos?.promised.round ?? 0,
            chosen: paxos?.chosen ?? .none, applied: paxos?.delivered ?? .none, masters: masters,
            servers: cluster.status(of: records), sets: cluster.setCounts, files: counts.files,
            directories: counts.directories, sessions: counts.sessions, fileBytes: counts.fileBytes)
    }

    private var masters: [MasterStatus] {
        guard let paxos = local.log.paxos else { return [] }
        let peers = paxos.peers(now: context.now)
        return local.masters.members.map { master in
            guard master.id != context.id else {
                return MasterStatus(
                    id: master.id, address: master.address, isLeader: true, isUp: true,
                    hasRot: paxos.hasRot, isVoter: master.isVoter, isStranger: false,
                    durable: paxos.durable,
                    chosen: paxos.chosen, checkpoint: local.checkpoints.newestSlot,
                    firstKept: paxos.start.next,
                    connections: local.resources.surroundings.connections)
            }
            let peer = peers.first { $0.id == master.id }
            return MasterStatus(
                id: master.id, address: master.address, isLeader: false, isUp: peer?.isUp ?? false,
                hasRot: peer?.hasRot ?? false, isVoter: master.isVoter,
                isStranger: peer?.isStranger ?? false,
                durable: peer?.durable ?? .none, chosen: peer?.chosen ?? .none,
                checkpoint: peer?.checkpoints.first?.slot ?? .none,
                firstKept: peer?.start.next ?? .none,
                connections: nil)
        }
    }

    // MARK: Faults

    package var repairDiagnostics: RepairDiagnostics {
        cluster.repairDiagnostics(cutOff: local.reach.cutOffLinks(among: servers.all, context))
    }

    package var grayFaults: GrayFaults {
        // Clients also turn to a follower while the log stalls, and return only some time later.
        let hasStalled = leader.requests.hasStalled(within: Limits.sessionTerm, now: context.now)
        let relayed = hasStalled ? [] : local.clients.relay.active(now: context.now)
        let clients = relayed.map { remote in
            // Match the key too, because a client could claim the session of another key.
            let isOwn =
                metadata.sessions.contains(remote.session)
                && metadata.keys.keyID(of: remote.session) == remote.envelope.key
            let session = isOwn ? remote.session : SessionID.none
            let client = ClientDetail(
                session: session, label: metadata.sessions.label(of: session),
                address: remote.envelope.host)
            return RelayedClient(client: client, follower: remote.follower)
        }
        let deaf = local.masters.members.map(\.id).filter {
            local.log.paths.isDeaf($0, now: context.now)
        }
        // A command can have several connections.
        var seen: Set<RelayedClient> = []
        return GrayFaults(
            masters: deaf, disks: cluster.impairedDisks,
            clients: clients.filter { seen.insert($0).inserted })
    }

    package var hosts: HostFacts {
        var releases = local.resources.surroundings.refused.filter {
            // The server may have been upgraded since.
            $0.role != .chunkServer || context.versions[.server(ServerID(rawValue: $0.node))] == nil
        }
        func add(_ role: PeerRole, _ node: UInt64, origin: String) {
            releases.append(
                OlderRelease(
                    role: role, node: node, version: Release.previous.version, origin: origin))
        }
        for peer in leader.awaitedServers(local, context) {
            let origin = context.isConnected(peer) ? "" : "not connected"
            if case .master(let id) = peer { add(.master, UInt64(id.rawValue), origin: origin) }
            if case .server(let id) = peer { add(.chunkServer, id.rawValue, origin: origin) }
        }
        for session in metadata.sessions.views where leader.sessions.isOutdated[session.id] == true
        {
            add(.client, session.id.rawValue, origin: session.label)
        }
        return HostFacts(
            releases: releases, faults: hostFaults, outdatedDisks: cluster.outdatedDisks,
            blockingClients: leader.blockers.sessions,
            hasLostEntries: leader.rollback.hasLostEntries,
            busyPercent: local.resources.surroundings.busyPercent)
    }

    private var notifications: NotifyFacts {
        let table = metadata.notifications
        let receivers = table.receivers.map { receiver in
            let known = table.record.deliveries.first { $0.receiver == receiver.number }
            return ReceiverStatus(
                label: receiver.label, tests: receiver.tests,
                delivery: known ?? DeliveryStatus(receiver: receiver.number))
        }
        return NotifyFacts(
            receivers: receivers, notifiers: leader.notifiers.running(now: context.now),
            isComplete: leader.notifiers.isComplete(now: context.now),
            taken: Precaution.allCases.filter(isTaken), declined: table.declined)
    }

    private func isTaken(_ precaution: Precaution) -> Bool {
        switch precaution {
        case .notify: !metadata.notifications.receivers.isEmpty
        // A mirror gets the snapshots of its source.
        case .snapshots:
            metadata.tree.volumes.all.contains {
                $0.mirror != nil || $0.schedule.mostSnapshots(lockedFor: 0) > 0
            }
        case .keyCopy:
            metadata.settings.copiedKey.map { key in
                encryption.reports.allSatisfy { $0.storageKey == key }
            } ?? false
        }
    }

    /// A removed server may have had another storage key.
    private var encryption: EncryptionFacts {
        let reports = local.resources.surroundings.encryption.values.filter { report in
            report.role == .master
                ? local.masters.members.contains { $0.id.rawValue == report.node }
                : metadata.cluster.server(ServerID(rawValue: report.node)) != nil
        }
        return EncryptionFacts(
            reports: reports.sorted { ($0.role.rawValue, $0.node) < ($1.role.rawValue, $1.node) },
            copiedKey: metadata.settings.copiedKey ?? 0)
    }

    /// The disks of a process share a clock and a list of unused disks, so one stands for all.
    private var hostFaults: [HostFault] {
        var processes: Set<UInt64> = []
        return local.resources.surroundings.hostFaults.values
            .sorted { ($0.role.rawValue, $0.node) < ($1.role.rawValue, $1.node) }
            .filter {
                $0.role == .master || processes.insert(ServerID(rawValue: $0.node).unit).inserted
                    || $0.report.lacksInodes
            }
    }

    private var diagnostics: CellDiagnostics {
        let clients = metadata.sessions.views.map { detail(of: $0.id, $0.label) }
        // Clients with lost files get half of the list, which leaves room for blocked clients.
        let lost = clients.filter { $0.lostFiles > 0 }.prefix(CellDiagnostics.clientLimit / 2)
        let blocked = clients.filter { !$0.unreachable.isEmpty && !lost.contains($0) }
        return CellDiagnostics(
            policy: context.effectivePolicy, repair: repairDiagnostics, rotation: keyRotation,
            expiringKeys: expiringKeys(usedBy: clients), clients: lost + blocked,
            volumes: volumes.faults)
    }

    private func detail(of session: SessionID, _ label: String) -> ClientDetail {
        let report = leader.sessions.reports[session] ?? ClientReport()
        return ClientDetail(
            session: session, label: label, key: metadata.keys.key(of: session)?.name ?? "",
            address: leader.sessions.hosts[session] ?? "", keyFingerprints: report.keyFingerprints,
            unreachable: report.unreachable, lostFiles: report.lostFiles,
            lostPaths: report.lostPaths)
    }

    /// The running servers that accept two cell keys.
    private var keyRotation: KeyRotation {
        var masters = local.resources.surroundings.keys.count > 1 ? [context.id] : []
        var servers: [ServerID] = []
        for peer in local.resources.surroundings.rotatingPeers {
            if case .master(let master) = peer { masters.append(master) }
            if case .server(let server) = peer { servers.append(server) }
        }
        return KeyRotation(masters: masters.sorted(), servers: servers.sorted())
    }

    /// The client keys that expire within `expiryWarning`, earliest first.
    private func expiringKeys(usedBy clients: [ClientDetail]) -> [ExpiringKey] {
        let sessions = Dictionary(clients.map { ($0.key, 1 as UInt32) }, uniquingKeysWith: +)
        let now = context.date
        let keys = metadata.keys.ended(at: now + Self.expiryWarning).filter { !$0.isToken }
        return keys.sorted { $0.until < $1.until }.map {
            ExpiringKey(
                name: $0.name, seconds: ($0.until - now).wholeSeconds,
                sessions: sessions[$0.name] ?? 0)
        }
    }

    // MARK: Metrics

    package func measures(_ scope: MeasureScope) -> [Measure] {
        let (counts, sets, operations) = (metadata.counts, cluster.setCounts, cluster.operations)
        let (locks, resting) = (metadata.tree.locks.counts, Set(metadata.resting.map(\.server)))
        var all = masters.map {
            Measure(.masterUp, $0.isUp ? 1 : 0, MeasureLabel("master", "\($0.id)"))
        }
        let states = [
            ("healthy", sets.healthy), ("waiting", sets.waiting),
            ("under_replicated", sets.underReplicated),
        ]
        for medium in Medium.allCases {
            let (capacity, free) = servers.space(on: medium, context)
            let label = MeasureLabel("medium", "\(medium)")
            all += [
                Measure(.mediumCapacity, capacity, label),
                Measure(.mediumUsed, capacity - free, label),
            ]
        }
        let archive = ArchiveStatus(metadata, at: context.logTime)
        all += states.map { Measure(.sets, $0.1, MeasureLabel("state", $0.0)) }
        all += [
            Measure(.files, counts.files), Measure(.directories, counts.directories),
            Measure(.fileBytes, counts.fileBytes), Measure(.sessions, counts.sessions),
            Measure(.rights, UInt64(locks.directories)), Measure(.locks, UInt64(locks.locks)),
            Measure(.repairBytes, operations.repairBytes), Measure(.copyRate, operations.copyRate),
            Measure(.codedBytes, metadata.tree.stripes.bytes),
            Measure(.rebuildBytes, leader.supervisor.groups.missingBytes),
            Measure(.drops, UInt64(metadata.tree.chunks.pendingCounts.drops)),
            Measure(.archiveLag, time: .seconds(Int64(archive.lagSeconds))),
        ]
        all += local.clients.usage.measures
        guard scope != .load else { return all }
        for server in metadata.cluster.serverRecords.map(\.id) {
            let disks = servers.knownDisks(of: server, context)
            let label = MeasureLabel("chunkserver", servers.name(of: server, context))
            all += [
                Measure(.serverUp, servers.isUp(server) ? 1 : 0, label),
                Measure(.resting, resting.contains(server) ? 1 : 0, label),
                Measure(.capacity, disks.map(\.capacity).reduce(0, +), label),
                Measure(.used, disks.map(\.used).reduce(0, +), label),
            ]
        }
        return all + volumes.measures(scope) + tenants.measures(scope)
    }
}
