// The part of the scenario "costs" that bounds the round trips which a caller waits for.
//
// Every link has the same long delay, so the unit is the time of a query. A commit or a durable
// write takes two: one to the first server, and one from there to the others.

import Base
import Client
import ClientData
import ClientSessions

extension CostsScenario {
    private typealias Step = @Sendable (Program, Int) throws -> Void
    private static let repetitions = 64

    func measureRoundTrips() {
        let usual = exchange(&world.network.nature.delay, with: .milliseconds(5))
        defer { world.network.nature.delay = usual }
        roundTrip = time(writer) { program, _ in _ = try program.files.statistics() }
        measureNewFiles()
        measureSharedFiles()
        measureLocksOfOpenFile()
        measureReadOrders()
        measureElection()
    }

    private func bound(_ name: String, percent: Int64, by program: Program, _ step: @escaping Step)
    {
        let found = time(program, step).nanoseconds * 100 / max(1, roundTrip.nanoseconds)
        world.say("cost of \(name): \(found) % of a round trip")
        expect(found <= percent, "costs", "\(name): \(found) % of a round trip > \(percent)")
    }

    private func measureNewFiles() {
        nonisolated(unsafe) var (drafts, links) = (InodeID.root, InodeID.root)
        perform(writer) { drafts = try $0.makeDirectory(500, in: .root) }
        bound("rename of a new file", percent: 60, by: writer) { program, number in
            try program.put(-1, Program.content(number, length: 100), in: drafts)
            try program.files.rename(
                drafts, Program.name(-1), drafts, Program.name(number), flags: [])
        }
        // As `rsync --inplace` does.
        bound("truncation to the present size", percent: 30, by: writer) { [self] program, number in
            let file = try program.open(100 + number, in: drafts)
            defer { program.files.release(file) }
            try program.write([1, 2, 3], to: file)
            let written = program.files.attributes(of: file).modified
            program.sleep(.microseconds(10))
            try program.resize(file.inode, to: 3)
            expect(program.files.attributes(of: file).modified > written, "errors", "old mtime")
            try program.files.close(file, by: 0)
        }
        // The data, and then the size. The directory is acquired, so there is no append lock.
        bound("synced append to another file", percent: 520, by: observer) { program, number in
            let found = try program.files.lookup(drafts, Program.name(100 + number))
            let options = OpenOptions(write: true, append: true)
            let file = try program.files.open(found.inode, options: options).0
            defer { program.files.release(file) }
            try program.write([4], to: file)
            try program.files.sync(file)
        }
        perform(writer) { [self] program in
            for number in 0..<Self.repetitions {
                let found = try program.get(100 + number, in: drafts)
                expect(found == [1, 2, 3, 4], "errors", "appended file \(number)")
            }
        }
        perform(observer) { links = try $0.makeDirectory(501, in: .root) }
        bound("link from another directory", percent: 30, by: observer) { program, number in
            let found = try program.files.lookup(drafts, Program.name(number))
            _ = try program.files.link(found.inode, links, Program.name(number))
        }
        // A query and a commit. The directory of the new names stays delegated.
        bound("link to a shared file", percent: 330, by: observer) { program, number in
            let found = try program.files.lookup(drafts, Program.name(number))
            _ = try program.files.link(found.inode, links, Program.name(-number - 1))
        }
    }

    private func measureSharedFiles() {
        nonisolated(unsafe) var drafts = InodeID.root
        perform(writer) { drafts = try $0.makeDirectory(502, in: .root) }
        // The data, the journal and the rename.
        bound("rename into a shared directory", percent: 760, by: writer) { program, number in
            try program.put(0, Program.content(number, length: 100), in: drafts)
            try program.files.rename(
                drafts, Program.name(0), .root, Program.name(600 + number), flags: [])
        }
        // Changes keep the root from being leased: a lookup, and the open beside the read.
        start(writer) { program in
            var number = 700
            while !program.isStopping {
                try program.put(number, [1], in: .root)
                number += 1
            }
        }
        bound("read of a shared file", percent: 260, by: observer) { [self] program, number in
            let found = try program.files.lookup(.root, Program.name(600 + number))
            program.files.prefetchIfSmall(beforeOpening: found.inode)
            let file = try program.files.open(found.inode, options: OpenOptions(read: true)).0
            defer { program.files.release(file) }
            expect(
                try program.read(file) == Program.content(number, length: 100), "errors", "content")
        }
        writer.isStopping = true
        finish(writer)
    }

