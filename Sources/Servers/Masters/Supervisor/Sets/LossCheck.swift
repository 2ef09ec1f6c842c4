// Checks and completes an operator's acceptance of a loss with the leader's current knowledge.

package import Base
import MasterState
import Wire

package enum LossCheck {
    /// Adds an inquiry if a set resumes from replicas that may lack synced writes (L1).
    package static func completing(
        _ operation: Operation, _ cluster: LiveCluster, _ context: MasterContext
    ) -> Operation {
        var (parts, isForced) = ([operation], false)
        if case .together(let all, let flag) = operation { (parts, isForced) = (all, flag) }
        let added = parts.compactMap { part -> Operation? in
            guard case .acceptLoss(let set, _, let members, let primary) = part,
                let state = cluster.sets.state(of: set, context), !state.record.isColumn
            else { return nil }
            let reports = members.map { state.report(from: $0, context) }
            // A record whose header is lost too can have written any block, at any time.
            let hasGaps = reports.allSatisfy { $0.map { $0.hasRot && $0.lacksRecords } ?? true }
            let isFormer = !state.configuration.members.contains(primary)
            guard hasGaps || isFormer || state.mayBeOutdated(primary, context) else { return nil }
            let last = hasGaps ? nil : state.report(from: primary, context)?.prepared
            return context.isUpgraded
                ? .doubtSet(set, intactThrough: last ?? .none) : .auditSet(set)
        }
        return added.isEmpty ? operation : .together(parts + added, isForced: isForced)
    }

    /// A set is given up only while no member has a usable replica (C29).
    package static func refusal(
        of operation: Operation, _ cluster: LiveCluster, _ context: MasterContext
    ) -> Outcome? {
        let all = if case .together(let parts, _) = operation { parts } else { [operation] }
        let sets = all.compactMap {
            if case .abandonSet(let set, _, _, _) = $0 { set } else { nil }
        }
        guard !sets.isEmpty else { return nil }
        // A server that has yet to report may have a replica.
        guard cluster.servers.disks.unheard.isEmpty, !cluster.servers.table.awaitsInventory else {
            return .retry
        }
        for set in sets {
            guard let state = cluster.sets.state(of: set, context) else { continue }
            let isAvailable = state.configuration.members.contains {
                cluster.servers.isUsable($0, context)
                    && (state.report(from: $0, context) != nil
                        || state.held == nil && state.isInSameRun($0, context))
            }
            if isAvailable || state.isFrozen && state.held != .noSoundCopy {
                return .refused(Refusal(.changedSet, set.rawValue))
            }
        }
        return nil
    }
}
