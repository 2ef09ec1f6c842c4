// `martlet health`: what an operator should know, with codes that do not change, the cause, and the
// command to run next. Ends as monitoring plugins do.

import ArgumentParser
import Base
import Client
import Glibc
import MartletAdmin
import MartletKit
import Placement
import Wire

struct Health: ParsableCommand {
    /// The exit codes of monitoring plugins.
    enum Exit: Int32 {
        case ok = 0
        case warning = 1
        case critical = 2
        case unknown = 3
    }
    static let configuration = CommandConfiguration(
        commandName: "health",
        abstract: "Show what is wrong with the cell, why, and the command to run next.",
        discussion: """
            Ends with 0: nothing found, 1: warnings, 2: something critical, 3: it could not be \
            found out (wrong key, wrong usage). docs/OPERATIONS.md lists the codes.
            """,
        subcommands: [HealthMute.self, HealthUnmute.self])

    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON.")
    var json = false
    @Flag(help: "Name damaged files by inode, without searching for their paths.")
    var noPaths = false

    mutating func run() throws {
        do throws(MartletError) {
            let fileSystem = try cell.connect("health")
            let picture = try CellPicture(fileSystem)
            let files = try DamagedFile.all(picture, fileSystem, withPaths: !noPaths)
            let restore = try DamagedByRestore(fileSystem)
            fileSystem.close()
            let short = try Self.shortMasters(picture.status, cell.target())
            Glibc.exit(show(picture, files, restore, short).rawValue)
        } catch {
            switch error.status {
            case .unreachable, .timedOut: showNoQuorum(error.message)
            default:
                showUnknown(error.message)
                Glibc.exit(Exit.unknown.rawValue)
            }
            Glibc.exit(Exit.critical.rawValue)
        }
    }

    /// Masters whose disk has no room for two more segments of their log: only they can say so.
    private static func shortMasters(_ status: CellStatus, _ target: CellTarget) -> [MasterID] {
        let up = status.masters.filter(\.isUp)
        let free = inParallel(up, threads: up.count) { master in
            let known = MasterTarget(id: master.id, address: master.address)
            return (try? known.ask(target.cell, target.keys))?.free ?? .max
        }
        return zip(up, free).filter { $0.1 < 2 * UInt64(Limits.segment) }.map(\.0.id)
    }

    /// A finding in words.
    private struct Line {
        var code: HealthFinding.Code
        var severity: HealthFinding.Severity
        var cause: String
        var next: String
        var subjects: [String]
        var files: [JSON] = []

        var text: String {
            "\(severity.rawValue) \(code.rawValue): \(cause)\n  next: \(next)"
        }
        var json: JSON {
            .object([
                ("id", .string(code.rawValue)), ("severity", .string(severity.rawValue)),
                ("cause", .string(cause)), ("next", .string(next)),
                ("subjects", .array(subjects.map { .string($0) })),
                ("files", .array(files)),
            ])
        }
    }

    private func show(
        _ picture: CellPicture, _ files: [DamagedFile], _ restore: DamagedByRestore,
        _ shortMasters: [MasterID]
    ) -> Exit {
        let words = HealthWords(picture: picture, files: files, restore: restore)
        var facts = picture.healthFacts
        facts.shortMasters = shortMasters
        let lost = files.filter(\.isLost)
        facts.lostBlocks = Set(lost.map(\.place)).count + restore.count
        facts.lostOn = Array(Set(lost.map(\.disk)))
        let muted = picture.facts.muted.filter { $0.until > picture.facts.time }
        let findings = CellHealth.findings(facts)
        let affected: [HealthFinding.Code: [JSON]] = [
            .dataLost: lost.map(\.json) + restore.json, .damagedRecords: files.map(\.json),
        ]
        let lines = findings.filter { finding in
            !muted.contains { $0.code == finding.code.rawValue }
        }.map { finding in
            Line(
                code: finding.code, severity: finding.severity, cause: words.cause(finding),
                next: words.next(finding), subjects: words.subjects(finding),
                files: affected[finding.code] ?? [])
        }
        let exit = Self.exit(lines)
        let redundancy = Redundancy(picture.status, picture.operations)
        if json {
            print(Self.json(exit, lines, redundancy.json, muted.map(\.code)))
        } else {
            let notes = muted.map { mute in
                let isFound = findings.contains { $0.code.rawValue == mute.code }
                let left = Amounts.duration(
                    UInt64((mute.until - picture.facts.time).wholeSeconds))
                return "muted         \(mute.code) for \(left) more"
                    + (isFound ? ": there is something" : ": there is nothing")
            }
            print(
                ([Self.text(exit, lines), "redundancy: \(redundancy.text)"]
                    + [picture.operations.pausedPlan, picture.restingServers, restore.note]
                    .compactMap { $0 }
                    + notes).joined(separator: "\n"))
        }
        return exit
    }

    private func showNoQuorum(_ reason: String) {
        let line = Line(
            code: .noQuorum, severity: .critical, cause: reason,
            next: "start the masters that do not answer: " + HealthWords.startCommand("master")
                + "; if they run, check the firewalls and routes",
            subjects: [])
        print(json ? Self.json(.critical, [line], .null) : Self.text(.critical, [line]))
    }

