// Files that two clients have open at once, and files whose session ended.

import Base
import Client
import ClientData
import ClientKernel
import ClientSessions
import Platform
import Synchronization
import Testing
import Wire

private let reading = OpenOptions(read: true)
private let writing = OpenOptions(read: true, write: true)

extension FakeCell {
    /// All sessions expire, and are fenced.
    fileprivate func endSessions() { state.withLock { $0.sessions = [] } }
    /// How often a lock was asked for.
    fileprivate var locks: Int {
        state.withLock { $0.changes.count { if case .lock = $0 { true } else { false } } }
    }
    fileprivate func attributes(_ file: OpenFile) -> Attributes? {
        state.withLock { $0.files[file.inode]?.attributes }
    }
}

@Suite(.serialized) struct SharedFileTests {
    @Test(
        "A file that another client truncates and writes reads as it was or as it is",
        arguments: [0, 1 << 20])
    func truncatedElsewhere(cacheBytes: Int) throws {
        let cell = try FakeCell()
        let one = try cell.client()
        let two = try cell.client(cacheBytes: cacheBytes)
        let first = Array("first\n".utf8)
        let second = Array("the second\n".utf8)
        let file = try one.make("log")
        try one.write(file, first, at: 0)
        try one.flush(file)
        let (other, _) = try two.open(file.inode, options: reading)
        #expect(try two.read(other, at: 0, count: 99) == first)
        _ = try one.setAttributes(file.inode, AttributeChanges(), size: 0)
        #expect([first, []].contains(try two.read(other, at: 0, count: 99)))
        try one.write(file, second, at: 0)
        try one.flush(file)
        #expect([first, [], second].contains(try two.read(other, at: 0, count: 99)))
        // Who has seen the new size sees what belongs to it.
        #expect(try two.attributes(file.inode).size == UInt64(second.count))
        #expect(try two.read(other, at: 0, count: 99) == second)
        #expect(try two.read(other, at: first.count, count: 99) == Array(second[first.count...]))
        one.close()
        two.close()
    }

    @Test(
        "Whoever keeps what was read hears of a change in place, and then reads it; not of his own")
    func changedInPlace() throws {
        let cell = try FakeCell()
        let one = try cell.client()
        let two = try cell.client()
        let kernel = FakeKernel()
        let thread = NamedThread("test") { ReplyOrder(two, kernel).run() }
        let file = try one.make("a")
        try one.write(file, [1, 1, 1], at: 0)
        try one.flush(file)
        let (other, _) = try two.open(file.inode, options: writing)
        #expect(try two.read(other, at: 0, count: 9) == [1, 1, 1])
        for value in 2...4 {
            try two.write(other, [UInt8(value)], at: 2)
            try two.flush(other)
            #expect(try two.read(other, at: 0, count: 9) == [1, 1, UInt8(value)])
            // The first revalidation has had its effect when the second one arrives.
            try #require(cell.counts(2, \.looks))
        }
        #expect(kernel.dropped == [])
        try one.write(file, [9], at: 0)
        try one.flush(file)
        #expect(eventually { !kernel.dropped.isEmpty })
        #expect(kernel.dropped == [file.inode])
        #expect(try two.read(other, at: 0, count: 9) == [9, 1, 4])
        one.close()
        two.close()
        thread.join()
    }

    @Test("Open files go on in a new session, with what was written and is not safe yet (K6)")
    func newSession() throws {
        let cell = try FakeCell()
        let client = try cell.client()
        let file = try client.make("a")
        try client.write(file, [1, 2, 3], at: 0)
        try client.flush(file)
        let (reader, _) = try client.open(file.inode, options: reading)
        cell.endSessions()
        #expect(try client.read(reader, at: 0, count: 9) == [1, 2, 3])
        try client.write(file, [4], at: 3)
        cell.endSessions()
        try client.write(file, [5], at: 4)
        try client.flush(file)
        cell.endSessions()
        try client.flush(file)
        try client.write(file, [6], at: 5)
        cell.endSessions()
        _ = try client.make("b")
        try client.flush(file)
        let other = try cell.client()
        let (second, _) = try other.open(file.inode, options: reading)
        #expect(try other.read(second, at: 0, count: 9) == [1, 2, 3, 4, 5, 6])
        for open in [file, reader] { client.release(open) }
        client.close()
        other.close()
    }

