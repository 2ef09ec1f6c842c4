// A client with slow disks, few connections, hot files, and no leader.

import Base
import Client
import ClientData
import ClientSessions
import Platform
import Synchronization
import Testing
import Transport
import Wire

/// Allows one connection to a chunk server at a time, and has several event loops.
private final class NarrowConnector: ServerConnector {
    private final class Counted: ServerConnection {
        let connection: any ServerConnection
        let didClose: @Sendable () -> Void
        var isOpen: Bool { connection.isOpen }
        var version: UInt16 { connection.version }

        init(_ connection: any ServerConnection, didClose: @escaping @Sendable () -> Void) {
            (self.connection, self.didClose) = (connection, didClose)
        }
        func close() {
            didClose()
            connection.close()
        }
        func call(
            _ frame: Frame, timeout: Interval, isCancelled: () -> Bool
        ) throws(TransportError) -> Frame {
            try connection.call(frame, timeout: timeout, isCancelled: isCancelled)
        }
        func start(
            _ frame: Frame, timeout: Interval, isUrgent: Bool,
            isLast: @escaping @Sendable (Frame) -> Bool,
            receive: @escaping @Sendable (Result<Frame, TransportError>) -> Void
        ) {
            connection.start(
                frame, timeout: timeout, isUrgent: isUrgent, isLast: isLast, receive: receive)
        }
    }
    private let dialer: any ServerConnector
    let counts = Mutex((open: 0, most: 0, opened: 0))
    var isRestricted: Bool { false }
    var keyFingerprints: [UInt64] { [] }
    var connectionLimit: Int { 1 }

    init(_ target: CellTarget) {
        let identity = PeerIdentity(cell: target.cell, role: .client, node: 1)
        dialer = Dialer(credentials: Credentials(identity: identity, keys: target.keys), loops: 3)
    }
    func open(
        _ address: PeerAddress, expects: @escaping @Sendable (PeerIdentity) -> Bool,
        isCancelled: () -> Bool
    ) throws(TransportError) -> any ServerConnection {
        try dialer.open(address, expects: expects, isCancelled: isCancelled)
    }
    func open(
        _ address: PeerAddress, expects: @escaping @Sendable (PeerIdentity) -> Bool,
        result: @escaping @Sendable (Result<any ServerConnection, TransportError>) -> Void
    ) {
        counts.withLock { $0 = ($0.open + 1, max($0.most, $0.open + 1), $0.opened + 1) }
        dialer.open(address, expects: expects) { outcome in
            result(outcome.map { Counted($0) { self.counts.withLock { $0.open -= 1 } } })
        }
    }
    func shutDown() { dialer.shutDown() }
}

private func inParallel(_ count: Int, _ body: @escaping @Sendable (Int) throws -> Void) {
    let errors = Monitor<[String]>([])
    let threads = (0..<count).map { index in
        NamedThread("test") {
            do { try body(index) } catch { errors.withLock { $0.append("\(error)") } }
        }
    }
    for thread in threads { thread.join() }
    #expect(errors.withLock { $0 } == [])
}

@Suite(.serialized) struct LargeCellTests {
    private static let block = Limits.block
    private struct WrongContent: Error {}

    /// Creates a file of `count` bytes, all 7, that begin at `offset`.
    private func makeFile(in cell: FakeCell, count: Int, at offset: Int = 0) throws -> InodeID {
        let writer = try cell.client()
        defer { writer.close() }
        let file = try writer.make("file")
        try writer.write(file, [UInt8](repeating: 7, count: count), at: offset)
        try writer.flush(file)
        return file.inode
    }
    private func requestedBlocks(_ cell: FakeCell) -> [Int] {
        cell.state.withLock { $0.dataReads }.flatMap {
            Int($0.request.block)..<Int($0.request.block + $0.request.count)
        }
    }

    @Test("A slow disk gets each read and write once, also beyond the initial timeout")
    func slowDisk() throws {
        let cell = try FakeCell()
        let inode = try makeFile(in: cell, count: 64 * Self.block)
        let client = try cell.client()
        defer { client.close() }
        let file = try client.open(inode, options: OpenOptions(read: true, write: true)).0
        let before = cell.state.withLock { $0.writeRequests }
        // Only the primary may answer, so that its latency is the one measured.
        let primary = cell.state.withLock { Int($0.files[inode]!.chunks[0]!.set.rawValue) % 3 }
        cell.setFaults { $0.read = { server, _ in server == primary ? nil : .notServing } }
        for (first, latency) in [(10, 900), (30, 2_200)] {
            cell.setFaults { $0.diskLatency = .milliseconds(Int64(latency)) }
            inParallel(2) { thread in
                guard thread == 0 else {
                    try client.write(file, [1], at: (first + 30) * Self.block)
                    return try client.flush(file)
                }
                _ = try client.read(file, at: first * Self.block, count: 4 * Self.block)
            }
        }
        #expect(requestedBlocks(cell).sorted() == [10, 11, 12, 13, 30, 31, 32, 33])
        #expect(cell.state.withLock { $0.writeRequests } == before + 2)
    }

