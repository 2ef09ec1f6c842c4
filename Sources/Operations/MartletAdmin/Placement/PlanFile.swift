// The file of a plan: lines of words, the last of which is the SHA-256 of all before it.
//
//   martlet-plan 1
//   cell CELL
//   score BEFORE AFTER
//   move SET EPOCH FROM TO BYTES SCORE REASON…        in the order in which they are made
//   digest HEX

package import Base
package import MartletKit
import Placement
import Wire

/// A plan as it is kept in a file.
package struct PlanFile {
    struct Entry {
        var move: ReplicaMove
        /// Unevenness of the cell after the move, in percent.
        var score: Double
        var reason: String
    }
    let cell: CellID
    let scoreBefore: Double
    let scoreAfter: Double
    let entries: [Entry]
    /// Whether the disks are still uneven after these moves, which move each set at most once.
    /// False for a plan from a file, because a file runs exactly the moves that it lists.
    private(set) var leavesImbalance = false
    /// Why a new plan has no moves.
    private var reasonIfEmpty = ""

    package var isEmpty: Bool { entries.isEmpty }
    /// Whether the plan has the most moves that a plan can have, so that more may be needed.
    private var isPartial: Bool { entries.count >= Limits.rebalanceMoves }

    init(cell: CellID, scoreBefore: Double, entries: [Entry]) {
        self.cell = cell
        self.scoreBefore = scoreBefore
        scoreAfter = entries.last?.score ?? scoreBefore
        self.entries = entries
    }

    private var lines: [String] {
        let moves = entries.map { entry in
            "move \(entry.move.set) \(entry.move.epoch) \(entry.move.from) \(entry.move.to) "
                + "\(entry.move.bytes) \(entry.score) \(entry.reason)"
        }
        return [Self.head, "cell \(cell)", "score \(scoreBefore) \(scoreAfter)"] + moves
    }
    private static func digest(_ lines: [String]) -> Digest {
        Digest(sha256: Array((lines.joined(separator: "\n") + "\n").utf8))
    }
    private static func lastLine(of lines: [String]) -> String {
        "digest \(digest(lines).bytes.hexadecimal)"
    }

    /// The contents of the file.
    package var text: String {
        let lines = lines
        return (lines + [Self.lastLine(of: lines)]).joined(separator: "\n") + "\n"
    }

    /// The plan's ID. It is derived from the digest, so equal plans have equal IDs.
    var id: UInt64 {
        let bytes = Self.digest(lines).bytes
        return max(1, bytes.prefix(8).reduce(0) { $0 << 8 | UInt64($1) })
    }

    private static let head = "martlet-plan 1"
    private static let bound = 1 << 20
    private static let kind = "plan (create one with martlet rebalance plan -o FILE)"

    /// Fails if the path exists, unless it holds an earlier plan.
    package static func checkReplaceable(_ path: String, isForced: Bool) throws(MartletError) {
        guard !isForced, LocalFile.exists(path) else { return }
        let first = try? TextFile(reading: path, bound: bound).lines.first?.content
        guard first != head else { return }
        throw MartletError(
            .refusedAsUnsafe,
            "\(path) already exists and is not a plan: choose another name, or use --force")
    }

    /// Reads a file that `plan -o` wrote; anything else is refused.
    package init(reading path: String) throws(MartletError) {
        let all = try TextFile(reading: path, bound: Self.bound, as: Self.kind).lines
        var lines = all.map(\.content)
        // The reason for a move may name a server with a `#`; the digest decides.
        if lines.last != Self.lastLine(of: lines.dropLast()) {
            lines = all.map { $0.text.hasPrefix("move ") ? $0.text : $0.content }
        }
        guard lines.first == Self.head else {
            throw MartletError(.failed, "\(path) is not a \(Self.kind)")
        }
        guard lines.count > 3, lines.last == Self.lastLine(of: lines.dropLast()),
            let cell = Self.cell(lines[1]), let scores = Self.scores(lines[2])
        else { throw Self.altered(path) }
        var entries: [Entry] = []
        for line in lines[3..<(lines.count - 1)] {
            guard let entry = Self.entry(line) else { throw Self.altered(path) }
            entries.append(entry)
        }
        self.init(cell: cell, scoreBefore: scores, entries: entries)
    }

    private static func altered(_ path: String) -> MartletError {
        MartletError(
            .refusedAsUnsafe,
            "\(path) was modified or truncated: nothing was changed; create a new plan with "
                + "martlet rebalance plan -o FILE")
    }
    private static func cell(_ line: String) -> CellID? {
        let words = line.split(separator: " ")
        guard words.count == 2, words[0] == "cell" else { return nil }
        return CellID(hexadecimal: words[1])
    }
    private static func scores(_ line: String) -> Double? {
        let words = line.split(separator: " ")
        guard words.count == 3, words[0] == "score" else { return nil }
        return Double(String(words[1]))
    }
    private static func entry(_ line: String) -> Entry? {
        let words = line.split(separator: " ", maxSplits: 7)
        guard words.count == 8, words[0] == "move",
            let numbers = Optional(words[1...5].compactMap { UInt64($0) }), numbers.count == 5,
            let score = Double(String(words[6]))
        else { return nil }
        let move = ReplicaMove(
            set: SetID(rawValue: numbers[0]), epoch: Epoch(rawValue: numbers[1]),
            from: DiskID(rawValue: numbers[2]), to: DiskID(rawValue: numbers[3]),
            bytes: numbers[4])
        return Entry(move: move, score: score, reason: String(words[7]))
    }
}

