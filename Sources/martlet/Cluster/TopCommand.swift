// `martlet top`: who does what now, on a terminal or as a stream of JSON.

import ArgumentParser
import Base
import Client
import Glibc
import MartletAdmin
import MartletKit
import Wire

struct TopCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "top", abstract: "Show what servers, operations and clients do now.",
        discussion: """
            On a terminal n, r and p sort by name, requests and p99, q ends it. Requests of \
            clients are counted by the servers: what a mount answers from its memory is not among \
            them.
            """)

    enum Order: String, CaseIterable, ExpressibleByArgument {
        case name
        case requests
        case p99
    }
    @Option(help: "Seconds between two looks.")
    var interval: Double = 2
    @Option(help: "End after so many.")
    var count: Int?
    @Option(help: "name, requests or p99.")
    var sort = Order.requests
    @OptionGroup var cell: CellOptions
    @Flag(help: "Print JSON, an object in a line for each look.")
    var json = false

    func validate() throws {
        if !(interval >= 0.1 && interval <= 3_600) {
            throw ValidationError("--interval is a number of seconds, 0.1 to 3600")
        }
    }

    mutating func run() throws {
        let fileSystem = try cell.connect("top")
        let reader = MeasureReader(of: try cell.target())
        defer {
            reader.close()
            fileSystem.close()
        }
        let screen = json || !StandardOutput.isTerminal || isatty(0) == 0 ? nil : Screen()
        defer { screen?.leave() }
        var last = try TopLook(fileSystem, reader)
        var shown = 0
        while count.map({ shown < $0 }) ?? true {
            if let screen {
                let end = Clock.now + Interval(nanoseconds: Int64(interval * 1e9))
                while let key = screen.key(until: end) {
                    switch key {
                    case "n": sort = .name
                    case "r": sort = .requests
                    case "p": sort = .p99
                    case "q", "\u{3}": return
                    default: break
                    }
                }
            } else {
                usleep(UInt32(interval * 1e6))
            }
            let now = try TopLook(fileSystem, reader)
            let sample = TopSample(from: last, to: now)
            last = now
            shown += 1
            if json {
                print(sample.json.encoded())
            } else {
                let size = screen?.size ?? (width: 80, height: 1_000)
                let text = Self.text(sample, sort, size.height).map { line in
                    String(line.prefix(size.width))
                }
                if let screen { screen.show(text) } else { print(text.joined(separator: "\n")) }
            }
        }
    }

    /// Divides lines among tables with these numbers of rows. Each gets up to three; then the first
    /// one gets all it needs, and the others share the rest.
    private static func share(_ lines: Int, among rows: [Int]) -> [Int] {
        var room = rows.map { min($0, 3, max(1, lines / rows.count)) }
        var left: Int { max(0, lines - room.reduce(0, +)) }
        room[0] = min(rows[0], room[0] + left)
        while left > 0, room != rows {
            for index in room.indices where left > 0 && room[index] < rows[index] {
                room[index] += 1
            }
        }
        return room
    }

    private static func text(_ sample: TopSample, _ order: Order, _ height: Int) -> [String] {
        func sorted(_ rows: [TopSample.Row]) -> [TopSample.Row] {
            rows.sorted { left, right in
                switch order {
                case .name: (left.name.count, left.name) < (right.name.count, right.name)
                case .requests: (right.requests, left.name) < (left.requests, right.name)
                case .p99:
                    (right.times.latency() ?? 0, left.name)
                        < (left.times.latency() ?? 0, right.name)
                }
            }
        }
        func rate(_ value: Double) -> String { Amounts.decimal(value, places: value < 10 ? 1 : 0) }
        func time(_ value: Double?) -> String {
            value.map { Amounts.decimal($0, places: $0 < 10 ? 1 : 0) + " ms" } ?? "-"
        }
        func bytes(_ value: Double) -> String { Amounts.human(UInt64(max(0, value))) }
        let (status, operations) = (sample.look.status, sample.look.operations)
        let all = sample.servers.reduce(into: Distribution()) { $0.add($1.times) }
        var lines = [
            "\(status.masters.count(where: \.isUp)) of \(status.masters.count) masters, "
                + "\(status.servers.count(where: \.isUp)) of \(status.servers.count) "
                + "chunk servers, "
                + "\(status.sessions) clients",
            "\(rate(sample.servers.reduce(0) { $0 + $1.requests })) requests/s, p99 "
                + time(all.latency()) + "; "
                + (operations.repairBytes == 0
                    ? "nothing to repair"
                    : "\(Amounts.human(operations.repairBytes)) to copy, "
                        + "\(Amounts.human(operations.copyRate))/s"),
            "",
        ]
        /// As many rows as the screen has room for.
        func add(_ head: [String], _ rows: [[String]], _ room: Int) {
            let shown = rows.prefix(rows.count <= room ? room : room - 1)
            let more = rows.count > shown.count ? ["… \(rows.count - shown.count) more"] : []
            lines += table([head] + shown).split(separator: "\n").map(String.init) + more + [""]
        }
        // Three headings and two blank lines.
        let room = share(
            height - lines.count - 5,
            among: [sample.servers.count, sample.requests.count, sample.clients.count])
        add(
            ["SERVER", "STATE", "USE", "REQ/S", "IN/S", "OUT/S", "P99", "SYNC P99", "CPU"],
            sorted(sample.servers).map { row in
                [
                    String(row.name.suffix(20)), String(row.state.prefix(8)),
                    row.usedPercent.map { "\($0) %" } ?? "-", rate(row.requests),
                    bytes(row.received), bytes(row.sent), time(row.times.latency()),
                    time(row.syncs.latency()), "\(Int(row.processTime)) %",
                ]
            }, room[0])
        add(
            ["OPERATION", "REQ/S", "P50", "P99"],
            sorted(sample.requests).map { row in
                [
                    row.name, rate(row.requests), time(row.times.latency(50)),
                    time(row.times.latency()),
                ]
            }, room[1])
        add(
            ["CLIENT", "REQ/S", "BYTES/S"],
            sorted(sample.clients).map {
                [$0.name.printable, rate($0.requests), bytes($0.received)]
            },
            room[2])
        return lines.dropLast()
    }
}

