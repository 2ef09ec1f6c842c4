// Decides when disks and servers may leave the cell (C2, C14, decision 0016).
//
//   condition                                                    the leader
//   a server has run without its disk for the repair delay,      removes the disk
//   and the disk is a member of no set
//   a server was replaced, and none of its replicas is needed    removes the server
//   `Limits.wornRecords` records of a disk were damaged          drains its server
//
// Invariants:
//  1. A server whose replicas are unknown counts as needed. An operator can override this check;
//     the state machine refuses only the removal of a member.
//  2. A removed disk that returns is a new disk. Its replicas are strays and are never served.
//  3. If an operator cancels an automatic drain, only further damage or a new leader restarts it.

package import Base
import MasterState
import Wire

package enum Retirement {
    static func run(_ cluster: inout LiveCluster, _ context: inout MasterContext) {
        removeLostDisk(&cluster.servers, &context)
        removeReplacedServer(cluster, &context)
        drainWornDisks(&cluster.servers, &context)
    }

    /// Refuses an operation that would remove a server whose replicas may be needed.
    package static func refusal(
        of operation: Operation, _ cluster: LiveCluster, _ context: MasterContext
    ) -> Outcome? {
        let removed: [ServerID] =
            switch operation {
            case .removeServer(let server): [server]
            case .together(let all, isForced: false):
                all.compactMap { if case .removeServer(let server) = $0 { server } else { nil } }
            default: []
            }
        // If a running server is still in a set, the state machine refuses and asks for a drain.
        if removed.contains(where: { cluster.servers.isUp($0) && hasMember($0, context) }) {
            return nil
        }
        return neededSet(of: removed, isExact: true, cluster, context).map {
            .refused(Refusal(.mayBeNeeded, $0.rawValue))
        }
    }

    /// Finds a nonempty set that may have a replica on these servers and would be under-replicated
    /// without them. With `isExact`, it does not trust the index of unhealthy sets, which can lag.
    static func neededSet(
        of removed: [ServerID], isExact: Bool, _ cluster: LiveCluster, _ context: MasterContext
    ) -> SetID? {
        let (map, sets) = (context.metadata.cluster, cluster.sets)
        let lost = removed.flatMap { map.disks(of: $0) }.map(\.id)
        guard !lost.isEmpty else { return nil }
        func isNeeded(_ set: SetID) -> Bool {
            guard map.set(set)?.chunks ?? 0 > 0, let state = sets.state(of: set, context) else {
                return false
            }
            let intact = state.configuration.members.count { member in
                !lost.contains(member) && cluster.servers.isUsable(member, context)
                    && state.report(from: member, context)?.hasRot == false
            }
            return context.goal(of: state.configuration).isShort(intact)
        }
        var found = lost.compactMap { map.setIDs(on: $0).first(where: isNeeded) }
        // A set without a member on these disks can lack replicas only if it is unhealthy.
        if removed.allSatisfy({ cluster.servers.inventory(of: $0).isConfirmed }) {
            found += lost.compactMap { disk in
                sets.strays(on: disk).first {
                    (isExact || sets.unhealthy.contains($0)) && isNeeded($0)
                }
            }
        } else if let set = sets.unhealthy.first(where: isNeeded) {
            found.append(set)
        } else if !sets.isComplete(context)
            || isExact && (cluster.reviews.isCatchingUp || cluster.conditions.goal != context.goal)
        {
            found += map.setRecords(from: .none, limit: 1).map(\.key)
        }
        return found.min()
    }

    private static func hasMember(_ server: ServerID, _ context: MasterContext) -> Bool {
        context.metadata.cluster.disks(of: server).contains {
            context.metadata.cluster.holdsCopy($0.id)
        }
    }

    private static func removeLostDisk(
        _ servers: inout ServerMonitor, _ context: inout MasterContext
    ) {
        guard !context.proposals.isPending(.operate) else { return }
        for disk in context.metadata.cluster.diskRecords {
            guard let since = context.faults.downSince(disk.id),
                context.now - since >= context.initialRepairDelay, servers.isLost(disk),
                !context.metadata.cluster.holdsCopy(disk.id)
            else { continue }
            let name = servers.name(of: disk.id, context)
            context.report(
                "removing \(name) from the cell: the disk is missing and belongs to no "
                    + "replica set")
            servers.forget(disk)
            return context.submit(.operate(.removeDisk(disk.id)), for: .operate)
        }
    }

    private static func removeReplacedServer(_ cluster: LiveCluster, _ context: inout MasterContext)
    {
        guard !context.proposals.isPending(.operate), context.metadata.restore.heldCount == 0 else {
            return
        }
        for server in cluster.servers.table.states where !server.isUp {
            guard cluster.servers.isReplaced(server.id, context),
                cluster.servers.silence(of: server.id, context).length
                    >= context.initialRepairDelay,
                !hasMember(server.id, context),
                neededSet(of: [server.id], isExact: true, cluster, context) == nil
            else { continue }
            let name = cluster.servers.name(of: server.id, context)
            context.report(
                "removing \(name) from the cell: another server has replaced it, and its "
                    + "replicas are no longer needed")
            return context.submit(.operate(.removeServer(server.id)), for: .operate)
        }
    }

    private static func drainWornDisks(
        _ servers: inout ServerMonitor, _ context: inout MasterContext
    ) {
        let worn = servers.table.states.filter { server in
            server.isUp
                && (server.toleratedDamage > 0
                    || server.disks.contains { $0.scrub.everDamaged > 0 })
        }
        let draining = context.metadata.cluster.draining
        for server in worn {
            let damaged = server.present.map(\.scrub.everDamaged).max() ?? 0
            if draining.contains(server.id) {
                servers.tolerate(damage: damaged, on: server.id)
            } else if damaged >= server.toleratedDamage + Limits.wornRecords,
                !context.proposals.isPending(.operate), draining.count * 3 < servers.up.count,
                context.metadata.cluster.mayDrain(server.id)
            {
                let name = servers.name(of: server.id, context)
                context.report(
                    "draining \(name), because \(damaged) of its records were damaged; "
                        + "replace the disk after the drain", isAlarm: true
                )
                context.submit(.operate(.drain(server.id, isDraining: true)), for: .operate)
            }
        }
    }
}
