// The client's side of write leases, quotas and layers, against a volume in the fake cell.

import Base
import Client
import ClientData
import ClientSessions
import Synchronization
import Testing
import Wire

private let volume = VolumeID(rawValue: 3)
private let block = Limits.block

/// A client with one open file, and the content that the file should have.
private final class Writer {
    let cell: FakeCell
    let client: FileSystem
    let file: OpenFile
    var expected: [UInt8] = []

    init(label: VolumeID = volume) throws {
        cell = try FakeCell()
        cell.state.withLock { $0.volume.id = label }
        client = try cell.client(cacheBytes: 0)
        let options = OpenOptions(read: true, write: true)
        file = try client.create(
            .root, [0x66], mode: 0o644, user: 0, group: 0, exclusive: true, options: options
        ).0
    }
    deinit { client.close() }

    func write(_ value: UInt8, at offset: Int, count: Int) throws {
        let bytes = [UInt8](repeating: value, count: count)
        try bytes.withUnsafeBytes { try client.write(file, at: UInt64(offset), $0) }
        expected += [UInt8](repeating: 0, count: max(0, offset + count - expected.count))
        expected.replaceSubrange(offset..<offset + count, with: bytes)
    }

    /// Whether a client that has nothing cached, or else this one, reads the expected content.
    func isIntact(isFresh: Bool = true) throws -> Bool {
        guard isFresh else { return try read(client, file) == expected }
        let other = try cell.client()
        defer { other.close() }
        let options = OpenOptions(read: true)
        return try read(other, other.open(file.inode, options: options).0) == expected
    }
    private func read(_ client: FileSystem, _ file: OpenFile) throws -> [UInt8] {
        var bytes = [UInt8](repeating: 0xEE, count: expected.count + 1)
        let count = try bytes.withUnsafeMutableBytes { try client.read(file, at: 0, into: $0) }
        return Array(bytes[..<count])
    }

    /// Sends a recall, and waits until `isAnswered`.
    func recall(_ kind: VolumeRecall.Kind, until isAnswered: @escaping (FakeState) -> Bool) throws {
        cell.state.withLock { $0.volume.recalls = [VolumeRecall(kind, volume.rawValue)] }
        try #require(cell.reaches(isAnswered))
    }
    func snapshot() throws {
        try recall(.release) { $0.volume.leases.isEmpty }
        passBarrier()
    }
    func passBarrier() { cell.state.withLock { $0.volume.advance() } }

    /// Leaves a top layer and three frozen layers. The oldest one has blocks 0 to 3.
    func stack() throws {
        try write(1, at: 0, count: 4 * block)
        for index in 1...3 {
            try snapshot()
            try write(UInt8(index + 1), at: index * block, count: block)
        }
        try client.flush(file)
    }
    var violations: Int { cell.state.withLock { $0.volume.violations } }
}

@Suite struct VolumeTests {
    @Test("A lease is returned after its writes and sizes, and the next write thaws the file")
    func drain() throws {
        let writer = try Writer()
        try writer.snapshot()
        writer.cell.setFaults { $0.diskLatency = .milliseconds(100) }
        try writer.write(1, at: 0, count: 100)
        try writer.snapshot()
        #expect(writer.cell.state.withLock { $0.files[writer.file.inode]?.attributes.size } == 100)
        try writer.write(2, at: 0, count: 100)
        try writer.client.flush(writer.file)
        #expect(try writer.isIntact())
        #expect(writer.violations == 0)
    }

    @Test("SEEK_DATA finds the data of a chunk whose replicas were just deleted (V5)")
    func seekAfterEncoding() throws {
        let writer = try Writer()
        let (client, file) = (writer.client, writer.file)
        writer.cell.state.withLock { _ = $0.files[file.inode]?.attributes.flags.insert(.sparse) }
        try writer.write(1, at: block, count: block)
        try client.flush(file)
        #expect(try client.seek(file, from: 0, toHole: false) == block)
        writer.cell.state.withLock { $0.encode(file.inode) }
        #expect(try client.seek(file, from: 0, toHole: false) == block)
    }

