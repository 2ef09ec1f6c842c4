// `martlet rebalance plan|show|apply|status|pause|resume|cancel`.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit
import Wire

struct RebalanceCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "rebalance", abstract: "Even out the disk usage of chunk servers.",
        discussion: "`plan` changes nothing. `apply` runs a plan, which survives restarts.",
        subcommands: [
            RebalancePlan.self, RebalanceShow.self, RebalanceApply.self, RebalanceStatus.self,
            RebalancePause.self, RebalanceResume.self, RebalanceCancel.self,
        ])
}

struct RebalancePlan: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "plan", abstract: "Compute a plan of replica moves without running it.")

    @Option(name: [.short, .long], help: "Write the plan to this file for `rebalance apply`.")
    var output: String?
    @Option(help: "The tolerated difference in disk usage, in percent.")
    var threshold = PlanFile.usualThreshold
    @Option(help: "The maximum number of bytes to move (suffixes: K, M, G, T).")
    var maxBytes: String?
    @Flag(help: "Replace the output file even if it is not a plan.")
    var force = false
    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    func validate() throws {
        if !(threshold >= 0 && threshold <= 100) {
            throw ValidationError("--threshold must be from 0 to 100 percent")
        }
    }

    mutating func run() throws {
        if let output { try PlanFile.checkReplaceable(output, isForced: force) }
        let bound = try maxBytes.map { UInt64(try Amounts.size($0, of: "--max-bytes")) }
        let admin = try cell.admin("rebalance plan")
        defer { admin.close() }
        let overview = try admin.overview()
        let plan = PlanFile.make(overview, threshold: threshold, maxBytes: bound ?? .max)
        print(json ? plan.json.encoded(indented: true) : plan.table(overview))
        if let output {
            try LocalFile.write(Array(plan.text.utf8), to: output)
            write(
                error:
                    "martlet: plan written to \(output); run it with martlet rebalance apply "
                    + "\(output)")
        }
    }
}

struct RebalanceShow: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "show", abstract: "Show the plan in a file.")

    @Argument(help: "A file written by `rebalance plan -o`.")
    var file: String
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        let plan = try PlanFile(reading: file)
        print(json ? plan.json.encoded(indented: true) : plan.table(nil))
    }
}

struct RebalanceApply: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "apply", abstract: "Run a plan and wait until it finishes.",
        discussion: """
            The plan is refused if one of its replica sets has changed since it was computed. \
            Without a file, the cell adds moves until it is balanced. The plan continues if this \
            command is interrupted. To stop it, run `martlet rebalance cancel`.
            """)

    @Argument(help: "A file written by `rebalance plan -o` (default: compute a new plan).")
    var file: String?
    @Option(help: "The bandwidth limit for all moves together (suffixes: K, M, G).")
    var bytesPerSecond: String?
    @OptionGroup var wait: WaitOptions
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let rate = try bytesPerSecond.map { UInt64(try Amounts.size($0, of: "--bytes-per-second")) }
        let written = try file.map { try PlanFile(reading: $0) }
        if let written, written.isEmpty { return print("the plan has no moves") }
        let admin = try cell.admin("rebalance apply")
        defer { admin.close() }
        let overview = try written == nil ? admin.overview() : admin.overview(with: [])
        let plan = written ?? PlanFile.make(overview)
        if file == nil { print(plan.table(overview, bytesPerSecond: rate ?? 0)) }
        guard !plan.isEmpty else { return }
        var run = try Rebalancing(
            starting: plan, called: file ?? "the plan", continues: file == nil,
            bytesPerSecond: rate ?? 0, overview, admin)
        let command = "martlet rebalance status"
        guard !wait.detach else { return print("started: \(command) shows the progress") }
        try Waiting.until(patience: wait.patience, "rebalance apply", shownBy: command) {
            () throws(MartletError) in
            try run.progress()
        }
        try run.checkComplete()
        let skipped = run.skipped
        print("done" + (skipped == 0 ? "" : "; \(skipped) moves were redirected or unnecessary"))
    }
}

struct RebalanceStatus: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "status", abstract: "Show the progress of the latest plan.")

    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        try cell.show("rebalance status", asJSON: json) { try RebalanceReport($0) }
    }
}

private func setRebalance(_ cell: CellOptions, _ state: RebalanceState) throws {
    let admin = try cell.admin("rebalance")
    defer { admin.close() }
    try Rebalancing.set(state, admin)
}

struct RebalancePause: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "pause", abstract: "Pause the active plan and abort its running copies.")
    @OptionGroup var cell: CellOptions
    mutating func run() throws { try setRebalance(cell, .paused) }
}

struct RebalanceResume: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "resume", abstract: "Resume a paused plan.")
    @OptionGroup var cell: CellOptions
    mutating func run() throws { try setRebalance(cell, .running) }
}

struct RebalanceCancel: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "cancel", abstract: "Cancel the active plan. Completed moves are kept.")
    @OptionGroup var cell: CellOptions
    mutating func run() throws { try setRebalance(cell, .cancelled) }
}
