// `bench cell`: what a large cell costs its leader. The masters are real, the disks and clients are
// models, and time is virtual. Times of turns are CPU time of the core, without sockets and TLS.

import Base
import Glibc
import Simulation

struct CellBench {
    static let usage = """
        bench cell [A|B] [--hosts N] [--disks N] [--sets N] [--clients N] [--disk-rate MB/S] \
        [--volumes N] [--writers N] [--files N] [--code K+M [--stripes N]] [--window SECONDS] \
        [--log] [EVENT…]
          EVENT: \((CellTrialEvent.allCases.map(\.rawValue) + extras).joined(separator: ", "))
        """
    private static let commands = "commands"
    private static let extras = [commands, "memory"]

    private var shape = CellShape.a
    private var options = CellOptions()
    private var steps: [String] = []

    init?(_ arguments: ArraySlice<String>) {
        var words = arguments
        while let word = words.popFirst() {
            switch word {
            case "A", "B":
                let size: CellShape = word == "A" ? .a : .b
                (shape.hosts, shape.disksPerHost) = (size.hosts, size.disksPerHost)
                shape.sets = size.sets
            case "--code":
                guard let code = words.popFirst().flatMap(ErasureCode.init) else { return nil }
                shape.code = code
            case "--log":
                options.log = { time, line in print("\(Self.text(time - .zero)) \(line)") }
            case _ where Self.extras.contains(word) || CellTrialEvent(rawValue: word) != nil:
                steps.append(word)
            default:
                guard let value = words.popFirst().flatMap({ Int($0) }),
                    (1...100_000_000).contains(value), set(word, to: value)
                else { return nil }
            }
        }
        guard shape.isValid else { return nil }
        if steps.isEmpty {
            let hasVolumes = shape.volumes > 0
            steps = CellTrialEvent.allCases.filter { hasVolumes || $0 != .snapshots }.map(
                \.rawValue)
            steps.insert(Self.commands, at: 2)
        }
        options.cpuClock = { Instant(nanoseconds: Int64(seconds(CLOCK_THREAD_CPUTIME_ID) * 1e9)) }
    }

    private mutating func set(_ option: String, to value: Int) -> Bool {
        switch option {
        case "--hosts": shape.hosts = value
        case "--disks": shape.disksPerHost = value
        case "--sets": shape.sets = value
        case "--stripes": shape.stripes = value
        case "--volumes": shape.volumes = value
        case "--files": shape.files = value
        case "--writers": options.writers = value
        case "--disk-rate": shape.diskRate = UInt64(value) * 1_000_000
        case "--clients": options.clients = value
        case "--window": options.window = .seconds(Int64(value))
        default: return false
        }
        return true
    }

    /// Returns false if an event failed. The remaining events still run.
    func run() -> Bool {
        print(
            "\(shape.hosts) hosts, \(shape.disks) disks, \(shape.sets) sets, "
                + "\(shape.bytes / 1_000_000_000_000) TB at goal 3, "
                + (shape.code.map { "coded as \(shape.groups) groups of \($0), " } ?? "")
                + "\(shape.volumes) volumes, \(shape.files) small files, \(options.writers) writers"
        )
        let trial: CellTrial
        do throws(CellFailure) {
            if steps.contains("memory") {
                let before = Memory().resident
                try shape.withMetadata { row("metadata", "\(Memory().resident - before) B") }
                if steps.count == 1 { return true }
            }
            trial = try CellTrial(shape, options: options)
        } catch {
            print("failed: \(error)")
            return false
        }
        var hasPassed = true
        for step in steps where step != "memory" {
            print("\n\(step)")
            do throws(CellFailure) {
                if let event = CellTrialEvent(rawValue: step) {
                    show(try trial.run(event), of: event)
                } else {
                    for command in CellCommand.allCases {
                        show(try trial.run(command), of: command)
                    }
                }
            } catch {
                row("failed", "\(error)")
                hasPassed = false
            }
        }
        print(
            "\nThe benchmark used \(Int(seconds(CLOCK_PROCESS_CPUTIME_ID))) s of CPU time and "
                + "\(Memory().peak >> 20) MiB, for three masters and the models.")
        return hasPassed
    }

    private func show(_ reading: CellReading, of command: CellCommand) {
        row(
            command.rawValue,
            "answered in \(Self.text(reading.length)), leader busy for "
                + "\(Self.text(reading.leaderTime)), longest turn "
                + "\(Self.text(reading.longestTurn.time)), largest head \(reading.largestHead) B")
    }

    private func show(_ result: CellResult, of event: CellTrialEvent) {
        let reading = result.reading
        let share = 100 * reading.leaderTime.seconds / reading.length.seconds
        row("leader's share of a core", "\(Self.digits(share)) % of \(Self.text(reading.length))")
        row(
            "longest leader turn",
            "\(Self.text(reading.longestTurn.time)), after \(Self.text(reading.longestTurn.at))")
        row("longest follower turn", Self.text(reading.longestFollowerTurn))
        row(
            "sets examined",
            "\(reading.setVisits.total) for \(reading.reports) reports, "
                + "at most \(reading.setVisits.perTurn) in a turn")
        row("elections", "\(reading.elections), \(event.expectedElections) expected")
        row("longest metadata wait", Self.text(reading.longestWait))
        if options.writers > 0 {
            row("writes", "\(reading.writes.count), longest \(Self.text(reading.writes.longest))")
        }
        if shape.volumes > 0 { row("layers merged", "\(reading.merges)") }
        let clients = max(event == .leaderChange ? options.clients : 1, options.writers + 1)
        row("sessions lost", "\(reading.sessionsLost) of \(clients)")
        row("largest frame head", "\(reading.largestHead) B, limit \(Limits.frameHead) B")
        row("sets copied whole", "\(reading.wholeCopies)")
        guard let recovery = result.recovery else { return }
        let method = result.extrapolatedRate.map {
            ", extrapolated from \(Self.text(options.window)) at \($0 / 1_000_000) MB/s"
        }
        let name =
            switch event {
            case .restart, .powerCut: "healthy after the last disk"
            case .diskLoss, .hostLoss: "redundant after"
            case .snapshots: "all snapshots taken after"
            case .checkpoint: "written after"
            case .newHost: "filled after"
            case .rest, .busy, .leaderChange: "healthy after"
            }
        row(name, Self.text(recovery) + (method ?? ""))
    }

    private func row(_ name: String, _ value: String) {
        print("  " + name + String(repeating: " ", count: max(1, 29 - name.count)) + value)
    }

    private static func digits(_ value: Double) -> String { "\((value * 100).rounded() / 100)" }

    private static func text(_ time: Interval) -> String {
        let units: [(name: String, seconds: Double, from: Double)] = [
            ("days", 86_400, 2 * 86_400), ("h", 3_600, 7_200), ("min", 60, 600), ("s", 1, 1),
        ]
        let unit = units.first { time.seconds >= $0.from } ?? ("ms", 0.001, 0)
        return "\(digits(time.seconds / unit.seconds)) \(unit.name)"
    }
}