    @Test("An overwrite after the removal of its volume does not go to a frozen chunk (E3)")
    func overwriteAfterRemoval() throws {
        let writer = try Writer()
        try writer.write(1, at: 0, count: 2 * block)
        try writer.recall(.release) { $0.volume.leases.isEmpty }
        let inode = writer.file.inode
        let frozen = try #require(writer.cell.state.withLock { $0.files[inode]?.chunks[0]?.chunk })
        writer.cell.state.withLock {
            $0.encode(inode)
            ($0.volume.id, $0.files[inode]!.attributes.volume) = (.none, .none)
        }
        try writer.write(2, at: 0, count: block)
        try writer.client.flush(writer.file)
        #expect(try writer.isIntact())
        #expect(writer.cell.state.withLock { !$0.blocks.keys.contains { $0.chunk == frozen } })
    }

    @Test("A call that waits for the lease does not hold up its return")
    func waitingCall() throws {
        let writer = try Writer()
        // The client starts to poll for recalls only after a while. This recall must have ended
        // before the write, or the release would queue behind it.
        try writer.recall(.flush) { $0.volume.confirmedFlushes == 1 }
        writer.cell.setFaults { $0.diskLatency = .milliseconds(500) }
        try writer.write(1, at: 0, count: 100)
        // The drain blocks new calls before it sends the buffered write.
        try writer.recall(.release) { $0.volume.recalls.isEmpty && $0.diskRequests > 0 }
        try writer.write(2, at: 0, count: 100)
        try writer.recall(.flush) { state in
            state.changes.contains { if case .volume(.release) = $0 { true } else { false } }
        }
    }

    @Test("A partial write keeps the inherited bytes of its block, up to the visible length")
    func fill() throws {
        let writer = try Writer()
        try writer.write(1, at: 0, count: 2 * block)
        try writer.snapshot()
        try writer.write(2, at: 10, count: 10)
        try writer.client.flush(writer.file)
        #expect(try writer.isIntact(isFresh: false))
        #expect(try writer.isIntact())
        // Another client has truncated the file within its second block, and extended it again.
        writer.cell.state.withLock { state in
            state.volume.frozen[writer.file.inode]?[0].bounds.length = UInt32(block + 100)
            state.files[writer.file.inode]?.truncation += 1
        }
        writer.expected[(block + 100)...] = .init(repeating: 0, count: block - 100)
        #expect(try writer.isIntact())
        _ = try writer.client.open(writer.file.inode, options: OpenOptions(read: true))
        try writer.write(3, at: block + 200, count: 10)
        try writer.client.flush(writer.file)
        #expect(try writer.isIntact())
        #expect(writer.violations == 0)
    }

    @Test("A write between the flush and the drain leaves no fill to the drain")
    func earlyFill() throws {
        let writer = try Writer()
        try writer.write(1, at: 0, count: block)
        try writer.snapshot()
        try writer.write(2, at: block, count: block)
        try writer.recall(.flush) { $0.volume.confirmedFlushes == 1 }
        try writer.write(3, at: 10, count: 10)
        #expect(writer.cell.state.withLock { $0.volume.fills } == 1)
        try writer.snapshot()
        #expect(try writer.isIntact())
        #expect(writer.violations == 0)
    }

    @Test("A reader follows merges that delete the layers that it knows")
    func merges() throws {
        let writer = try Writer()
        try writer.stack()
        let inode = writer.file.inode
        #expect(try writer.isIntact(isFresh: false))
        writer.cell.state.withLock { $0.merge(inode, into: 1) }
        #expect(try writer.isIntact(isFresh: false))
        // The chain changes between its query and the block maps, of which one is cached.
        let before = try writer.client.blockSources(of: inode, index: 0)
        writer.cell.state.withLock { $0.volume.afterChain = { $0.merge(inode, into: 0) } }
        let other = try writer.cell.client()
        defer { other.close() }
        let sources = try other.blockSources(of: inode, index: 0)
        #expect(sources.count { $0 != nil } == 4)
        #expect(sources[0] == before[2])
        #expect(try writer.client.blockSources(of: inode, index: 0) == sources)
    }