    private func measureLocksOfOpenFile() {
        nonisolated(unsafe) var (drafts, file) = (InodeID.root, OpenFile?.none)
        // As a database in a directory that another client has created.
        perform(writer) { program in
            drafts = try program.makeDirectory(504, in: .root)
            try program.put(0, in: drafts)
        }
        perform(observer) { [self] program in
            let inode = try program.files.lookup(drafts, Program.name(0)).inode
            file = try program.files.open(inode, options: OpenOptions(read: true, write: true)).0
            try program.lock(FileLock(inode: inode, flavour: .posix, owner: 3, first: 100), file!)
            expect(!program.files.isDelegated(drafts), "errors", "no lock precedes the delegation")
        }
        bound("lock of an open file", percent: 40, by: observer) { program, number in
            let range = FileLock(
                inode: file!.inode, flavour: .posix, owner: 1, first: UInt64(number),
                last: UInt64(number))
            try program.lock(range, file!)
        }
        perform(observer) { [self] program in
            let first = FileLock(inode: file!.inode, flavour: .posix, owner: 2, first: 100)
            let holder = try program.files.obstacle(to: first, through: file!, Cancellation())
            expect(holder?.lock.owner == 3, "errors", "the delegation lacks an earlier lock")
            try program.files.unlink(drafts, Program.name(0))
            try program.files.syncAll()
            expect(try program.read(file!) == Program.content(0), "errors", "the open file is gone")
            program.files.release(file!)
        }
    }

    private func measureReadOrders() {
        nonisolated(unsafe) var file: OpenFile?
        let content = Program.content(0, length: Self.repetitions * 2 * Limits.block)
        perform(writer) { try $0.put(503, content, in: .root) }
        perform(observer) { file = try $0.open(503, in: .root) }
        func read(_ program: Program, block: Int) throws {
            var bytes = [UInt8](repeating: 0, count: 100)
            _ = try bytes.withUnsafeMutableBytes {
                try program.files.read(file!, at: UInt64(block * Limits.block), into: $0)
            }
            expect(
                content[(block * Limits.block)...].starts(with: bytes), "errors", "block \(block)")
        }
        nonisolated(unsafe) let reading = read
        bound("read backwards", percent: 30, by: observer) {
            try reading($0, 2 * Self.repetitions - 1 - $1)
        }
        bound("read in strides", percent: 30, by: observer) { try reading($0, 1 + $1 * 2) }
        perform(observer) { program in file.map(program.files.release) }
    }

    private func measureElection() {
        nonisolated(unsafe) var (drafts, links, file) = (InodeID.root, InodeID.root, OpenFile?.none)
        // The new leader must know of the open file, which keeps only its own directory shared.
        perform(writer) { program in
            (drafts, links) = (
                try program.makeDirectory(505, in: .root), try program.makeDirectory(506, in: .root)
            )
            for number in 0..<Self.repetitions { try program.makeEmptyFile(number, in: drafts) }
            for number in 0..<4 { try program.put(number, in: links) }
        }
        perform(observer) { program in
            _ = try program.files.lookup(drafts, Program.name(0))
            file = try program.open(3, in: links)
        }
        restartLeader()
        wait(.seconds(5))
        bound("removal after an election", percent: 60, by: writer) { program, number in
            try program.files.unlink(drafts, Program.name(number))
        }
        perform(writer) { program in
            for number in 0..<4 { try program.files.unlink(links, Program.name(number)) }
        }
        wait(.seconds(10))
        perform(observer) { [self] program in
            expect(try program.read(file!) == Program.content(3), "errors", "the open file is gone")
            program.files.release(file!)
        }
    }

    private func time(_ program: Program, _ step: @escaping Step) -> Interval {
        wait(Self.second)
        nonisolated(unsafe) var total = Interval.zero
        perform(program) { [self] program in
            let start = world.now
            for number in 0..<Self.repetitions { try step(program, number) }
            total = world.now - start
        }
        return total
    }
}
