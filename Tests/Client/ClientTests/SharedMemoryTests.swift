// Clients that share one `ClientMemory`, and handles without read-ahead.

import Base
import Client
import ClientData
import ClientSessions
import Synchronization
import Testing
import Wire

@Suite struct SharedMemoryTests {
    private let mebibyte = [UInt8](repeating: 7, count: 1 << 20)

    @Test("One client's stalled writes limit another's, until that client is closed")
    func writeBudget() throws {
        let cell = try FakeCell()
        let memory = ClientMemory(cacheBytes: 0, writeBufferBytes: 4 << 20)
        let clients = try (0..<2).map { _ in try cell.client(deadline: .seconds(2), memory: memory)
        }
        defer { clients[1].close() }
        let files = try (0..<5).map { try clients[$0 / 4].make("file-\($0)") }
        var random = SeededRandom(seed: 1)
        let noise = (0..<1 << 17).map { _ in random.next() }.withUnsafeBytes { Array($0) }
        cell.setFaults { $0.losesWriteReply = { _ in true } }
        for (index, file) in files.enumerated() { try clients[index / 4].write(file, noise, at: 0) }
        #expect(throws: FileError.timedOut) { try clients[1].write(files[4], noise, at: 1 << 20) }
        clients[0].close()
        try clients[1].write(files[4], noise, at: 1 << 20)
        cell.setFaults { $0.losesWriteReply = nil }
    }

    @Test("A handle whose read-ahead is stopped fetches only the blocks that it reads")
    func stoppedReadAhead() throws {
        let cell = try FakeCell()
        let (writer, reader) = (try cell.client(), try cell.client())
        defer { for client in [writer, reader] { client.close() } }
        let written = try writer.make("file")
        try writer.write(written, mebibyte, at: 0)
        try writer.flush(written)
        let file = try reader.open(written.inode, options: OpenOptions(read: true)).0
        file.stopReadAhead()
        for block in 0..<4 {
            _ = try reader.read(file, at: block * Limits.block, count: Limits.block)
        }
        #expect(cell.state.withLock { $0.dataReads.map { Int($0.request.count) } } == [1, 1, 1, 1])
    }
}
