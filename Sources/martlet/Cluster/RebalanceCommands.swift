// `martlet rebalance plan|show|apply|status|pause|resume|cancel`.

import ArgumentParser
import Base
import MartletAdmin
import MartletKit
import Wire

struct RebalanceCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "rebalance", abstract: "Make chunk servers equally full.",
        discussion: "A plan changes nothing; apply carries it out, and survives any restart.",
        subcommands: [
            RebalancePlan.self, RebalanceShow.self, RebalanceApply.self, RebalanceStatus.self,
            RebalancePause.self, RebalanceResume.self, RebalanceCancel.self,
        ])
}

struct RebalancePlan: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "plan", abstract: "Show what should move, with reasons; change nothing.")

    @Option(name: [.short, .long], help: "Write the plan to this file, for apply.")
    var output: String?
    @Option(help: "Disks may differ by so many percent.")
    var threshold = PlanFile.usualThreshold
    @Option(help: "Move at most so many bytes (K, M, G, T).")
    var maxBytes: String?
    @Flag(help: "Replace the file whatever it is.")
    var force = false
    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    func validate() throws {
        if !(threshold >= 0 && threshold <= 100) {
            throw ValidationError("--threshold is a number of percent, 0 to 100")
        }
    }

    mutating func run() throws {
        if let output { try PlanFile.checkReplaceable(output, isForced: force) }
        let bound = try maxBytes.map { (text) throws(MartletError) in
            UInt64(try Amounts.size(text, of: "--max-bytes"))
        }
        let admin = try cell.admin("rebalance plan")
        defer { admin.close() }
        let picture = try admin.picture()
        let plan = PlanFile.make(picture, threshold: threshold, maxBytes: bound ?? .max)
        print(json ? plan.json.encoded(indented: true) : plan.table(picture))
        if let output {
            try LocalFile.write(Array(plan.text.utf8), to: output)
            write(error: "martlet: written to \(output); martlet rebalance apply \(output)")
        }
    }

}

struct RebalanceShow: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "show", abstract: "Show the plan in a file.")

    @Argument(help: "A file of rebalance plan -o.")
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
        commandName: "apply", abstract: "Carry out a plan, and wait for it.",
        discussion: """
            Refused when a set has changed since the plan was made. Interrupting the command \
            does not stop the plan; cancel does.
            """)

    @Argument(help: "A file of rebalance plan -o; without one the plan is made now.")
    var file: String?
    @Option(help: "All moves together copy at most so many bytes a second (K, M, G).")
    var bytesPerSecond: String?
    @OptionGroup var wait: WaitOptions
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let rate = try bytesPerSecond.map { (text) throws(MartletError) in
            UInt64(try Amounts.size(text, of: "--bytes-per-second"))
        }
        let written = try file.map { (file) throws(MartletError) in try PlanFile(reading: file) }
        if let written, written.isEmpty { return print("the plan has no moves") }
        let admin = try cell.admin("rebalance apply")
        defer { admin.close() }
        let picture = try admin.picture()
        let plan = written ?? PlanFile.make(picture)
        if file == nil { print(plan.table(picture)) }
        guard !plan.isEmpty else { return }
        var run = try Rebalancing(
            starting: plan, called: file ?? "the plan", bytesPerSecond: rate ?? 0, picture, admin)
        let command = "martlet rebalance status"
        guard !wait.detach else { return print("started: \(command) shows how far") }
        try Waiting.until(wait, "rebalance apply", shownBy: command) { () throws(MartletError) in
            try run.progress()
        }
        try run.checkComplete()
        let skipped = run.skipped
        print("done" + (skipped == 0 ? "" : "; \(skipped) moves were redirected or unnecessary"))
    }

}

struct RebalanceStatus: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "status", abstract: "Show how far the last plan is.")

    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false

    mutating func run() throws {
        try cell.show("rebalance status", asJSON: json) { RebalanceReport(try $0.picture()) }
    }

}

private func setRebalance(_ cell: CellOptions, _ state: RebalanceState) throws {
    let admin = try cell.admin("rebalance")
    defer { admin.close() }
    try Rebalancing.set(state, admin)
}

struct RebalancePause: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "pause", abstract: "Begin no more moves; what is being copied is let go.")
    @OptionGroup var cell: CellOptions
    mutating func run() throws { try setRebalance(cell, .paused) }
}

struct RebalanceResume: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "resume", abstract: "Go on with a plan that was paused.")
    @OptionGroup var cell: CellOptions
    mutating func run() throws { try setRebalance(cell, .running) }
}

struct RebalanceCancel: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "cancel", abstract: "End the open plan; moves that are done stay.")
    @OptionGroup var cell: CellOptions
    mutating func run() throws { try setRebalance(cell, .cancelled) }
}
