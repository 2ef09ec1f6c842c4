// The options, the progress bar and the summary of `put` and `get`.

import ArgumentParser
import Base
import Glibc
import MartletAdmin
import MartletKit
import Platform

/// The options of put and get.
struct TransferFlags: ParsableArguments {
    static let rules = """
        Modes, times, ACLs, extended attributes, links and holes are preserved, and so are owners \
        and groups as far as the caller may set them. An existing top directory keeps its own. In \
        a tree, files that are already identical are skipped, so an interrupted copy can be \
        repeated.
        """

    @Flag(name: [.customShort("r"), .long], help: "Copy directories recursively.")
    var recursive = false
    @Option(name: .shortAndLong, help: "Number of files to copy in parallel.")
    var jobs = 8
    @Flag(inversion: .prefixedNo, help: "Read each copy back and compare checksums.")
    var verify = true
    @Flag(name: .shortAndLong, help: "Also replace identical and write-protected files.")
    var force = false
    @Flag(
        name: .shortAndLong,
        help: "In a tree, skip files with the same size and time without comparing their content.")
    var update = false
    @Flag(name: .shortAndLong, help: "Do not show the progress or the summary.")
    var quiet = false
    @Flag(help: "Print the summary as JSON.")
    var json = false

    var options: TransferOptions {
        TransferOptions(
            recursive: recursive, verify: verify, skipUnchanged: !force, update: update,
            force: force, jobs: jobs)
    }

    func validate() throws {
        if force, update { throw ValidationError("give either --force or --update") }
        if !(1...64).contains(jobs) { throw ValidationError("--jobs must be from 1 to 64") }
    }
}

final class TransferDisplay: Sendable {
    let progress = TransferProgress { error in
        if error.errno == EPIPE { StandardOutput.endWithoutReader() }
        write(error: "martlet: \(error.message)")
    }
    private let isQuiet: Bool
    private let isJSON: Bool
    private let start = BootClock.now()
    private let line: ProgressLine

    convenience init(_ flags: TransferFlags) { self.init(isQuiet: flags.quiet, isJSON: flags.json) }

    /// From now on a signal stops the transfer; see `onInterruption`.
    init(isQuiet: Bool, isJSON: Bool) {
        (self.isQuiet, self.isJSON) = (isQuiet, isJSON)
        line = ProgressLine(isWanted: !isQuiet && !isJSON)
        onInterruption { [progress] in
            progress.stop(
                MartletError(.interrupted, "interrupted; run the command again to copy the rest"))
        }
    }

    /// Runs the transfer, with a progress bar on a terminal, and disconnects.
    func run(on cell: Cell, _ transfer: (Cell) throws -> Void) rethrows {
        defer { cell.disconnect() }
        line.show(from: (time: start, bytes: 0 as UInt64, rate: 0.0)) { [progress] last in
            let (state, now) = (progress.state, BootClock.now())
            let current = Double(state.summary.bytes - last.bytes) / (now - last.time).seconds
            let rate = last.rate == 0 ? current : 0.8 * last.rate + 0.2 * current
            last = (now, state.summary.bytes, rate)
            return Self.bar(state, rate)
        }
        try transfer(cell)
    }

    private static func bar(_ state: TransferProgress.State, _ rate: Double) -> String {
        let (done, total) = (state.summary.bytes + state.bytesSkipped, state.bytesFound)
        let share =
            Double(min(done, total)) / Double(max(1, total))
        let filled = Int(share * 20)
        let bar = String(repeating: "#", count: filled) + String(repeating: ".", count: 20 - filled)
        let rest = Double(total - min(total, done))
        let left =
            !state.isWalkComplete
            ? "counting" : rate < 1 ? "-" : duration(Int64((rest / rate).rounded(.up)))
        return
            "[\(bar)] \(Amounts.human(done)) of \(Amounts.human(total))"
            + "  \(Amounts.human(UInt64(max(0, rate))))/s  \(left)  \(state.summary.files) files"
    }

    private static func duration(_ seconds: Int64) -> String {
        func two(_ value: Int64) -> String { value < 10 ? "0\(value)" : "\(value)" }
        return "\(seconds / 3_600):\(two(seconds / 60 % 60)):\(two(seconds % 60))"
    }

    /// Prints the summary, and throws unless everything was copied.
    func finish(_ verb: String, toStandardError: Bool = false) throws(MartletError) {
        let show: (String) -> Void = toStandardError ? { write(error: $0) } : { print($0) }
        line.finish()
        let state = progress.state
        let (summary, failures) = (state.summary, state.failures)
        let seconds = (BootClock.now() - start).seconds
        if isJSON {
            show(json(state, seconds).encoded(indented: true))
        } else if !isQuiet, summary.objects > 0 {
            let rate = UInt64(Double(summary.bytes) / max(seconds, 0.001))
            show(
                "\(verb) \(summary.files) files, \(summary.directories) directories, "
                    + "\(summary.links) links; \(summary.skipped) unchanged; "
                    + "\(Amounts.human(summary.bytes)) in \(Amounts.decimal(seconds, places: 1)) s "
                    + "(\(Amounts.human(rate))/s)")
        }
        if let reason = state.stopReason { throw reason }
        guard let first = failures.first?.error else { return }
        if summary.objects == 0, failures.count == 1 {
            throw MartletError(first.status, "nothing was copied")
        }
        throw MartletError(
            summary.objects > 0 ? .partlyDone : .failed,
            "\(failures.count) of the objects could not be copied completely; first error: "
                + first.message
        )
    }

    private func json(_ state: TransferProgress.State, _ seconds: Double) -> JSON {
        let summary = state.summary
        return JSON([
            "schema": 1, "files": summary.files, "directories": summary.directories,
            "links": summary.links, "skipped": summary.skipped, "bytes": summary.bytes,
            "seconds": seconds,
            "failures": state.failures.map { JSON(["id": $0.path, "message": $0.error.message]) },
        ])
    }
}
