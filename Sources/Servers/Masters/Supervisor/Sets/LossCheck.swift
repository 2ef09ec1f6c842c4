// Checks an operator's command to give up a set against the leader's current knowledge (C29).

package import Base
import MasterState
import Wire

package enum LossCheck {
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
