// `martlet top`: the current load, on a terminal or as a stream of JSON.

import ArgumentParser
import Base
import Glibc
import MartletAdmin
import MartletKit
import Platform

extension TopTable.Order: ExpressibleByArgument {}

struct TopCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "top", abstract: "Show the current load by server, operation and client.",
        discussion: """
            On a terminal, press n, r or p to sort by name, requests or p99 latency, and q to \
            quit. The servers count the requests, so calls that a mount serves from its cache are \
            not included.
            """)

    @Option(help: "Seconds between samples.")
    var interval: Double = 2
    @Option(help: "Exit after this many samples.")
    var count: Int?
    @Option(help: "The sort order.")
    var sort = TopTable.Order.requests
    @OptionGroup var cell: CellOptions
    @Flag(help: "Print one line of JSON per sample.")
    var json = false

    func validate() throws {
        if !(interval >= 0.1 && interval <= 3_600) {
            throw ValidationError("--interval must be from 0.1 to 3600 seconds")
        }
    }

    mutating func run() throws {
        let admin = try cell.admin("top")
        defer { admin.close() }
        // 32 descriptors remain for other uses.
        let sampler = try TopSampler(admin, serverLimit: raiseDescriptorLimit() - 32)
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
                    case "q", "\u{3}": return
                    default: break
                    }
                }
            } else {
                usleep(UInt32(interval * 1e6))
            }
            let sample = try sampler.next()
            shown += 1
            if json {
                print(sample.json.encoded())
            } else {
                let size = screen?.size ?? (width: 80, height: 1_000)
                let text = TopTable.text(sample, sort, size.height).map { line in
                    String(line.prefix(size.width))
                }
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
