// `martlet master list|add|remove|replace|transfer` (M17).
//
// Invariant: a new master is recorded only after the leader has accepted it. If the leader refuses,
// the process that was started for it is stopped.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit
import Wire

struct MasterList: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "List masters with their role, vote and log position.")

    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        try cell.show("master list", asJSON: json) {
            MasterReport(try $0.status("master list"), try $0.encryption())
        }
    }
}

/// The help that `add` and `replace` share.
private let newcomer: ArgumentHelp = """
    ID=HOST:PORT of a running master that was started with --join on an empty directory. In a cell \
    created by `martlet up`, omit it to start a new master on this host.
    """

struct MasterAdd: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "add", abstract: "Add a master. It becomes a voter when it has caught up.",
        discussion: "The change continues if this command is interrupted.")

    @Argument(help: newcomer)
    var new: String?
    @OptionGroup var wait: WaitOptions
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let change = try MasterChange(cell, "master add")
        defer { change.end() }
        let id = try change.add(new, replacing: nil, wait)
        print(
            wait.detach
                ? "master \(id) is joining: martlet master list shows the progress"
                : "master \(id) is now a voter")
    }
}

struct MasterReplace: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "replace",
        abstract: "Replace a running or lost master with a new one in one step.",
        discussion: """
            The change continues if this command is interrupted. In a cell created by `martlet \
            up`, run `martlet master remove` to stop the old process if this command did not wait \
            for the change.
            """)

    @Argument(help: "The ID of the master to replace.")
    var old: UInt16
    @Argument(help: newcomer)
    var new: String?
    @OptionGroup var wait: WaitOptions
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let change = try MasterChange(cell, "master replace")
        defer { change.end() }
        let gone = MasterID(rawValue: old)
        try change.masters.check(gone)
        let id = try change.add(new, replacing: gone, wait)
        guard !wait.detach else {
            return print(
                "master \(id) is replacing master \(gone): martlet master list shows the progress")
        }
        try change.forget(gone)
        print("master \(id) has replaced master \(gone)")
    }
}

struct MasterRemove: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "remove", abstract: "Remove a master, or cancel the addition of a new one.",
        discussion: "The master's directory can be deleted afterwards. Its ID cannot be reused.")

    @Argument(help: "The master's ID.")
    var id: UInt16
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let change = try MasterChange(cell, "master remove")
        defer { change.end() }
        let gone = MasterID(rawValue: id)
        if !change.isLeftOver(gone) { try change.masters.remove(gone) }
        try change.forget(gone)
        print("master \(gone) was removed")
    }
}

struct MasterTransfer: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "transfer", abstract: "Transfer the leadership to another master.")

    @Argument(help: "The ID of the new leader (default: the most up-to-date master).")
    var id: UInt16?
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let change = try MasterChange(cell, "master transfer")
        defer { change.end() }
        let leader = try change.masters.transfer(id.map { MasterID(rawValue: $0) })
        print("master \(leader) is now the leader")
    }
}