    @Test("What others could have overwritten since is lost with its session, and told once (K6)")
    func lostWithSession() throws {
        let cell = try FakeCell()
        let one = try cell.client()
        let two = try cell.client()
        let file = try one.make("a")
        let log = try one.make("log")
        try one.write(file, [1, 1], at: 0)
        try one.flush(file)
        let append = OpenOptions(read: false, write: true, append: true)
        let (appending, _) = try one.open(log.inode, options: append)
        // Nothing is flushed by itself for a second.
        try one.write(file, [2], at: 0)
        try one.write(appending, [2], at: 0)
        cell.endSessions()
        let (other, _) = try two.open(file.inode, options: writing)
        try two.write(other, [3], at: 1)
        try two.flush(other)
        #expect(throws: FileError.io) { try one.flush(file) }
        #expect(throws: FileError.io) { try one.flush(appending) }
        #expect(try one.read(file, at: 0, count: 9) == [1, 3])
        for open in [file, appending] {
            try one.flush(open)
            try one.write(open, [4], at: 0)
            try one.flush(open)
        }
        #expect(try two.read(other, at: 0, count: 9).count == 2)
        #expect(try one.read(file, at: 0, count: 9) == [4, 3])
        #expect(try one.read(log, at: 0, count: 9) == [4])
        one.close()
        two.close()
    }

    @Test("Closing an inherited descriptor does not hide a loss from the writer (K6)")
    func lossAfterForeignClose() throws {
        let cell = try FakeCell()
        let client = try cell.client()
        let file = try client.make("a")
        cell.setFaults { $0.write = { _ in .noSpace } }
        try client.write(file, [1], at: 0)
        #expect(throws: FileError.noSpace) { try client.close(file, by: 1) }
        #expect(throws: FileError.noSpace) { try client.close(file, by: 2) }
        #expect(throws: FileError.noSpace) { try client.sync(file) }
        try client.close(file, by: 2)
        #expect(throws: FileError.noSpace) { try client.syncAll() }
        try client.syncAll()
        client.close()
    }

    @Test(
        "Only a sync or a successful truncation ends the report of lost content (K6)",
        arguments: [false, true])
    func lossAfterReopen(isEmptied: Bool) throws {
        let cell = try FakeCell()
        let client = try cell.client()
        let file = try client.make("a")
        cell.setFaults { $0.write = { _ in .noSpace } }
        try client.write(file, [1], at: 0)
        #expect(throws: FileError.noSpace) { try client.close(file, by: 1) }
        client.release(file)
        cell.setFaults { $0.write = nil }
        cell.setFaults {
            $0.metadata = { request in
                guard case .change(.truncate) = request.body else { return nil }
                return .outcome(.failed(.notPermitted))
            }
        }
        #expect(throws: FileError.notPermitted) {
            try client.open(file.inode, options: OpenOptions(write: true, truncate: true))
        }
        cell.setFaults { $0.metadata = nil }
        for options in [OpenOptions(read: true), OpenOptions(write: true, truncate: isEmptied)] {
            let other = try client.open(file.inode, options: options).0
            try client.close(other, by: 1)
            client.release(other)
        }
        let syncer = try client.open(file.inode, options: OpenOptions(read: true)).0
        if !isEmptied { #expect(throws: FileError.noSpace) { try client.sync(syncer) } }
        try client.sync(syncer)
        client.close()
    }

    @Test("Clients that append in turns lose nothing, synced or not, and one alone asks once (K7)")
    func appendingInTurns() throws {
        let cell = try FakeCell()
        let clients = [try cell.client(), try cell.client()]
        let log = try clients[0].make("log")
        let options = OpenOptions(read: false, write: true, append: true)
        let files = try clients.map { try $0.open(log.inode, options: options).0 }
        var expected: [UInt8] = []
        for step in 0..<30 {
            let writer = step / 3 % 2
            let line = [UInt8](repeating: UInt8(step), count: 1 + step % 5)
            // The kernel says where it believes the end to be.
            try clients[writer].write(files[writer], line, at: 0)
            if step % 2 == 0 { try clients[writer].flush(files[writer]) }
            expected += line
        }
        let asked = cell.locks
        for _ in 0..<20 {
            try clients[1].write(files[1], [99], at: 0)
            try clients[1].flush(files[1])
            expected.append(99)
        }
        #expect(cell.locks <= asked + 1)
        #expect(try clients[0].attributes(log.inode).size == UInt64(expected.count))
        #expect(try clients[0].read(log, at: 0, count: 999) == expected)
        for client in clients { client.close() }
    }

    @Test("What was appended after a file was opened again is there before others may append")
    func appendedAgain() throws {
        let cell = try FakeCell()
        let clients = [try cell.client(), try cell.client()]
        let made = try clients[0].make("log")
        let inode = made.inode
        clients[0].release(made)
        let append = OpenOptions(read: true, write: true, append: true)
        for byte in 1...2 as ClosedRange<UInt8> {
            let (file, _) = try clients[0].open(inode, options: append)
            try clients[0].write(file, [byte], at: 0)
            if byte == 1 { try clients[0].flush(file) }
            clients[0].release(file)
        }
        let (other, _) = try clients[1].open(inode, options: append)
        try clients[1].write(other, [3], at: 0)
        try clients[1].flush(other)
        #expect(try clients[1].read(other, at: 0, count: 9) == [1, 2, 3])
        for client in clients { client.close() }
    }

