// `martlet top`: the current load, on a terminal or as a stream of JSON.

import ArgumentParser
import Base
import Glibc
import MartletAdmin
import MartletKit
import Platform

extension TopTable.Order: ExpressibleByArgument {}
extension TenantSelection.Grouping: ExpressibleByArgument {}

struct TopCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "top",
        abstract: "Show the current load by server, operation, client and tenant.",
        discussion: """
            On a terminal, press n, r or p to sort by name, requests or p99 latency, and q to \
            quit. Press t to show only the tenants, and b, s or m to sort them by traffic, stored \
            bytes or metadata. The servers count the requests, so calls that a mount serves from \
            its cache are not included.
            """)

    @Option(help: "Seconds between samples.")
    var interval: Double = 2
    @Option(help: "Exit after this many samples.")
    var count: Int?
    @Option(help: "The sort order.")
    var sort = TopTable.Order.requests
    @Flag(help: "Show only the table of tenants.")
    var tenants = false
    @Option(name: .customLong("by"), help: "Whether a tenant is a key, or a volume with its keys.")
    var grouping = TenantSelection.Grouping.key
    @Option(help: "Show the tenants whose key name or volume path contains this text.")
    var filter: String?
    @Option(help: "The most tenants in a sample.")
    var limit = TenantSelection.defaultLimit
    @OptionGroup var cell: CellOptions
    @Flag(help: "Print one line of JSON per sample.")
    var json = false

    func validate() throws {
        if limit < 1 { throw ValidationError("--limit must be at least 1") }
        if !(interval >= 0.1 && interval <= 3_600) {
            throw ValidationError("--interval must be from 0.1 to 3600 seconds")
        }
    }

    mutating func run() throws {
        let admin = try cell.admin("top", needs: .monitor)
        defer { admin.close() }
        // 32 descriptors remain for other uses.
        let sampler = try TopSampler(
            admin, serverLimit: raiseDescriptorLimit() - 32, withTenants: true)
        defer { sampler.close() }
        if sampler.omitsChunkServers {
            Warnings.report(
                "the cell has more disks than this process may open connections, so only the "
                    + "masters are sampled: raise the limit with ulimit -n")
        }
        let screen = json || !StandardOutput.isTerminal || isatty(0) == 0 ? nil : Screen()
        defer { screen?.leave() }
        var shown = 0
        while count.map({ shown < $0 }) ?? true {
            if let screen {
                let end = BootClock.now() + Interval(nanoseconds: Int64(interval * 1e9))
                while let key = screen.key(until: end) {
                    switch key {
                    case "n": sort = .name
                    case "r": sort = .requests
                    case "p": sort = .p99
                    case "b": sort = .traffic
                    case "s": sort = .stored
                    case "m": sort = .metadata
                    case "t": tenants.toggle()
                    case "q", "\u{3}": return
                    default: break
                    }
                }
            } else {
                usleep(UInt32(interval * 1e6))
            }
            let sample = try sampler.next(
                TenantSelection(by: grouping, order: sort, filter: filter ?? "", limit: limit))
            shown += 1
            if json {
                print(sample.json.encoded())
            } else {
                let size = screen?.size ?? (width: 80, height: 1_000)
                let lines =
                    tenants
                    ? TopTable.tenantText(
                        sample, width: size.width, height: screen == nil ? .max : size.height)
                    : TopTable.text(sample, sort, width: size.width, height: size.height)
                let text = lines.map { String($0.prefix(size.width)) }
                if let screen { screen.show(text) } else { print(text.joined(separator: "\n")) }
            }
        }
    }
}

/// The terminal in raw mode, on its alternate screen.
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

    /// The next key press; nil if there is none before `end`.
    func key(until end: Instant) -> Character? {
        while BootClock.now() < end {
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
