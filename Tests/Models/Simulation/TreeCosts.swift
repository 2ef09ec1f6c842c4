// Counts the serial round trips of the commands for trees, in the scenario "trees". A command that
// waited for each file, or for each directory, would exceed its bound.

import Base
import Client
import ClientAdmin
import ClientData
import MartletKit
import VolumeTools
import Wire

struct TreeCosts {
    private static let directories = 40
    private static let files = 240
    private static let bounds = [
        "verify": 50, "send": 40, "receive": 100, "send changes": 22, "receive changes": 110,
        "deleted restore": 22, "restore, removing": 38, "restore, adding": 34,
    ]

    private let admin: PromisesProgram
    private let service: VolumeService
    private var rounds: [(command: String, count: Int, requests: String)] = []

    init(_ admin: PromisesProgram) { (self.admin, service) = (admin, VolumeService(admin.files)) }

    /// Returns all counts if one exceeds its bound. Both volumes must be empty.
    mutating func excess(from source: VolumeStatus, to mirror: VolumeStatus) throws -> String? {
        let (service, admin) = (service, admin)
        let empty = try service.takeSnapshot("empty", of: source)
        let top = try admin.makeDirectory(0, in: source.volume.root)
        let homes = try (0..<Self.directories).map { try admin.makeDirectory($0, in: top) }
        func write(_ numbers: Range<Int>, length: Int) throws {
            for number in numbers {
                let content = PromisesProgram.content(number, length: length)
                try admin.put(number, content, in: homes[number % homes.count])
            }
        }
        try write(0..<Self.files, length: 100)
        let full = try service.takeSnapshot("full", of: source)
        try count("verify") { try Self.verify(below: top, service) }
        try transfer("", full, from: nil, source, mirror)
        try write(0..<Self.files / 10, length: 120)
        try transfer(
            " changes", service.takeSnapshot("next", of: source), from: full, source, mirror)
        try service.empty(top, ToolProgress())
        // A restore would wait until no client can still have the files open.
        admin.sleep(Limits.orphanTime)
        try count("deleted restore") {
            let path = RemotePath(names: source.path.pathNames)
            let result = try DeletedFiles(service, at: path).restore(.init(), ToolProgress())
            guard result.restored.count == Self.files + Self.directories else { throw FileError.io }
        }
        for (name, state) in [("removing", empty), ("adding", full)] {
            try count("restore, \(name)") {
                _ = try TreeRestore(source, service, ToolProgress()).restore(state)
            }
        }
        guard rounds.contains(where: { $0.count > Self.bounds[$0.command] ?? 0 }) else {
            return nil
        }
        return rounds.map { "\n  \($0.command): \($0.count) for \($0.requests)" }.joined()
    }

    private mutating func count(_ command: String, _ body: () throws -> Void) throws {
        let before = admin.process.roundTrips
        admin.process.sent = [:]
        try body()
        let requests = admin.process.sent.sorted(by: <).map { "\($1) \($0)" }.joined(
            separator: ", ")
        rounds.append((command, admin.process.roundTrips - before, requests))
    }

    private mutating func transfer(
        _ suffix: String, _ snapshot: VolumeSnapshot, from base: VolumeSnapshot?,
        _ source: VolumeStatus, _ mirror: VolumeStatus
    ) throws {
        var stream = ArraySlice<UInt8>()
        try count("send" + suffix) { [service] in
            stream = try service.stream(of: snapshot, from: base, in: source)
        }
        try count("receive" + suffix) { [service] in try service.receive(stream, into: mirror) }
    }

    /// The requests of one thread of `martlet verify`.
    private static func verify(below top: InodeID, _ service: VolumeService) throws {
        let (walk, client) = (try TreeWalk(below: top, service), service.fileSystem)
        var alike = 0
        while let entries = try walk.next() {
            let inodes = entries.map(\.attributes).filter { $0.kind == .file }.map(\.inode)
            let opened = try client.openTogether(inodes).map { try $0.get() }
            defer { opened.forEach(client.release) }
            try client.admin.verify(opened) { alike += $1.areAlike && $1.copies.count == 3 ? 1 : 0 }
        }
        guard alike == files else { throw FileError.io }
    }
}

extension VolumeService {
    func stream(of snapshot: VolumeSnapshot, from base: VolumeSnapshot?, in volume: VolumeStatus)
        throws(MartletError) -> ArraySlice<UInt8>
    {
        var bytes = ArraySlice<UInt8>()
        _ = try StreamSender(snapshot, from: base, of: volume, self, ToolProgress())
            .send(from: .start, holding: nil) { bytes += $0 }
        return bytes
    }

    @discardableResult func receive(
        _ stream: ArraySlice<UInt8>, into mirror: VolumeStatus, isForced: Bool = false
    ) throws(MartletError) -> VolumeSnapshot {
        var rest = stream
        var receiver = try StreamReceiver(into: mirror, isForced: isForced, self, ToolProgress()) {
            count in
            defer { rest = rest.dropFirst(count) }
            return Array(rest.prefix(count))
        }
        return try receiver.receive().snapshot
    }
}
