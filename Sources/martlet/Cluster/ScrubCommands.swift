// `martlet scrub start|pause|status`.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit
import Wire

struct ScrubCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "scrub", abstract: "Read everything at rest and check it.",
        discussion: """
            Every chunk server scrubs by itself, so slowly that it is done within its period. \
            What is found damaged is fetched from another copy.
            """,
        subcommands: [ScrubStart.self, ScrubPause.self, ScrubStatus.self])
}

struct ScrubStart: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "start", abstract: "Scrub now, as fast as --scrub-rate of the servers allows.",
        discussion: "One that was paused goes on where it was.")

    @Argument(help: "Names or ids of chunk servers; all by default.")
    var servers: [String] = []
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        try orderScrub(servers, isPaused: false, "scrub start", cell)
    }
}

struct ScrubPause: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "pause", abstract: "Scrub nothing until it is started again.")

    @Argument(help: "Names or ids of chunk servers; all by default.")
    var servers: [String] = []
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        try orderScrub(servers, isPaused: true, "scrub pause", cell)
    }
}

/// Orders it of every server that is named, or of all.
private func orderScrub(
    _ servers: [String], isPaused: Bool, _ what: String, _ cell: CellOptions
) throws {
    let admin = try cell.admin(what)
    defer { admin.close() }
    guard !servers.isEmpty else {
        return try admin.perform(.scrub(nil, isPaused: isPaused), what)
    }
    let picture = try admin.picture()
    let wanted = try picture.servers(named: servers)
    try admin.perform(
        .together(wanted.map { .scrub($0.id, isPaused: isPaused) }, isForced: false), what)
}

struct ScrubStatus: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "status", abstract: "Show what was verified when, found and repaired.")

    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        try cell.show("scrub status", asJSON: json) { ScrubSummary(try $0.status("scrub status")) }
    }

}