    @Test("The answer to an open may be older than what is known, though the last handle is gone")
    func openedLate() throws {
        let cell = try FakeCell()
        let client = try cell.client()
        let file = try client.make("a")
        let old = try #require(cell.attributes(file))
        let layout = Layout(inode: file.inode, truncation: 0, cuts: [], chunks: [], sets: [])
        try client.write(file, [1, 2, 3], at: 0)
        try client.flush(file)
        cell.setFaults {
            $0.metadata = { request in
                guard case .query(.session(.open)) = request.body else { return nil }
                client.release(file)
                return .outcome(.opened(old, layout))
            }
        }
        let (_, attributes) = try client.open(file.inode, options: reading)
        #expect(attributes.size == 3)
        client.close()
    }

    @Test("A file that ended with the session is stale, and takes no other along")
    func goneWithSession() throws {
        let cell = try FakeCell()
        let client = try cell.client()
        let file = try client.make("a")
        let other = try client.make("b")
        try client.write(file, [1], at: 0)
        try client.write(other, [1], at: 0)
        cell.endSessions()
        cell.state.withLock { $0.files[file.inode] = nil }
        #expect(throws: FileError.io) { try client.flush(file) }
        #expect(throws: FileError.stale) { try client.read(file, at: 0, count: 1) }
        try client.flush(other)
        client.close()
    }

    @Test("Times of writes are those of this machine's clock, and never go back")
    func times() throws {
        let cell = try FakeCell()
        let client = try cell.client()
        let other = try cell.client()
        var last = Timestamp.zero
        let file = try client.make("a")
        for step in 0..<20 {
            let shown = try client.attributes(file.inode).modified
            #expect(shown >= last)
            let before = FakeState.now()
            try client.write(file, [UInt8(step)], at: 0)
            last = try client.attributes(file.inode).modified
            #expect(last.nanoseconds >= before && last >= shown)
            if step % 2 == 0 { try client.flush(file) }
            if step % 2 == 0 { #expect(try other.attributes(file.inode).modified == last) }
        }
        // A write replaces a time in the future.
        var changes = AttributeChanges()
        changes.modified = .at(Timestamp(nanoseconds: FakeState.now() + 3_600_000_000_000))
        _ = try client.setAttributes(file.inode, changes, size: nil)
        try client.write(file, [1], at: 0)
        #expect(try client.attributes(file.inode).modified.nanoseconds <= FakeState.now())
        client.close()
        other.close()
    }

    @Test("A write that ends after its first bytes tells their count, and the next one why")
    func someBytes() throws {
        let cell = try FakeCell()
        let client = try cell.client()
        let file = try client.make("a")
        cell.setFaults { faults in
            faults.metadata = { request in
                guard case .change(.allocate) = request.body else { return nil }
                return .outcome(.failed(.noSpace))
            }
        }
        let bytes = [UInt8](repeating: 1, count: 3 * Limits.block)
        let offset = Limits.chunk - Limits.block
        func some(at offset: Int) throws -> Int {
            var outcome: Result<Int, FileError> = .success(0)
            bytes.withUnsafeBytes { raw in
                do throws(FileError) {
                    outcome = .success(
                        try client.editor.writeSome(file, at: UInt64(offset), raw, appends: false)
                            .count)
                } catch {
                    outcome = .failure(error)
                }
            }
            return try outcome.get()
        }
        #expect(try some(at: offset) == Limits.block)
        #expect(throws: FileError.noSpace) { try some(at: offset + Limits.block) }
        #expect(throws: FileError.noSpace) { try client.write(file, bytes, at: offset) }
        cell.setFaults { $0.metadata = nil }
        try client.flush(file)
        #expect(try client.attributes(file.inode).size == UInt64(Limits.chunk))
        client.close()
    }

    @Test("Set-uid and set-gid go from a file that is written without privileges")
    func privileges() throws {
        let cell = try FakeCell()
        let client = try cell.client()
        let file = try client.make("a")
        for (mode, left) in [(0o6755, 0o755), (0o6745, 0o2745), (0o644, 0o644)]
            as [(UInt16, UInt16)]
        {
            var changes = AttributeChanges()
            changes.mode = mode
            _ = try client.setAttributes(file.inode, changes, size: nil)
            try client.dropPrivileges(file.inode, isMember: { _ in true })
            #expect(cell.attributes(file)?.mode == left)
        }
        client.close()
    }
}