/// The terminal, for as long as the command has it.
private final class Screen {
    private var before = termios()

    init() {
        tcgetattr(0, &before)
        var raw = before
        raw.c_lflag &= ~tcflag_t(ICANON | ECHO | ISIG)
        tcsetattr(0, TCSANOW, &raw)
        write("\u{1B}[?1049h\u{1B}[?25l")
    }
    func leave() {
        write("\u{1B}[?25h\u{1B}[?1049l")
        tcsetattr(0, TCSANOW, &before)
    }

    var size: (width: Int, height: Int) {
        var size = winsize()
        guard ioctl(1, UInt(TIOCGWINSZ), &size) == 0, size.ws_col > 0, size.ws_row > 0 else {
            return (80, 24)
        }
        return (Int(size.ws_col), Int(size.ws_row))
    }

    /// The next key; nil: none came in time.
    func key(until end: Instant) -> Character? {
        while Clock.now < end {
            var byte: UInt8 = 0
            if isReady(0, for: POLLIN), read(0, &byte, 1) == 1 {
                return Character(Unicode.Scalar(byte))
            }
        }
        return nil
    }

    func show(_ lines: [String]) {
        write(
            "\u{1B}[H" + lines.prefix(size.height).map { $0 + "\u{1B}[K" }.joined(separator: "\r\n")
                + "\u{1B}[J")
    }
    private func write(_ text: String) {
        let bytes = Array(text.utf8)
        _ = bytes.withUnsafeBytes { Glibc.write(1, $0.baseAddress, $0.count) }
    }
}
