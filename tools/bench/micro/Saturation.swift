// Loads a metadata server through its own protocol, with a fixed number of requests in flight on
// each connection. tools/bench/leader drives it, and measures the server meanwhile.
//
// Each line of standard input starts a phase: `lookups|creates CONNECTIONS DEPTH SECONDS [LIMIT]`.
// The program answers with the completed operations, the seconds, and the longest latency.

import Base
@preconcurrency import Glibc
import NIOCore
import Transport

enum NameOperation { case lookup, create, makeDirectory }

/// A session on a connection of its own. Both file systems give their root the inode number 1.
protocol LoadSession: AnyObject, Sendable {
    /// Runs on the event loop. `done` receives the inode; a failure ends the program.
    func start(
        _ operation: NameOperation, _ name: [UInt8], in directory: UInt64,
        done: @escaping (UInt64) -> Void)
}

func fail(_ reason: String) -> Never {
    fputs("bench: \(reason)\n", stderr)
    exit(1)
}

final class Saturation: @unchecked Sendable {
    typealias Connect = (any EventLoop) throws -> any LoadSession

    private struct Phase {
        let isLookup: Bool
        let end: NIODeadline
        var unsent: Int
        var inFlight = 0
        var completed = 0
        var longest = TimeAmount.zero
        let finished: EventLoopPromise<Void>
    }

    private let loops = EventLoops("load")
    private let loop: any EventLoop
    private let connect: Connect
    private var random = SeededRandom(seed: .random(in: 0 ... .max))
    /// Each client creates files in a directory of its own, and all look up the same names.
    private var clients: [(session: any LoadSession, directory: UInt64)] = []
    private var shared: (directory: UInt64, names: [[UInt8]]) = (1, [])
    private var phase: Phase?

    init(_ connect: @escaping Connect) { (self.connect, loop) = (connect, loops.next()) }

    func run(names: Int) throws {
        let first = try connect(loop)
        shared.directory = try call(first, .makeDirectory, newName(), in: 1)
        shared.names = (0..<names).map { _ in newName() }
        for start in stride(from: 0, to: names, by: 512) {
            let created = shared.names[start...].prefix(512).map {
                begin(first, .create, $0, in: shared.directory)
            }
            try EventLoopFuture.andAllSucceed(created, on: loop).wait()
        }
        while let words = readLine()?.split(separator: " ") {
            guard words.count >= 4, ["lookups", "creates"].contains(words[0]),
                let connections = Int(words[1]), let depth = Int(words[2]),
                let length = Double(words[3]), let limit = words.count > 4 ? Int(words[4]) : .max,
                min(connections, depth, limit) > 0
            else { fail("expected lookups|creates CONNECTIONS DEPTH SECONDS [LIMIT]") }
            while clients.count < connections {
                let session = try connect(loop)
                clients.append((session, try call(session, .makeDirectory, newName(), in: 1)))
            }
            let (start, finished) = (seconds(CLOCK_MONOTONIC), loop.makePromise(of: Void.self))
            phase = Phase(
                isLookup: words[0] == "lookups", end: .now() + .microseconds(Int64(length * 1e6)),
                unsent: limit, finished: finished)
            loop.execute {
                for request in 0..<min(limit, connections * depth) {
                    self.send(by: request % connections, at: .now())
                }
            }
            try finished.futureResult.wait()
            guard let phase else { return }
            let longest = Double(phase.longest.nanoseconds) / 1e9
            print(phase.completed, seconds(CLOCK_MONOTONIC) - start, longest)
        }
    }

    private func newName() -> [UInt8] { Array(String(random.next() >> 4, radix: 32).utf8) }

    private func call(
        _ session: any LoadSession, _ operation: NameOperation, _ name: [UInt8],
        in directory: UInt64
    ) throws -> UInt64 {
        try begin(session, operation, name, in: directory).wait()
    }

    private func begin(
        _ session: any LoadSession, _ operation: NameOperation, _ name: [UInt8],
        in directory: UInt64
    ) -> EventLoopFuture<UInt64> {
        let inode = loop.makePromise(of: UInt64.self)
        loop.execute { session.start(operation, name, in: directory) { inode.succeed($0) } }
        return inode.futureResult
    }

    private func send(by client: Int, at start: NIODeadline) {
        phase?.unsent -= 1
        phase?.inFlight += 1
        let (session, own) = clients[client]
        let done = { (_: UInt64) in self.complete(by: client, since: start) }
        guard phase?.isLookup == true else {
            return session.start(.create, newName(), in: own, done: done)
        }
        let name = shared.names[random.below(shared.names.count)]
        session.start(.lookup, name, in: shared.directory, done: done)
    }

    private func complete(by client: Int, since start: NIODeadline) {
        guard var current = phase else { return }
        let now = NIODeadline.now()
        current.inFlight -= 1
        current.completed += 1
        current.longest = max(current.longest, now - start)
        phase = current
        if now < current.end, current.unsent > 0 {
            send(by: client, at: now)
        } else if current.inFlight == 0 {
            current.finished.succeed()
        }
    }
}
