// `martlet set accept-loss` (decision 0020).

import ArgumentParser
import Base
import MartletAdmin
import MartletKit

struct SetCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "set", abstract: "Recover a replica set that has no intact replica.",
        subcommands: [SetAcceptLoss.self])
}

struct SetAcceptLoss: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "accept-loss",
        abstract: "Accept data loss and bring a set with only damaged replicas online.",
        discussion: """
            A damaged replica never becomes primary automatically and is never copied as it is, \
            because a member that is down may still hold the data. If no such member will return, \
            this command resumes the set from the remaining replicas. Blocks that are damaged on \
            all of them are lost: reading one fails until it is rewritten. All other data stays \
            readable and is replicated again. Without --yes, the command only prints its plan. The \
            change cannot be undone.
            """)

    @Argument(help: "The ID of the replica set, as shown by `martlet fsck`.")
    var set: UInt64
    @Flag(help: "Apply the change.")
    var yes = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let admin = try cell.admin("set accept-loss")
        defer { admin.close() }
        let overview = try admin.overview(with: .named([SetID(rawValue: set)]))
        let plan = try LossPlan(set: set, overview)
        print(plan.text(overview))
        guard yes else {
            throw MartletError(
                .refusedAsUnsafe, "nothing was changed; add --yes to apply the change")
        }
        try admin.perform(plan.operation, "set accept-loss")
        print("set \(set) is resuming: martlet fsck shows when it is fully replicated")
    }
}
