// `martlet rebalance plan|show|apply|status|pause|resume|cancel`.

import ArgumentParser
import Base
import Client
import MartletAdmin
import MartletKit
import Placement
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

    private static let usualThreshold = 5.0

    @Option(name: [.short, .long], help: "Write the plan to this file, for apply.")
    var output: String?
    @Option(help: "Disks may differ by so many percent.")
    var threshold = usualThreshold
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
        let fileSystem = try cell.connect("rebalance plan")
        defer { fileSystem.close() }
        let picture = try CellPicture(fileSystem)
        let plan = Self.make(picture, threshold: threshold, maxBytes: bound ?? .max)
        print(json ? plan.json.encoded(indented: true) : plan.table(picture))
        if let output {
            try LocalFile.write(Array(plan.text.utf8), to: output)
            write(error: "martlet: written to \(output); martlet rebalance apply \(output)")
        }
    }

    fileprivate static func make(
        _ picture: CellPicture, threshold: Double = usualThreshold, maxBytes: UInt64 = .max
    ) -> PlanFile {
        var planner = RebalancePlanner(
            view: picture.view, sets: picture.movableSets, threshold: Int(threshold * 10_000),
            maxBytes: maxBytes)
        let before = Self.percent(planner.scoreBefore)
        let entries = planner.run().map { planned in
            let (from, to) = (planned.move.from, planned.move.to)
            let full = [planned.fromUsed, planned.toUsed].map {
                Amounts.decimal(Self.percent($0), places: 1)
            }
            return PlanFile.Entry(
                move: planned.move, score: Self.percent(planned.score),
                reason: "\(picture.name(of: from)) is \(full[0]) % full, "
                    + "\(picture.name(of: to)) \(full[1]) %")
        }
        return PlanFile(cell: picture.status.cell, scoreBefore: before, entries: entries)
    }
    private static func percent(_ millionths: Int) -> Double { Double(millionths) / 10_000 }
}

extension CellPicture {
    /// Sets that are whole and that nothing else happens to may be moved.
    fileprivate var movableSets: [MovableSet] {
        sets.filter { set in
            set.isServing && !set.isFrozen && set.task == nil && !set.copies.contains { $0.hasRot }
        }.map { set in
            MovableSet(
                set: set.id, epoch: set.configuration.epoch, members: set.configuration.members,
                bytes: set.stored)
        }
    }

    /// The number of skipped moves whose replica is still on the source and not on the target.
    fileprivate func abandonedMoves(of plan: Rebalance) -> Int {
        plan.moves.count { move in
            guard move.state == .skipped,
                let members = sets.first(where: { $0.id == move.set })?.configuration.members
            else { return false }
            return members.contains(move.from) && !members.contains(move.to)
        }
    }

    /// Why automatic balancing does or does not start a plan.
    fileprivate var balancing: String {
        let percent = facts.settings.balance ?? Limits.balancePercent
        let remedy = "martlet settings balance \(Limits.balancePercent) turns it on"
        if percent == 0 { return "off; \(remedy)" }
        if facts.refusesPlans { return "off because its last plan was cancelled; \(remedy)" }
        if operations.rebalance?.state.isOpen == true { return "waits for the open plan to end" }
        if !operations.draining.isEmpty { return "waits until no chunk server is drained" }
        if !facts.resting.isEmpty { return "waits for maintenance to end" }
        if let set = sets.first(where: { $0.task != nil || !$0.isServing }) {
            return "waits until all sets are healthy (martlet explain \(set.id))"
        }
        switch AutomaticBalance(
            view: view, sets: movableSets, percent: percent, minimum: Limits.balanceBytes)
        {
        case .even: return "idle; usable disks differ by at most \(percent) % of their capacity"
        case .noUsefulMove:
            return "idle; every possible move is too large, would put two replicas in one "
                + "failure domain, or needs a broken link"
        case .tooSmall(let bytes, let minimum):
            return "idle; the useful moves total \(Amounts.human(bytes)), below the minimum of "
                + "\(Amounts.human(minimum)) (martlet rebalance apply makes them anyway)"
        case .plan(let moves):
            return "\(moves.count) moves start within \(Limits.balancePause.wholeSeconds) s"
        }
    }
}

