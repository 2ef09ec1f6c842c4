// `martlet set accept-loss` (decision 0020).

import ArgumentParser
import Base
import MartletAdmin
import MartletKit
import Wire

struct SetCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "set", abstract: "Recover a replica set that has no intact replica.",
        subcommands: [SetAcceptLoss.self])
}

struct SetAcceptLoss: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "accept-loss",
        abstract: "Accept data loss and bring sets without an intact replica online.",
        discussion: """
            A damaged replica never becomes primary automatically and is never copied as it is, \
            because a member that is down may still hold the data. If no such member will return, \
            this command resumes the set from the remaining replicas. Blocks that are damaged on \
            all of them are lost: reading one fails until it is rewritten. All other data stays \
            readable and is replicated again. If no replica is left, all of the set's data is \
            lost, and `martlet fsck` then lists the files. Without --yes, the command only prints \
            its plan. The change cannot be undone.
            """)

    @Argument(help: "The ID of the replica set, as shown by `martlet fsck`.")
    var set: UInt64?
    @Flag(help: "Select every set that has no intact replica on a running server.")
    var all = false
    @Flag(help: "Apply the change.")
    var yes = false
    @OptionGroup var cell: CellOptions

    func validate() throws {
        guard all == (set == nil) else { throw ValidationError("give either a set or --all") }
    }

    mutating func run() throws {
        let admin = try cell.admin("set accept-loss", needs: .cell)
        defer { admin.close() }
        let overview = try admin.overview(
            with: set.map { .named([SetID(rawValue: $0)]) } ?? [.irregular])

        let plans = try set.map { [try LossPlan(set: $0, overview)] } ?? LossPlan.all(in: overview)
        let refusals = abridged(LossPlan.refusals(in: overview).map(\.message), separator: "\n")
        guard !plans.isEmpty else {
            guard refusals.isEmpty else { throw MartletError(.refusedAsUnsafe, refusals) }
            return print("there is no loss to accept (martlet health)")
        }
        if all, !refusals.isEmpty { Warnings.report(refusals) }
        for plan in plans { print((all ? "set \(plan.id): " : "") + plan.text(overview)) }
        guard yes else {
            throw MartletError(
                .refusedAsUnsafe, "nothing was changed; add --yes to apply the change")
        }
        for plan in plans {
            try admin.perform(plan.operation, "set accept-loss")
            print("set \(plan.id) is resuming: martlet fsck shows when it is fully replicated")
        }
        print("next: martlet fsck lists the files that lost data")
    }
}