extension PlanFile: JSONConvertible {
    /// The difference in usage, in percent, that a plan tolerates by default.
    package static let usualThreshold = 5.0

    /// Plans the moves that even out the disks.
    package static func make(
        _ overview: CellOverview, threshold: Double = usualThreshold, maxBytes: UInt64 = .max
    ) -> PlanFile {
        var planner = RebalancePlanner(
            view: overview.view, threshold: Int(threshold * 10_000),
            maxBytes: maxBytes)
        let before = Self.percent(planner.scoreBefore)
        let entries = planner.run(over: overview.movableSets).map { planned in
            let (from, to) = (planned.move.from, planned.move.to)
            let full = [planned.fromUsed, planned.toUsed].map {
                Amounts.decimal(Self.percent($0), places: 1)
            }
            return PlanFile.Entry(
                move: planned.move, score: Self.percent(planned.score),
                reason: "\(overview.name(of: from)) is \(full[0]) % full, "
                    + "\(overview.name(of: to)) \(full[1]) %")
        }
        var plan = PlanFile(cell: overview.status.cell, scoreBefore: before, entries: entries)
        plan.leavesImbalance = !planner.isEven
        if plan.isEmpty {
            plan.reasonIfEmpty = overview.whyNothingMoves(
                evenWithin: planner.isEven ? threshold : nil)
        }
        return plan
    }
    private static func percent(_ millionths: Int) -> Double { Double(millionths) / 10_000 }

    /// The moves as a table. Without an overview, disks are shown by ID.
    package func table(_ overview: CellOverview?, bytesPerSecond: UInt64 = 0) -> String {
        let active = overview?.operations.rebalance.flatMap { $0.state.isOpen ? $0.id : nil }
        guard !entries.isEmpty else {
            if let active {
                return "nothing to move until plan \(active) ends: see martlet rebalance status"
            }
            return "nothing to move: unevenness \(Amounts.decimal(scoreBefore, places: 2)) %; "
                + reasonIfEmpty
        }
        var rows = [["SET", "FROM", "TO", "BYTES", "SCORE", "REASON"]]
        for entry in entries {
            let move = entry.move
            rows.append([
                "\(move.set)", overview?.name(of: move.from) ?? "\(move.from)",
                overview?.name(of: move.to) ?? "\(move.to)", Amounts.human(move.bytes),
                Amounts.decimal(entry.score, places: 2), entry.reason,
            ])
        }
        let bytes = entries.reduce(0) { $0 + $1.move.bytes }
        let rate = min(bytesPerSecond > 0 ? bytesPerSecond : .max, Self.assumedRate)
        let remark =
            "\nThese are only the first moves. Without a file, martlet rebalance apply continues "
            + "until the cell is balanced."
        return MartletAdmin.table(rows) + """


            \(entries.count) moves, \(Amounts.human(bytes)); unevenness \
            \(Amounts.decimal(scoreBefore, places: 2)) % before, \
            \(Amounts.decimal(scoreAfter, places: 2)) % after; about \(bytes / rate) s at \
            \(Amounts.human(rate))/s
            Unevenness is the standard deviation of disk usage; SCORE is its value after each move.
            """ + (isPartial ? remark : "")
            + (active.map { "\nPlan \($0) is still active: see martlet rebalance status." } ?? "")
    }
    /// The copy rate, in bytes per second, that the time estimate assumes.
    private static var assumedRate: UInt64 { 64 << 20 }

    package var json: JSON {
        let moves = entries.map { entry in
            JSON([
                "set": entry.move.set.rawValue, "epoch": entry.move.epoch.rawValue,
                "from": "\(entry.move.from)", "to": "\(entry.move.to)", "bytes": entry.move.bytes,
                "score": entry.score, "reason": entry.reason,
            ])
        }
        return JSON([
            "schema": 1, "cell": "\(cell)", "plan": "\(id)", "score_before": scoreBefore,
            "score_after": scoreAfter, "moves": moves,
        ])
    }
}
