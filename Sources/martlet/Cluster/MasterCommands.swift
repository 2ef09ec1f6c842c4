// `martlet master list|add|remove|replace|transfer`: who the masters are (M17).
//
// Invariant: a new master counts only when the leader took the order; where that is refused, what
// was started for it here is gone again.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit
import Wire

struct MasterList: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "list", abstract: "Show masters, who leads, who votes, and how far each is.")

    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        try cell.show("master list", asJSON: json) { MasterReport(try $0.status("master list")) }
    }

}

/// Where a new master runs; the same words for `add` and `replace`.
private let newcomer: ArgumentHelp = """
    ID=HOST:PORT of a master that runs there already, started with --join on an empty folder; \
    without it one is started on this machine, where CELL is a folder made by `martlet up`.
    """

struct MasterAdd: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "add", abstract: "Give a new master the log, and then a vote.",
        discussion: "Interrupting the command changes nothing: it only waits.")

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
                ? "master \(id) joins: martlet master list shows how far"
                : "master \(id) has a vote")
    }
}

struct MasterReplace: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "replace",
        abstract: "Give the place of a master, maybe a lost one, to a new one in one step.",
        discussion: """
            Interrupting the command changes nothing: it only waits. Where the old one runs in a \
            folder made by `martlet up`, and nobody waited, `martlet master remove` ends it then.
            """)

    @Argument(help: "The id of the master that goes.")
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
            return print("master \(id) takes its place: martlet master list shows how far")
        }
        try change.forget(gone)
        print("master \(id) has the place of master \(gone)")
    }
}

struct MasterRemove: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "remove", abstract: "Take a master's vote, or stop a new one from joining.",
        discussion: "Its folder is not used any more and can be deleted; its id never comes back.")

    @Argument(help: "Its id.")
    var id: UInt16
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let change = try MasterChange(cell, "master remove")
        defer { change.end() }
        let gone = MasterID(rawValue: id)
        if !change.isLeftOver(gone) { try change.masters.remove(gone) }
        try change.forget(gone)
        print("master \(gone) is removed")
    }
}

struct MasterTransfer: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "transfer", abstract: "Let another master lead.")

    @Argument(help: "Its id; the one that is furthest, if none is given.")
    var id: UInt16?
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let change = try MasterChange(cell, "master transfer")
        defer { change.end() }
        let leader = try change.masters.transfer(id.map { MasterID(rawValue: $0) })
        print("master \(leader) leads")
    }
}
