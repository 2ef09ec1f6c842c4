// Raises the log format once every master supports a newer one (decision 0031).

import Base
import FileTree
import MasterState
import Supervisor
import Wire

enum FormatUpgrade {
    static func propose(_ masters: @autoclosure () -> Membership, _ context: inout MasterContext) {
        guard !context.proposals.isPending(.operate) else { return }
        // Enable client journals in a new cell. In an existing cell, an operator must enable them.
        if context.metadata.tree.delegations.isEnabled == nil, context.metadata.isUntouched {
            return context.submit(.operate(.useJournals(true)), for: .operate)
        }
        for format in stride(from: Feature.newestFormat, to: context.metadata.format, by: -1)
        where olderMaster(than: format, masters(), context) == nil {
            return context.submit(.raise(format: format), for: .operate)
        }
    }

    /// Refuses an operation until the log has the format and the policy that it needs.
    static func refusal(of operation: Operation, _ masters: Membership, _ context: MasterContext)
        -> Outcome?
    {
        if operation.format > context.metadata.format {
            let master = olderMaster(than: operation.format, masters, context) ?? context.id
            return .refused(Refusal(.olderMaster, UInt64(master.rawValue)))
        }
        // The client can retry, because the leader logs the initial policy right after an upgrade.
        let needsPolicy = operation.format >= Feature.policy.format
        return needsPolicy && !context.metadata.policy.isSeeded ? .retry : nil
    }

    /// Finds a master that does not support the format, or is not connected.
    private static func olderMaster(
        than format: UInt16, _ masters: Membership, _ context: MasterContext
    )
        -> MasterID?
    {
        masters.members.map(\.id).first {
            let version = context.versions[.master($0)] ?? ($0 == context.id ? .max : 0)
            return version < Feature.version(ofFormat: format)
        }
    }
}