    @Test("Failed fetches are repeated in requests of several blocks")
    func failover() throws {
        let cell = try FakeCell()
        let inode = try makeFile(in: cell, count: 32 * Self.block)
        let client = try cell.client()
        defer { client.close() }
        let file = try client.open(inode, options: OpenOptions(read: true)).0
        let primary = cell.state.withLock { Int($0.files[inode]!.chunks[0]!.set.rawValue) % 3 }
        cell.setFaults { $0.ignoresRead = { $0 == primary } }
        let bytes = try client.read(file, at: 15 * Self.block, count: 17 * Self.block)
        #expect(bytes == [UInt8](repeating: 7, count: 17 * Self.block))
        let reads = cell.state.withLock { $0.dataReads }
        #expect(reads.count { $0.server == primary } == 9)
        // One block finds a replica, and the other 16 follow in pairs.
        #expect(reads.count { $0.server != primary } == 9)
    }

    @Test("With one connection for three servers, requests wait and none is repeated")
    func connectionLimit() throws {
        let cell = try FakeCell()
        let connector = NarrowConnector(cell.target)
        let options = ClientOptions(label: "test", cacheBytes: 0, deadline: .seconds(20))
        let client = FileSystem(
            masters: cell.target.masters, options: options, connector: connector)
        try client.connect()
        defer { client.close() }
        cell.setFaults { $0.diskLatency = .milliseconds(1) }
        inParallel(6) { thread in
            let file = try client.make("file\(thread)")
            for round in 0..<5 {
                let bytes = [UInt8(thread), UInt8(round)]
                try client.write(file, bytes, at: 0)
                try client.flush(file)
                guard try client.read(file, at: 0, count: 2) == bytes else { throw WrongContent() }
            }
        }
        #expect(connector.counts.withLock { $0.opened } > 6)
        #expect(connector.counts.withLock { $0.most } == 1)
        #expect(cell.state.withLock { $0.writes == 30 && $0.dataReads.count == 30 })
    }

    @Test("Read-ahead continues into the next chunk")
    func chunkBoundary() throws {
        let cell = try FakeCell()
        let start = Limits.chunk - 8 * Self.block
        let inode = try makeFile(in: cell, count: 16 * Self.block, at: start)
        let client = try cell.client()
        defer { client.close() }
        let file = try client.open(inode, options: OpenOptions(read: true)).0
        for index in 0..<8 {
            _ = try client.read(file, at: start + index * Self.block, count: Self.block)
        }
        #expect(cell.reaches { $0.dataReads.contains { $0.request.chunk.index == 1 } })
    }

    @Test("Readers of a hot file use all replicas, and backups must be as current as the primary")
    func hotFile() throws {
        let cell = try FakeCell()
        let inode = try makeFile(in: cell, count: 64 * Self.block)
        let primary = cell.state.withLock { Int($0.files[inode]!.chunks[0]!.set.rawValue) % 3 }
        let clients = try (0..<12).map { _ in try cell.client() }
        defer { for client in clients { client.close() } }
        let files = try clients.map {
            try $0.open(inode, options: OpenOptions(read: true, write: true)).0
        }
        cell.setFaults { $0.diskLatency = .milliseconds(60) }
        /// Returns the reads that backups have served.
        func readAll() -> [(server: Int, request: ReadRequest)] {
            cell.state.withLock { $0.dataReads = [] }
            inParallel(clients.count) { index in
                for block in [50, 10, 40, 20, 30] {
                    _ = try clients[index].read(
                        files[index], at: block * Self.block, count: Self.block)
                }
            }
            return cell.state.withLock { $0.dataReads }.filter { $0.server != primary }
        }
        #expect(Set(readAll().map(\.server)).count == 2)
        for (client, file) in zip(clients, files) { try client.write(file, [1], at: 0) }
        inParallel(clients.count) { try clients[$0].flush(files[$0]) }
        let committed = RecordNumber(rawValue: UInt64(cell.state.withLock { $0.writes }))
        let reads = readAll()
        #expect(!reads.isEmpty && reads.allSatisfy { $0.request.backupFrom == committed })
    }

    @Test("Every reader leaves a primary that is much slower than its backups are known to be")
    func degradedPrimary() throws {
        let cell = try FakeCell()
        let inode = try makeFile(in: cell, count: 64 * Self.block)
        let primary = cell.state.withLock { Int($0.files[inode]!.chunks[0]!.set.rawValue) % 3 }
        let clients = try (0..<12).map { _ in try cell.client() }
        defer { for client in clients { client.close() } }
        let files = try clients.map { try $0.open(inode, options: OpenOptions(read: true)).0 }
        cell.setFaults { $0.diskLatency = .milliseconds(600) }
        // The first read measures the primary, and the second one starts the choice.
        inParallel(clients.count) { index in
            for block in [50, 10, 40] {
                _ = try clients[index].read(files[index], at: block * Self.block, count: Self.block)
            }
        }
        let reads = cell.state.withLock { $0.dataReads }.filter { $0.server != primary }
        #expect(Set(reads.map(\.request.context.session)).count == clients.count)
    }

    @Test("Without a leader, the attempts of a client do not grow with its waiting threads")
    func election() throws {
        let cell = try FakeCell()
        let client = try cell.client()
        defer { client.close() }
        let file = try client.make("file")
        let attempts = Monitor(0)
        let end = BootClock.now() + .seconds(1)
        cell.setFaults { faults in
            faults.metadata = { _ in
                guard BootClock.now() < end else { return nil }
                attempts.withLock { $0 += 1 }
                return .notLeader(nil, .none)
            }
        }
        inParallel(32) { _ in _ = try client.statistics() }
        // Each thread may have sent one request before the first refusal.
        #expect(attempts.withLock { $0 } <= 32 + 25)
        try client.write(file, [1], at: 0)
        try client.flush(file)
        #expect(cell.state.withLock { $0.lastSession } == 1)
    }
}