extension PlanFile {
    /// For people.
    func table(_ picture: CellPicture?) -> String {
        guard !entries.isEmpty else {
            return "nothing to move: unevenness \(Amounts.decimal(scoreBefore, places: 2)) %"
        }
        var rows = [["SET", "FROM", "TO", "BYTES", "SCORE", "REASON"]]
        for entry in entries {
            let move = entry.move
            rows.append([
                "\(move.set)", picture?.name(of: move.from) ?? "\(move.from)",
                picture?.name(of: move.to) ?? "\(move.to)", Amounts.human(move.bytes),
                Amounts.decimal(entry.score, places: 2), entry.reason,
            ])
        }
        let bytes = entries.reduce(0) { $0 + $1.move.bytes }
        let seconds = bytes / Self.assumedRate
        return MartletAdmin.table(rows) + """


            \(entries.count) moves, \(Amounts.human(bytes)); unevenness \
            \(Amounts.decimal(scoreBefore, places: 2)) % before, \
            \(Amounts.decimal(scoreAfter, places: 2)) % after; about \(seconds) s at \
            \(Amounts.human(Self.assumedRate))/s
            Unevenness is the standard deviation of disk usage; SCORE is its value after each move.
            """
    }
    /// What the time in a plan is reckoned with.
    private static var assumedRate: UInt64 { 64 << 20 }

    /// For programs.
    var json: JSON {
        let moves = entries.map { entry in
            JSON.object([
                ("set", .unsigned(entry.move.set.rawValue)),
                ("epoch", .unsigned(entry.move.epoch.rawValue)),
                ("from", .string("\(entry.move.from)")), ("to", .string("\(entry.move.to)")),
                ("bytes", .unsigned(entry.move.bytes)), ("score", .double(entry.score)),
                ("reason", .string(entry.reason)),
            ])
        }
        return .object([
            ("schema", .integer(1)), ("cell", .string("\(cell)")), ("plan", .string("\(id)")),
            ("score_before", .double(scoreBefore)), ("score_after", .double(scoreAfter)),
            ("moves", .array(moves)),
        ])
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
        if let written, written.entries.isEmpty { return print("the plan has no moves") }
        let fileSystem = try cell.connect("rebalance apply")
        defer { fileSystem.close() }
        let picture = try CellPicture(fileSystem)
        let plan = written ?? RebalancePlan.make(picture)
        if file == nil { print(plan.table(picture)) }
        guard !plan.entries.isEmpty else { return }
        let name = file ?? "the plan"
        guard picture.status.cell == plan.cell else {
            throw MartletError(
                .refusedAsUnsafe,
                "\(name) is a plan of cell \(plan.cell), this is \(picture.status.cell)")
        }
        try carryOut(
            .startRebalance(
                Rebalance(
                    id: plan.id, bytesPerSecond: rate ?? 0, moves: plan.entries.map(\.move))),
            name, fileSystem)
        let command = "martlet rebalance status"
        guard !wait.detach else { return print("started: \(command) shows how far") }
        try follow(plan.id, command, fileSystem)
    }

    private func follow(
        _ id: UInt64, _ command: String, _ fileSystem: FileSystem
    ) throws(MartletError) {
        var skipped = 0
        var abandoned = 0
        try Waiting.until(wait, "rebalance apply", shownBy: command) {
            () throws(MartletError) in
            let now = try CellPicture(fileSystem)
            guard let plan = now.operations.rebalance, plan.id == id else {
                throw MartletError(.failed, "another plan has taken its place")
            }
            if plan.state == .cancelled {
                throw MartletError(.partlyDone, "the plan was cancelled")
            }
            skipped = plan.moves.count { $0.state == .skipped }
            abandoned = now.abandonedMoves(of: plan)
            let open = plan.moves.filter { $0.state == .waiting }
            let sets = now.sets.filter { set in open.contains { $0.set == set.id } }
            return Waiting.Step(
                done: plan.moves.count - open.count, mark: now.copied, total: plan.moves.count,
                unit: "moves",
                blocker: plan.state == .paused
                    ? "martlet rebalance resume"
                    : now.blocker(of: sets),
                left: Waiting.left(
                    bytes: open.reduce(0) { $0 + $1.bytes }, now.operations.copyRate))
        }
        guard abandoned == 0 else {
            throw MartletError(
                .partlyDone,
                "\(abandoned) moves were abandoned because no disk could take them: see martlet "
                    + "health, then plan again")
        }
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
        let fileSystem = try cell.connect("rebalance status")
        defer { fileSystem.close() }
        let picture = try CellPicture(fileSystem)
        let automatic = "\nautomatic balancing: " + picture.balancing
        guard let plan = picture.operations.rebalance else {
            let none = JSON.object([
                ("schema", .integer(1)), ("plan", .null), ("under_way", Self.tasks(picture)),
                ("automatic", .string(picture.balancing)),
            ])
            return print(
                json ? none.encoded(indented: true) : "no plan was ever applied" + automatic)
        }
        guard !json else { return print(Self.json(plan, picture).encoded(indented: true)) }
        print(Self.text(plan, picture) + (plan.state.isOpen ? "" : automatic))
    }