    @Test("A layer that is empty is passed over only in a confirmed chain, and never if it is lost")
    func emptyLayer() throws {
        let writer = try Writer()
        try writer.stack()
        let inode = writer.file.inode
        writer.cell.state.withLock { state in
            state.volume.afterChain = { state in
                // The map of the first layer is read before the merge, the second map after it.
                let layers = state.volume.frozen[inode] ?? []
                state.merge(inode, into: 0)
                let copy = FakeState.Block(chunk: layers[0].chunk, block: 1)
                let stored = state.blocks.removeValue(forKey: copy)
                state.volume.afterChain = { $0.blocks[copy] = stored }
            }
        }
        #expect(try writer.isIntact())
        writer.cell.state.withLock { state in
            let lost = state.volume.frozen[inode]?[0].chunk
            state.volume.lostLayer = lost
            state.blocks = state.blocks.filter { $0.key.chunk != lost }
        }
        #expect(throws: FileError.io) { try writer.isIntact() }
    }

    @Test("Only growth spends the allowance, and a write beyond the quota is refused")
    func quota() throws {
        let writer = try Writer()
        writer.cell.state.withLock { $0.volume.free = 1_000 }
        try writer.write(1, at: 0, count: 1_000)
        try writer.write(2, at: 0, count: 1_000)
        #expect(throws: FileError.quota) { try writer.write(3, at: 999, count: 2) }
        try writer.client.flush(writer.file)
        #expect(try writer.isIntact())
    }

    @Test("Writes that survive their session get a new lease, and follow a barrier in between")
    func survivors() throws {
        let writer = try Writer()
        try writer.write(1, at: 0, count: 100)
        try writer.client.flush(writer.file)
        writer.cell.setFaults { $0.write = { _ in .notServing } }
        try writer.write(2, at: 10, count: 10)
        writer.cell.state.withLock { state in
            (state.sessions, state.volume.leases, state.faults.write) = ([], [], nil)
            state.volume.advance()
        }
        try writer.client.flush(writer.file)
        #expect(try writer.isIntact())
        #expect(writer.violations == 0)
    }

    @Test("A writer does not inherit the label that a reader had before a conversion")
    func readerBeforeConversion() throws {
        let writer = try Writer(label: .none)
        let (other, inode) = (try writer.cell.client(), writer.file.inode)
        defer { other.close() }
        _ = try other.open(inode, options: OpenOptions(read: true))
        writer.cell.state.withLock {
            $0.files[inode]?.attributes.volume = volume
            $0.volume.id = volume
        }
        let file = try other.open(inode, options: OpenOptions(read: true, write: true)).0
        try [1 as UInt8].withUnsafeBytes { try other.write(file, at: 0, $0) }
        try other.flush(file)
        #expect(
            writer.violations == 0 && writer.cell.state.withLock { $0.volume.leases.count } == 1)
    }

    @Test("After a conversion, a file that was already open is written under a lease")
    func conversion() throws {
        let writer = try Writer(label: .none)
        try writer.write(1, at: 0, count: 100)
        let inode = writer.file.inode
        writer.cell.state.withLock { $0.files[inode]?.attributes.volume = volume }
        try writer.recall(.refresh) { $0.changes.contains(.volume(.refreshed(volume.rawValue))) }
        #expect(try writer.isIntact())
        writer.cell.state.withLock { $0.volume.id = volume }
        writer.passBarrier()
        try writer.write(2, at: 10, count: 10)
        try writer.client.flush(writer.file)
        #expect(try writer.isIntact())
        #expect(writer.violations == 0)
    }
}
