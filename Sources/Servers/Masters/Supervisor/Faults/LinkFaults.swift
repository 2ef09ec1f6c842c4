// Works around partial partitions (C22, decision 0055). A *hub* is a member of a set that has a
// working link to all other members.
//
//   condition of the set                                the leader
//   its primary lacks a link; another member is a hub   makes that member the primary
//   it has no hub, and a write or a task waits          keeps the best connected members
//   a client cannot reach its primary                   makes a hub elsewhere the primary
//   a client cannot reach its only member               moves that replica to another server
//
// Invariant: a client's report alone never reduces the number of replicas.

import Base
import MasterState
import Placement
import Wire

extension SetState {
    /// The members that may become the primary and have a link to all `disks`. Members that
    /// clients cannot reach come last.
    func hubs(reaching disks: [DiskID], _ cluster: LiveCluster, _ context: MasterContext)
        -> [DiskID]
    {
        let found = configuration.members.filter { member in
            cluster.views.cell.connects(member, to: disks)
                && cluster.servers.isUsable(member, context)
                && report(from: member, context)?.hasRot == false
        }
        return found.filter { !avoids($0, context) } + found.filter { avoids($0, context) }
    }
}

enum LinkFaults {
    /// Sends the probes that are due, and queues the sets that may use a newly broken link.
    static func probe(_ cluster: inout LiveCluster, _ context: inout MasterContext) {
        guard cluster.links.isDue(context.now) else { return }
        let (known, goal) = (Set(cluster.links.broken), cluster.goals(context).lowerBound)
        let servers = cluster.servers.table.states.filter {
            $0.isUp && !$0.isRefused && context.metadata.cluster.server($0.id) != nil
                && context.isConnected(.server($0.id))
        }.map(\.id)
        for server in servers where awaitsProbe(server, goal, cluster.links, context) {
            guard let peer = servers.first(where: { $0.unit != server.unit }) else { break }
            cluster.links.suspect(peer, server)
        }
        for path in cluster.links.advance(servers: servers, now: context.now) {
            guard let address = context.metadata.cluster.server(path.to)?.address else { continue }
            let probe = LinkProbe(
                leader: context.id, from: path.from, to: path.to, address: address)
            context.send(.server(path.from), probe.frame())
        }
        cluster.views.update(links: cluster.links.map)
        let new = cluster.links.broken.filter { !known.contains($0) }
        guard !new.isEmpty else { return }
        var faults: [UInt64: Int] = [:]
        for path in cluster.links.broken {
            for end in [path.from, path.to] { faults[end.unit, default: 0] += 1 }
        }
        // An affected set has members at both ends of the link, so queue the sets of only one end.
        var ends: Set<UInt64> = []
        for path in new {
            let names = [path.from, path.to].map { cluster.servers.name(of: $0, context) }
            context.report(
                "\(names[0]) cannot reach \(names[1]); check the network between them",
                isAlarm: true)
            let (from, to) = (path.from.unit, path.to.unit)
            ends.insert(faults[from, default: 0] > faults[to, default: 0] ? from : to)
        }
        for disk in context.metadata.cluster.diskRecords where ends.contains(disk.server.unit) {
            cluster.queueSets(on: disk.id)
        }
    }

    /// Whether new sets should avoid the server until a probe has reached it. A set of goal 1 has
    /// no replication traffic, so a blocked port would go unnoticed until a client writes.
    static func awaitsProbe(
        _ server: ServerID, _ goal: Redundancy, _ links: LinkMonitor, _ context: MasterContext
    ) -> Bool {
        goal.toleratedLosses == 0 && context.isConnected(.server(server))
            && !links.wasReached(server)
    }

    /// The next configuration of a set whose primary has a broken link to a member; nil if the set
    /// should stay as it is. An idle set keeps all its members.
    static func bypass(for state: SetState, _ cluster: LiveCluster, _ context: MasterContext)
        -> (members: [DiskID], primary: DiskID)?
    {
        let (set, view) = (state.configuration, cluster.views.cell)
        guard !view.connects(set.primary, to: set.members) else { return nil }
        let present = set.members.filter { !cluster.servers.disks.isGone($0, now: context.now) }
        if state.staysWritable(with: present.count, context),
            let hub = state.hubs(reaching: present, cluster, context).first
        {
            return (present, hub)
        }
        // Wait for pending probes, so that the set does not shrink onto an isolated server.
        let isDecided = present.allSatisfy { member in
            view.disk(member).map { cluster.links.isDecided($0.server) } ?? false
        }
        // A client that cannot reach the primary counts as a waiting write.
        let hasWaitingWrite = state.isBlocked(context) || state.avoids(set.primary, context)
        guard isDecided, state.task != nil || hasWaitingWrite else { return nil }
        let options = state.hubs(reaching: [], cluster, context).map { hub in
            (members: present.filter { view.connects(hub, to: [$0]) }, primary: hub)
        }
        return options.filter {
            state.staysWritable(with: $0.members.count, context)
                || cluster.views.hasTarget(beside: set.members, from: $0.primary)
        }.max { $0.members.count < $1.members.count }
    }

    static func movePrimary(
        of id: SetID, awayFrom servers: Set<ServerID>, _ cluster: inout LiveCluster,
        _ context: inout MasterContext
    ) {
        guard let set = cluster.sets[id]?.configuration,
            let home = context.disk(set.primary)?.server,
            servers.contains(home)
        else { return }
        guard set.members.count > 1 else { return relocate(set, home, servers, &cluster, &context) }
        let now = context.now
        let homes = set.members.compactMap { context.disk($0)?.server }.filter(servers.contains)
        guard
            let state = cluster.sets.updateActivity(of: id, { $0.avoided.insert(homes, now: now) }),
            !state.isWaiting, !state.isFrozen, !state.isChanging
        else { return }
        let hubs = state.hubs(
            reaching: set.members + [state.fill].compactMap { $0 }, cluster, context)
        guard let hub = hubs.first(where: { !state.avoids($0, context) && !context.isGray($0) })
        else { return }
        var mayMove = false
        cluster.sets.updateActivity(of: id) { mayMove = $0.avoided.beginMove(now: now) }
        guard mayMove else { return }
        context.report(
            "set \(id): a client cannot reach \(cluster.servers.name(of: home, context)); "
                + "\(cluster.servers.name(of: hub, context)) becomes the primary")
        Reconfiguration.propose(set.members, preferring: hub, for: state, &cluster, &context)
    }

    /// Asks `Repairer` to move the replica of a set of goal 1, which has no backup to take over.
    private static func relocate(
        _ set: SetConfiguration, _ home: ServerID, _ unreachable: Set<ServerID>,
        _ cluster: inout LiveCluster, _ context: inout MasterContext
    ) {
        let excluded = cluster.disks.filter { unreachable.contains($0.server) }.map(\.id)
        guard context.metadata.settings.enforcedGoal.map(set.goal(or:))?.toleratedLosses == 0,
            cluster.views.hasTarget(beside: excluded, from: set.primary)
        else { return }
        var isNew = false
        cluster.sets.updateActivity(of: set.set) { [now = context.now] in
            $0.avoided.insert(unreachable.sorted().filter { $0 != home } + [home], now: now)
            isNew = $0.avoided.beginRelocation(from: set.primary)
        }
        guard isNew else { return }
        cluster.reviews.add(set.set, isUrgent: true)
        let name = cluster.servers.name(of: home, context)
        context.report(
            "set \(set.set): a client cannot reach \(name); moving the replica to another "
                + "server")
    }
}