    private static func count(_ plan: Rebalance, _ state: ReplicaMove.State) -> Int {
        plan.moves.count { $0.state == state }
    }

    private static func text(_ plan: Rebalance, _ picture: CellPicture) -> String {
        var rows = [["SET", "FROM", "TO", "BYTES", "STATE"]]
        for move in plan.moves where move.state == .waiting {
            let task = picture.sets.first { $0.id == move.set }?.task
            let isFilling = task.map { $0.kind == .move && $0.waits == nil } ?? false
            let reason = (task?.waits).map { " for " + picture.text($0) } ?? ""
            let state = isFilling ? "copying, \(task?.percent ?? 0) %" : "waits" + reason
            rows.append([
                "\(move.set)", picture.name(of: move.from),
                picture.name(of: isFilling ? task?.to ?? move.to : move.to),
                Amounts.human(move.bytes), state,
            ])
        }
        let rate = plan.bytesPerSecond
        let abandoned = picture.abandonedMoves(of: plan)
        let head =
            "plan \(plan.id): \(plan.state), \(count(plan, .done)) of \(plan.moves.count) moves "
            + "done, \(count(plan, .skipped) - abandoned) redirected or unnecessary, "
            + "\(abandoned) abandoned"
            + (rate == 0 ? "" : ", at most \(Amounts.human(rate))/s")
        return rows.count == 1 || !plan.state.isOpen ? head : head + "\n\n" + table(rows)
    }

    /// All copies that are made or wait for their turn, whoever wants them.
    private static func tasks(_ picture: CellPicture) -> JSON {
        .array(
            picture.sets.filter { $0.task != nil }.map { set in
                .object([
                    ("set", .unsigned(set.id.rawValue)),
                    ("percent", .integer(Int64(set.task?.percent ?? 0))),
                    ("text", .string(picture.task(of: set) ?? "")),
                ])
            })
    }

    private static func json(_ plan: Rebalance, _ picture: CellPicture) -> JSON {
        .object([
            ("schema", .integer(1)), ("plan", .string("\(plan.id)")),
            ("state", .string("\(plan.state)")),
            ("bytes_per_second", .unsigned(plan.bytesPerSecond)),
            ("moves", .integer(Int64(plan.moves.count))),
            ("done", .integer(Int64(count(plan, .done)))),
            ("skipped", .integer(Int64(count(plan, .skipped)))),
            ("abandoned", .integer(Int64(picture.abandonedMoves(of: plan)))),
            ("under_way", tasks(picture)), ("automatic", .string(picture.balancing)),
        ])
    }
}

/// Pauses, resumes or cancels the plan that is open.
private func setRebalance(
    _ cell: CellOptions, _ state: RebalanceState
) throws(MartletError) {
    let fileSystem = try cell.connect("rebalance")
    defer { fileSystem.close() }
    let operations = try attempt("rebalance") { () throws(FileError) in
        try fileSystem.operations()
    }
    guard let plan = operations.rebalance, plan.state.isOpen else {
        throw MartletError(.notFound, "no plan is open: see martlet rebalance status")
    }
    try carryOut(.setRebalance(id: plan.id, state), "plan \(plan.id)", fileSystem)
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
