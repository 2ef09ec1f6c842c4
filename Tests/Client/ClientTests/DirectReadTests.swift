// Random reads with O_DIRECT, which fetch only their pages.

import Base
import Client
import ClientData
import ClientSessions
import Platform
import Synchronization
import Testing
import Wire

/// A stored file of four blocks, and a second client that has opened it.
private final class Reader {
    let cell: FakeCell
    let client: FileSystem
    let file: OpenFile
    var model: [UInt8]

    /// Each of `overwrites` becomes an extent of its own.
    init(
        isCompressible: Bool = false, overwrites: [Range<Int>] = []
    ) throws {
        cell = try FakeCell()
        var random = SeededRandom(seed: 1)
        func noise(_ count: Int) -> [UInt8] {
            (0..<count / 8 + 1).map { _ in random.next() }.withUnsafeBytes { Array($0[..<count]) }
        }
        let size = 4 * Limits.block - 100
        model = isCompressible ? [UInt8](repeating: 7, count: size) : noise(size)
        let writer = try cell.client()
        defer { writer.close() }
        let written = try writer.make("file")
        try writer.write(written, model, at: 0)
        try writer.flush(written)
        for range in overwrites {
            model.replaceSubrange(range, with: noise(range.count))
            try writer.write(written, Array(model[range]), at: range.lowerBound)
            try writer.flush(written)
        }
        client = try cell.client()
        file = try client.open(written.inode, options: OpenOptions(read: true, write: true)).0
    }
    deinit { client.close() }

    func expect(at offset: Int, count: Int = Limits.page, isDirect: Bool = true) throws {
        let bytes = try client.read(file, at: offset, count: count, isDirect: isDirect)
        let isRight = bytes[...] == model[offset...].prefix(count)
        #expect(isRight, "\(count) bytes at \(offset)")
    }
    var pageReplies: [Int] { cell.state.withLock { $0.pageReplies } }
    var blockReads: Int { cell.state.withLock { $0.dataReads.count } }
}

@Suite struct DirectReadTests {
    private let block = Limits.block
    private let page = Limits.page

    @Test("Each direct read takes one request for its pages, and a buffered read takes the block")
    func pagesOnly() throws {
        let reader = try Reader()
        try reader.expect(at: block + 5 * page)
        try reader.expect(at: block + 2 * page + 512, count: page)
        try reader.expect(at: 4 * block - page)
        #expect(reader.pageReplies == [page, 2 * page, page - 100] && reader.blockReads == 0)
        try reader.expect(at: block + 9 * page, isDirect: false)
        try reader.expect(at: block)
        #expect(reader.pageReplies.count == 3 && reader.blockReads == 1)
    }

    @Test("Concurrent direct reads of one block do not take each other's pages")
    func concurrent() throws {
        let reader = try Reader()
        let (client, file, model) = (reader.client, reader.file, reader.model)
        let offsets = (0..<400).map { block + $0 % 8 * 2 * page }
        let results = inParallel(offsets, threads: 8) { offset in
            (try? client.read(file, at: offset, count: Limits.page, isDirect: true))
                == Array(model[offset..<offset + Limits.page])
        }
        #expect(results.count { !$0 } == 0 && reader.pageReplies.count > 1)
    }

    @Test("Sequential direct reads use read-ahead")
    func sequential() throws {
        let reader = try Reader()
        for offset in stride(from: 0, to: 2 * block, by: page) { try reader.expect(at: offset) }
        #expect(reader.pageReplies.isEmpty && reader.blockReads <= 4)
    }

    @Test("Stored and buffered overwrites take precedence in the pages")
    func overlays() throws {
        let reader = try Reader(overwrites: [
            block + 4_000..<block + 9_000, block + 8_190..<block + 8_200,
        ])
        for index in [1, 3, 0, 2] { try reader.expect(at: block + index * page) }
        #expect(reader.pageReplies == [2 * page + 2, page, page + 96, page + 808 + 8])
        try reader.client.write(reader.file, [1, 2, 3], at: block + 8_191)
        reader.model.replaceSubrange(block + 8_191..<block + 8_194, with: [1, 2, 3])
        for index in [2, 1] { try reader.expect(at: block + index * page) }
        try reader.client.flush(reader.file)
        try reader.expect(at: block + page, count: 2 * page)
    }

    @Test("A compressed block travels whole, and is cached")
    func compressed() throws {
        let reader = try Reader(isCompressible: true, overwrites: [block + 10..<block + 20])
        try reader.expect(at: block + 5 * page)
        try reader.expect(at: block)
        #expect(reader.pageReplies.count == 1 && reader.blockReads == 0)
    }

    @Test("A damaged page comes from another replica, and fails only if all are damaged (C17)")
    func damage() throws {
        let reader = try Reader()
        let primary = reader.cell.state.withLock {
            Int($0.files[reader.file.inode]!.chunks[0]!.set.rawValue) % 3
        }
        // The damage is in the middle of each extent.
        reader.cell.setFaults { $0.damaged = [primary] }
        try reader.expect(at: block + 8 * page)
        #expect(reader.pageReplies == [page] && reader.blockReads == 1)
        reader.cell.setFaults { $0.damaged = [0, 1, 2] }
        #expect(throws: FileError.io) { try reader.expect(at: 2 * block + 8 * page) }
    }

}
