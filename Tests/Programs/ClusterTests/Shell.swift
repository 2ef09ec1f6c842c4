// Processes of tests, with a deadline each.

import Base
import Glibc

/// What went wrong outside of an expectation.
struct TestFailure: Error, CustomStringConvertible {
    var description: String
    init(_ description: String) { self.description = description }
}

/// The folder of the sources.
let sources = "/" + #filePath.split(separator: "/").dropLast(4).joined(separator: "/")

/// How a process ended and what it said.
struct Outcome {
    var status: Int32
    var output: String
    var errors: String
}

/// A process that a test started.
final class Running {
    let pid: pid_t
    private let command: String
    private let outputPath: String
    private var result: Outcome?

    init(_ words: [String], environment: [String: String] = [:]) throws {
        command = words.joined(separator: " ")
        outputPath = "\(Cell.root)/output-\(getpid())-\(Running.next())"
        var actions = posix_spawn_file_actions_t()
        posix_spawn_file_actions_init(&actions)
        defer { posix_spawn_file_actions_destroy(&actions) }
        posix_spawn_file_actions_addopen(&actions, 0, "/dev/null", O_RDONLY, 0)
        for (number, suffix) in [(1, ".out"), (2, ".err")] as [(Int32, String)] {
            posix_spawn_file_actions_addopen(
                &actions, number, outputPath + suffix, O_WRONLY | O_CREAT | O_TRUNC, 0o600)
        }
        var attributes = posix_spawnattr_t()
        posix_spawnattr_init(&attributes)
        defer { posix_spawnattr_destroy(&attributes) }
        // Threads that run tests have signals blocked.
        var none = sigset_t()
        sigemptyset(&none)
        posix_spawnattr_setsigmask(&attributes, &none)
        posix_spawnattr_setflags(
            &attributes, Int16(POSIX_SPAWN_SETPGROUP | POSIX_SPAWN_SETSIGMASK))
        var arguments = words.map { strdup($0) } + [nil]
        defer { for argument in arguments { free(argument) } }
        var variables = Running.variables(environment).map { strdup($0) } + [nil]
        defer { for variable in variables { free(variable) } }
        var child: pid_t = 0
        let spawned = posix_spawnp(&child, words[0], &actions, &attributes, &arguments, &variables)
        guard spawned == 0 else { throw TestFailure("\(words[0]): errno \(spawned)") }
        pid = child
    }

    /// A process that nobody waits for any more is ended.
    deinit {
        if isRunning { destroy() }
    }

    /// Kills it with its children and waits a while: what hangs in the kernel stays behind.
    private func destroy() {
        kill(-pid, SIGKILL)
        _ = poll(limit: 10) { !isRunning }
    }

    private static func variables(_ changes: [String: String]) -> [String] {
        var all: [String] = []
        var pointer = environ
        while let variable = pointer.pointee {
            let text = String(cString: variable)
            let name = text.prefix { $0 != "=" }
            if changes[String(name)] == nil { all.append(text) }
            pointer += 1
        }
        return all + changes.map { "\($0.key)=\($0.value)" }
    }

    nonisolated(unsafe) private static var count = 0
    private static func next() -> Int {
        count += 1
        return count
    }

    var isRunning: Bool {
        if result != nil { return false }
        var status: Int32 = 0
        guard waitpid(pid, &status, WNOHANG) == pid else { return true }
        finish(status)
        return false
    }

    func signal(_ number: Int32) { if isRunning { kill(pid, number) } }

    /// Waits for its end; after `limit` seconds it is killed, with its children, and that is an
    /// error.
    func wait(limit: Double = 120) throws -> Outcome {
        guard poll(limit: limit, { !isRunning }), let result else {
            destroy()
            let report = result == nil ? "\(command), which could not be killed" : Self.lastReport
            throw TestFailure("no end after \(limit) s: \(report)")
        }
        return result
    }

    /// Waits for its end; anything but status 0 is an error.
    @discardableResult func succeed(limit: Double = 120) throws -> Outcome {
        let outcome = try wait(limit: limit)
        guard outcome.status == 0 else { throw TestFailure(report(outcome)) }
        return outcome
    }

    /// The report of the process that ended last. The tests of one process run one at a time.
    nonisolated(unsafe) private(set) static var lastReport = ""

    private func report(_ outcome: Outcome) -> String {
        "status \(outcome.status): \(command)\n"
            + "\(outcome.output.suffix(4_000))\(outcome.errors.suffix(4_000))"
    }

    private func finish(_ status: Int32) {
        let code = status & 0x7F == 0 ? (status >> 8) & 0xFF : 128 + (status & 0x7F)
        let outcome = Outcome(
            status: code, output: readText(outputPath + ".out"),
            errors: readText(outputPath + ".err"))
        result = outcome
        // An expectation about the status alone would not show the output. tools/test prints these
        // lines only for tests that fail.
        let text = report(outcome)
        if exchange(&Self.lastReport, with: text) != text, code != 0 {
            _ = write(STDERR_FILENO, text + "\n", text.utf8.count + 1)
        }
        unlink(outputPath + ".out")
        unlink(outputPath + ".err")
    }
}

/// Runs a program to its end; anything but status 0 is an error.
@discardableResult
func run(
    _ words: [String], environment: [String: String] = [:], limit: Double = 120
) throws -> Outcome {
    try Running(words, environment: environment).succeed(limit: limit)
}

/// Opens a file for reading, and drops the cached pages that would hide what the servers store.
func openUncached(_ path: String) -> Int32 {
    let file = open(path, O_RDONLY | O_CLOEXEC)
    if file >= 0 { posix_fadvise(file, 0, 0, POSIX_FADV_DONTNEED) }
    return file
}

/// The content of a file; empty if it can't be read.
func readBytes(_ path: String) -> [UInt8] {
    let file = openUncached(path)
    guard file >= 0 else { return [] }
    defer { close(file) }
    var bytes: [UInt8] = []
    var buffer = [UInt8](repeating: 0, count: 1 << 20)
    while true {
        let count = read(file, &buffer, buffer.count)
        if count <= 0 { return bytes }
        bytes += buffer[..<count]
    }
}

func readText(_ path: String) -> String { String(decoding: readBytes(path), as: UTF8.self) }

/// Writes a whole file, and syncs it if told to.
func writeFile(_ path: String, _ bytes: [UInt8], sync: Bool = false) throws {
    let file = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0o644)
    guard file >= 0 else { throw TestFailure("\(path): errno \(errno)") }
    var rest = bytes[...]
    while !rest.isEmpty {
        let count = rest.withUnsafeBytes { write(file, $0.baseAddress, $0.count) }
        guard count > 0 else {
            let code = errno
            close(file)
            throw TestFailure("writing \(path): errno \(code)")
        }
        rest = rest.dropFirst(count)
    }
    if sync, fsync(file) != 0 { throw TestFailure("fsync \(path): errno \(errno)") }
    guard close(file) == 0 else { throw TestFailure("close \(path): errno \(errno)") }
}

/// Bytes that don't compress, made of a seed.
func noise(_ count: Int, seed: UInt64) -> [UInt8] {
    var random = SeededRandom(seed: seed)
    // A plain loop over words: these tests are not optimized.
    var words = [UInt64](repeating: 0, count: (count + 7) / 8)
    var index = 0
    while index < words.count {
        words[index] = random.next()
        index += 1
    }
    return words.withUnsafeBytes { Array($0.prefix(count)) }
}
