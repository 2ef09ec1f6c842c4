// Many clients of a running cell, each with directories for itself, that make and sync files again
// and again. Who kills the leader meanwhile sees in the longest of these calls how long a change of
// leader is for them all.

import Base
import Client
import ClientSessions
@preconcurrency import Glibc
import Wire

struct ClientsBench: Sendable {
    /// So many of them do something at once.
    private static let active = 64
    private static let seconds = 20.0
    private static let directories = 16

    private let clients: [FileSystem]

    /// Each client has threads and connections of its own.
    init(_ target: CellTarget, count: Int) {
        var files = rlimit(rlim_cur: 0, rlim_max: 0)
        getrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &files)
        files.rlim_cur = files.rlim_max
        setrlimit(__rlimit_resource_t(RLIMIT_NOFILE.rawValue), &files)
        clients = (0..<count).map { _ in
            FileSystem(target: target, options: ClientOptions(label: "bench", usesJournal: true))
        }
    }

    func run() throws {
        let run = UInt32.random(in: 0 ... .max)
        let homes = clients.indices.map { Array("client-\(run)-\($0)".utf8) }
        _ = try each { client, _ in
            try clients[client].connect()
            let home = try make(.directory, in: .root, homes[client], client)
            for number in 0..<Self.directories {
                _ = try make(.directory, in: home, Array("\(number)".utf8), client)
            }
            try clients[client].syncNames()
        }
        print("\(clients.count) clients are there; for \(Int(Self.seconds)) s they make files")
        let end = ContinuousClock.now + .seconds(Self.seconds)
        let latencies = try each { client, round in
            let home = try clients[client].lookup(.root, homes[client]).inode
            _ = try make(.file, in: home, Array("file-\(round)".utf8), client)
            try clients[client].syncNames()
        } until: {
            ContinuousClock.now > end
        }
        print("lookup, create and sync, \(Self.active) at a time: \(latencies)")
    }

    /// Calls `body` for each client, or in turn for all until it is time.
    private func each(
        _ body: @escaping @Sendable (Int, Int) throws -> Void,
        until isOver: (@Sendable () -> Bool)? = nil
    ) throws -> Latencies {
        try MetadataBench.threads(Self.active) { thread in
            var latencies: [Duration] = []
            for round in 0... {
                for client in stride(from: thread, to: clients.count, by: Self.active) {
                    if isOver?() ?? false { return latencies }
                    let start = ContinuousClock.now
                    try body(client, round)
                    latencies.append(ContinuousClock.now - start)
                }
                if isOver == nil { break }
            }
            return latencies
        }
    }
    private func make(
        _ kind: FileKind, in parent: InodeID, _ name: [UInt8], _ client: Int
    ) throws -> InodeID {
        try clients[client].makeNode(
            parent, name, kind: kind, mode: 0o755, user: 0, group: 0, device: 0
        ).inode
    }
}