    /// On standard output, of which monitoring shows the first line.
    private func showUnknown(_ reason: String) {
        print(json ? Self.json(.unknown, [], .null) : "MARTLET UNKNOWN: \(reason)")
        if json { write(error: "martlet: \(reason)") }
    }

    private static func exit(_ lines: [Line]) -> Exit {
        if lines.contains(where: { $0.severity == .critical }) { return .critical }
        return lines.isEmpty ? .ok : .warning
    }

    /// The first line is what monitoring shows.
    private static func text(_ exit: Exit, _ lines: [Line]) -> String {
        let codes = lines.map(\.code.rawValue).joined(separator: ", ")
        let head = "MARTLET \("\(exit)".uppercased())" + (codes.isEmpty ? "" : ": " + codes)
        return ([head] + lines.map(\.text)).joined(separator: "\n")
    }

    private static func json(
        _ exit: Exit, _ lines: [Line], _ redundancy: JSON, _ muted: [String] = []
    ) -> String {
        JSON.object([
            ("schema", .integer(1)), ("health", .string("\(exit)".uppercased())),
            ("exit", .integer(Int64(exit.rawValue))), ("redundancy", redundancy),
            ("findings", .array(lines.map(\.json))),
            ("muted", .array(muted.map { .string($0) })),
        ]).encoded(indented: true)
    }
}

/// Codes as they are written on a command line.
private func code(_ text: String) throws(MartletError) -> String {
    let codes = HealthFinding.Code.allCases.map(\.rawValue)
    guard codes.contains(text) else {
        throw MartletError(
            .usage, "there is no code '\(text)'.\(NearestName.hint(for: text, of: codes))")
    }
    return text
}

struct HealthMute: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "mute", abstract: "Let a code count for nothing for a while.")

    @Argument(help: "As health shows it: MASTER_DOWN.")
    var code: String
    @Option(name: .customLong("for"), help: "How long: 45m, 2h, 3d.")
    var time = "2h"
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let seconds = try Amounts.seconds(time, of: "--for")
        let code = try martlet.code(code)
        let fileSystem = try cell.connect("health mute")
        defer { fileSystem.close() }
        try carryOut(.mute(code, seconds: seconds), code, fileSystem)
    }
}

struct HealthUnmute: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "unmute", abstract: "Let a code count again.")

    @Argument(help: "As health shows it.")
    var code: String
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let code = try martlet.code(code)
        let fileSystem = try cell.connect("health unmute")
        defer { fileSystem.close() }
        try carryOut(.mute(code, seconds: 0), code, fileSystem)
    }
}

extension CellPicture {
    /// What health is judged by.
    var healthFacts: HealthFacts {
        let patience = HealthFacts.patience
        var facts = HealthFacts(
            goal: Int(status.goal),
            masters: status.masters.map {
                HealthFacts.Master(id: $0.id, isUp: $0.isUp, hasRot: $0.hasRot || $0.isStranger)
            },
            view: view,
            scrubbed: status.servers.flatMap(\.disks).map {
                HealthFacts.Scrubbed(
                    disk: $0.disk, damaged: $0.scrub.damaged, disputed: $0.scrub.disputed,
                    everDamaged: $0.scrub.everDamaged)
            },
            refused: status.servers.filter(\.isRefused).map(\.id),
            lost: status.servers.flatMap(\.lost),
            sets: checkedSets,
            idle: sets.filter { !$0.isServing && $0.held == nil }.map(\.id),
            unknown: operations.unknownSets,
            held: sets.filter { $0.held != nil }.map(\.id),
            blocked: sets.filter { $0.task?.waits?.isBlocked ?? false }.map(\.id))
        facts.refusing = status.servers.filter(\.isUp).flatMap(\.disks).filter(\.refusesData)
            .map(\.disk)
        facts.isLeaderNew = operations.leading < patience
        facts.justDown = status.servers.filter { !$0.isUp && $0.silence < patience }.map(\.id)
        // No program waits for a set without chunks, as long as new files have another one.
        let hasAlternative = sets.contains { $0.isServing && !$0.isFull }
        facts.justIdle = sets.filter {
            !$0.isServing && ($0.idle < patience || $0.chunks == 0 && hasAlternative)
        }.map(\.id)
        facts.mastersInMaintenance = status.masters.filter { rest(of: $0) != nil }.map(\.id)
        facts.diagnosed = diagnostics.findings
        let away = status.servers.filter { !$0.isUp && rest(of: $0) != nil }
        facts.resting = away.map(\.id)
        let waits = away.compactMap { rest(of: $0) }
        facts.restingSets = sets.filter { set in
            // The leader waits with another copy until the maintenance is over.
            guard case .absent(let seconds)? = set.task?.waits else { return false }
            return waits.contains { max($0, UInt64(seconds)) - min($0, UInt64(seconds)) <= 3 }
        }.map(\.id)
        return facts
    }

    /// The sets as `fsck` and `health` check them.
    var checkedSets: [CheckedSet] {
        sets.map { set in
            CheckedSet(
                configuration: set.configuration, chunks: set.chunks,
                copies: set.copies.map {
                    CheckedSet.Copy(
                        disk: $0.disk, epoch: $0.epoch,
                        hasContent: $0.stored > 0 || $0.prepared > .none, hasRot: $0.hasRot)
                }, learner: set.task?.to, keepsTrash: set.keepsTrash)
        }
    }
}
