// `martlet set accept-loss`: the operator's word that what is damaged on all that is left of a set
// is lost (decision 0020).

import ArgumentParser
import MartletAdmin
import MartletKit

struct SetCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "set", abstract: "Decide what becomes of a replica set that can't go on.",
        subcommands: [SetAcceptLoss.self])
}

struct SetAcceptLoss: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "accept-loss",
        abstract: "Go on with a set whose last copies are damaged, without what is lost.",
        discussion: """
            A damaged copy never takes over by itself, and is never copied as it is: a member that \
            is down may have the bytes. Where none will come back, this goes on with the copies \
            that are left. Blocks that are damaged on all of them are given up: reading one is an \
            error until it is written anew; everything else of the set is there, and is copied \
            again. Prints what it would do; with --yes it does it. It can't be taken back.
            """)

    @Argument(help: "The set, by its id (martlet fsck).")
    var set: UInt64
    @Flag(help: "Do it.")
    var yes = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let admin = try cell.admin("set accept-loss")
        defer { admin.close() }
        let picture = try admin.picture()
        let plan = try LossPlan(set: set, picture)
        print(plan.text(picture))
        guard yes else {
            throw MartletError(.refusedAsUnsafe, "nothing was changed; add --yes to do it")
        }
        try admin.perform(plan.operation, "set accept-loss")
        print("set \(set) goes on: martlet fsck shows when it has all its copies again")
    }
}
