// What follows `-o` in mount commands and fstab.

import Base
import MartletAdmin
import MartletKit
import Mount
import Platform
import Transport

/// Mount options, checked.
struct MountOptions: Sendable {
    /// Bytes of the client's block cache.
    var cache = (64 << 20) * Resources.scale
    /// Bytes that may be written but not acknowledged.
    var buffer = 64 << 20
    /// A size that was given is fixed.
    var bufferGrowth = Resources.scale
    var key: String?
    var log: String?
    /// Where it tells Prometheus how it is.
    var metrics: String?
    /// Seconds to wait for the cell before mounting.
    var deadline: Double?
    /// `bg`: after the deadline, a background process keeps trying.
    var keepsTrying = false
    /// `keeper`: a parent process replaces the mount process, up to this many crashes in a minute.
    var crashLimit: Int?
    /// `exclusive`: no other mount of the directory may have the same group.
    var exclusiveGroup: UInt32?
    /// Those that every file system has.
    var system = SystemOptions()
    /// All that were given, as they were given.
    var words: [String] = []

    /// Whether programs may start although the mount is missing.
    var isOptional: Bool { keepsTrying || words.contains("nofail") }

    static let longestDeadline = 3_650 * 86_400.0
    private static let own = [
        "cache=SIZE", "buffer=SIZE", "key=FILE", "log=FILE", "metrics=HOST:PORT",
        "deadline=TIME", "bg", "keeper", "exclusive",
    ]
    /// The options that a restart can change.
    static let restartable = ["cache", "buffer", "key", "writeback", "nowriteback"]

    /// `isSloppy`: drops words that it does not know (`mount -s`).
    init(_ text: String, isSloppy: Bool = false) throws(MartletError) {
        guard let given = SystemOptions.split(text) else {
            throw MartletError(.usage, "mount options '\(text)': unterminated quote")
        }
        for word in given {
            if try add(word) {
                words.append(word)
            } else if !isSloppy {
                throw Self.unknown(word)
            }
        }
    }

    private mutating func add(_ word: String) throws(MartletError) -> Bool {
        let parts = word.split(separator: "=", maxSplits: 1).map(String.init)
        let value = parts.count > 1 ? parts[1].unquoted : ""
        switch parts.first {
        case "key", "keyfile": key = value
        case "log": log = value
        case "metrics": metrics = NetworkName(value, defaultPort: 7_429)?.description ?? value
        case "deadline":
            let seconds = Double(
                try Amounts.seconds(value, of: "mount option deadline", isTimeout: true))
            guard seconds > 0, seconds <= Self.longestDeadline else {
                throw MartletError(.usage, "mount option '\(word)': must be from 1s to 3650d")
            }
            deadline = seconds
        case "exclusive":
            guard let group = word == "exclusive" ? 0 : UInt32(value) else {
                throw MartletError(
                    .usage, "mount option '\(word)': the group must be from 0 to \(UInt32.max)")
            }
            exclusiveGroup = group
        case "bg" where word == "bg", "fg" where word == "fg": keepsTrying = word == "bg"
        default: return try tune(word) ? true : system.add(word)
        }
        return true
    }

    private mutating func tune(_ word: String) throws(MartletError) -> Bool {
        do throws(TuningOption.InvalidValue) {
            switch try TuningOption(word) {
            case .cache(let bytes): cache = bytes
            case .buffer(let bytes): (buffer, bufferGrowth) = (bytes, 1)
            case .keeper(let limit): crashLimit = limit
            case nil: return false
            }
            return true
        } catch {
            throw MartletError(.usage, error.message)
        }
    }

    /// The first key or mode that a mount process with these arguments lacks. mount(8) repeats the
    /// options of fstab in a remount, so other differences must not fail it.
    func firstChange(from arguments: [String]) -> String? {
        guard !arguments.isEmpty else { return nil }
        let lists = zip(arguments, arguments.dropFirst()).filter { $0.0 == "-o" }.map(\.1)
        let running = lists.flatMap { SystemOptions.split($0) ?? [] }.map {
            $0.replacing("\"", with: "")
        }
        return words.first {
            ["key", "writeback", "nowriteback"].contains(Self.name(of: $0))
                && !running.contains($0.replacing("\"", with: ""))
        }
    }

    /// The name of an option, without its value.
    static func name(of word: String) -> String {
        let name = String(word.prefix { $0 != "=" })
        return name == "keyfile" ? "key" : name
    }

    private static func unknown(_ word: String) -> MartletError {
        let names = own.map(name(of:)) + SystemOptions.names
        return MartletError(
            .usage,
            "unknown mount option '\(word)'.\(NearestName.hint(for: name(of: word), of: names))"
                + "\nOptions: \((own + SystemOptions.usual).joined(separator: " "))")
    }
}
