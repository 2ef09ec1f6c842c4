// `martlet scrub start|pause|status`.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit
import Wire

struct ScrubCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "scrub", abstract: "Verify the checksums of all stored data.",
        discussion: """
            Each chunk server scrubs in the background, at a rate that completes one pass per \
            scrub period. Damaged data is repaired from another replica.
            """,
        subcommands: [ScrubStart.self, ScrubPause.self, ScrubStatus.self])
}

struct ScrubStart: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "start", abstract: "Start a scrub now, at each server's --scrub-rate.",
        discussion: "A paused scrub resumes where it stopped.")

    @Argument(help: "Chunk server names or IDs (default: all).")
    var servers: [String] = []
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        try orderScrub(servers, isPaused: false, "scrub start", cell)
    }
}

struct ScrubPause: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "pause", abstract: "Pause scrubbing until the next `scrub start`.")

    @Argument(help: "Chunk server names or IDs (default: all).")
    var servers: [String] = []
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        try orderScrub(servers, isPaused: true, "scrub pause", cell)
    }
}

/// Starts or pauses the scrub on the named servers, or on all.
private func orderScrub(
    _ servers: [String], isPaused: Bool, _ what: String, _ cell: CellOptions
) throws {
    let admin = try cell.admin(what)
    defer { admin.close() }
    guard !servers.isEmpty else {
        return try admin.perform(.scrub(nil, isPaused: isPaused), what)
    }
    let overview = try admin.overview(with: [])
    let wanted = try overview.servers(named: servers)
    try admin.perform(
        .together(wanted.map { .scrub($0.id, isPaused: isPaused) }, isForced: false), what)
}

struct ScrubStatus: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "status", abstract: "Show scrub progress and the damage found and repaired.")

    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        try cell.show("scrub status", asJSON: json) { ScrubSummary(try $0.status("scrub status")) }
    }
}
