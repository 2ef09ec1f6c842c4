// `martlet snapshot send|receive`.

import ArgumentParser
import Base
import Glibc
import MartletAdmin
import MartletKit
import VolumeTools

struct SnapshotSend: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "send", abstract: "Write a snapshot to standard output as a stream.",
        discussion: """
            Pipe the stream into `martlet snapshot receive` for another cell, or store it in a \
            file. It is neither compressed nor encrypted. The summary goes to standard error. \
            For regular copies, use `martlet volume replicate`.
            """)

    @OptionGroup var arguments: SnapshotArguments
    @Option(help: "Send only the changes since this snapshot, which the receiver must have.")
    var from: String?
    @Option(help: "Hold both snapshots with this tag, and release it from older ones.")
    var hold: String?
    @Option(help: "Omit the data before this position, which an interrupted receive has printed.")
    var resume: String?
    @Flag(help: "Include the snapshot's kind, so that the mirror's schedule can expire it.")
    var withTimes = false

    mutating func run() throws {
        let (path, name) = (try PathArgument(arguments.path), arguments.name)
        let tag = try hold.map { try snapshotName($0, "--hold") }
        guard let start = resume.map(StreamPosition.init(token:)) ?? .start else {
            throw MartletError(
                .usage, "--resume '\(resume ?? "")': expected the position in martlet volume list")
        }
        guard from != name else { throw MartletError(.usage, "--from must name another snapshot") }
        guard !StandardOutput.isTerminal else {
            throw MartletError(.usage, "the stream is binary; redirect it to a file or a pipe")
        }
        let (objects, bytes) = try arguments.cell.runTool("snapshot send", needs: .backup) {
            service, progress in
            let volume = try path.volume(service).status
            let sender = StreamSender(
                try service.snapshot(name, of: volume),
                from: try from.map { try service.snapshot($0, of: volume) }, of: volume,
                withKind: withTimes, service, progress)
            let objects = try sender.send(from: start, holding: tag) {
                (bytes) throws(MartletError) in
                try bytes.withUnsafeBytes { bytes in
                    Result { () throws(MartletError) in
                        try LocalStream.write(bytes, to: 1, "standard output") {
                            progress.state.isInterrupted
                        }
                    }
                }.get()
            }
            return (objects, progress.state.bytes)
        }
        let json = JSON(["schema": 1, "snapshot": name, "objects": objects, "bytes": bytes])
        write(
            error: arguments.json
                ? json.encoded(indented: true)
                : "sent \(name): \(objects) objects, \(Amounts.human(bytes)) of data")
    }
}

struct SnapshotReceive: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "receive", abstract: "Read a snapshot from standard input into a volume.",
        discussion: """
            The first stream must be a full one, and needs an empty volume. The volume becomes a \
            mirror, which is read-only until `martlet volume promote`. Its files change only when \
            a stream has arrived completely. An interrupted stream can be repeated or resumed. \
            Exits with 3 if the snapshot has arrived, but some of the mirror cannot be read.
            """)

    @Argument(help: "The volume.")
    var path: String
    @Flag(help: "Accept an older base, or a full stream for a mirror. A snapshot keeps the state.")
    var force = false
    @Flag(help: "Print JSON.")
    var json = false
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        let argument = try PathArgument(path)
        guard isatty(0) != 1 else {
            throw MartletError(.usage, "standard input must be a stream of martlet snapshot send")
        }
        let (path, result, bytes) = try withProgress { progress in
            let admin = try cell.admin("snapshot receive")
            defer { admin.close() }
            let service = VolumeService(admin.fileSystem)
            let (path, volume) = try argument.volume(service, force ? .destroying : .existing)
            var input = StandardInput(progress: progress)
            var receiver = try StreamReceiver(into: volume, isForced: force, service, progress) {
                try input.read($0)
            }
            let result = try receiver.receive()
            try MirrorLosses(at: path, admin, patience: cell.interval).requireNone(
                after: result.snapshot.name,
                repair: "run martlet volume replicate at the source, or send a new snapshot "
                    + "without --from to martlet snapshot receive --force")
            return (path, result, progress.state.bytes)
        }
        if json {
            return print(json: [
                "volume": path.text, "snapshot": result.snapshot.name, "objects": result.objects,
                "bytes": bytes, "previous": result.safety?.name,
            ])
        }
        print(
            "received \(result.snapshot.name.shown): \(result.objects) objects, "
                + "\(Amounts.human(bytes)) of data"
                + (result.safety.map { "; snapshot \($0.name) has the previous state" } ?? ""))
    }
}

/// Buffered reads that notice an interruption while they wait.
private struct StandardInput {
    private let progress: ToolProgress
    private var buffer = [UInt8](repeating: 0, count: 256 << 10)
    private var unread = 0..<0

    init(progress: ToolProgress) { self.progress = progress }

    /// Returns fewer bytes only at the end of the input.
    mutating func read(_ count: Int) throws(MartletError) -> [UInt8] {
        var bytes: [UInt8] = []
        bytes.reserveCapacity(count)
        while bytes.count < count {
            if unread.isEmpty, try !refill() { break }
            let part = unread.prefix(count - bytes.count)
            bytes += buffer[part]
            unread = part.upperBound..<unread.upperBound
        }
        return bytes
    }

    private mutating func refill() throws(MartletError) -> Bool {
        while true {
            try progress.check()
            guard isReady(0, for: POLLIN) else { continue }
            let count = Glibc.read(0, &buffer, buffer.count)
            if count >= 0 {
                unread = 0..<count
                return count > 0
            }
            if errno != EINTR, errno != EAGAIN {
                throw MartletError(errno: errno, "standard input")
            }
        }
    }
}
