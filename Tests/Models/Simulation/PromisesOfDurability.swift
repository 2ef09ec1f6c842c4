// The stories of the scenario "promises" about crashes after a sync, and about silent clients.

import Base
import Client
import ClientData
import ClientSessions
import Platform
import Wire

extension PromisesScenario {
    /// What the calls that have returned say about a file.
    private struct Expected {
        var content: [UInt8]?
        var mode: UInt16 = 0o644
        var modified: Timestamp?
    }
    private final class Model: @unchecked Sendable {
        var files: [Int: Expected] = [:]
    }

    // MARK: Crashes

    /// With write-back, the writer dies when its sync returns. Without, it dies at any time.
    func crashAfterDurableChanges() {
        let model = Model()
        let writesBack = writer.files.writesBack
        start(writer) { [self] program in
            for number in 0..<(writesBack ? 1 + random.below(30) : .max) {
                try change(number, model, program)
                if random.chance(1, of: 4) { program.pause(20_000) }
            }
            try program.files.syncAllKeepingErrors()
            program.process.die()
        }
        if writesBack {
            finish(writer)
        } else {
            waitUntil("the first files") { model.files.count > 4 }
            waitRandomly(upTo: 300)
            if directory != .root, random.chance(1, of: 2) { expectOneRound() }
            writer.process.die()
        }
        perform(observer) { [self] program in
            for (number, expected) in model.files.sorted(by: { $0.key < $1.key }) {
                let content = try program.get(number, in: directory)
                expect(content == expected.content, "durable", "the content of file \(number)")
                guard content != nil else { continue }
                let found = try program.files.lookup(directory, Program.name(number))
                expect(found.mode == expected.mode, "durable", "the mode of file \(number)")
                expect(
                    found.modified == expected.modified ?? found.modified, "durable",
                    "the mtime of file \(number)")
            }
        }
    }

    /// Creates a file as tar does, or changes the one before it. The model omits a file while a
    /// call on it is running.
    private func change(_ number: Int, _ model: Model, _ program: Program) throws {
        let (files, last) = (program.files, number - 1)
        var changes = AttributeChanges()
        guard var old = model.files[last], old.content != nil, random.chance(1, of: 2) else {
            var new = Expected(content: Program.content(number))
            let file = try program.open(number, in: directory)
            defer { files.release(file) }
            try program.write(Program.content(number), to: file)
            if random.chance(1, of: 2) {
                let time = Timestamp.zero + .seconds(Int64(1 + number))
                (new.mode, new.modified) = (0o600, time)
                (changes.mode, changes.modified) = (0o600, .at(time))
                _ = try files.setAttributes(file.inode, changes, size: nil)
            }
            try files.close(file, by: 0)
            model.files[number] = new
            return
        }
        model.files[last] = nil
        switch random.below(4) {
        case 0:
            try files.unlink(directory, Program.name(last))
            old.content = nil
        case 1:
            try files.rename(
                directory, Program.name(last), directory, Program.name(number), flags: [])
            model.files[number] = old
            old.content = nil
        case 2:
            (changes.mode, old.mode) = (0o640, 0o640)
            let inode = try files.lookup(directory, Program.name(last)).inode
            _ = try files.setAttributes(inode, changes, size: nil)
        default:
            let file = try program.open(last, in: directory)
            defer { files.release(file) }
            try program.write([0], to: file)
            let time = Timestamp.zero + .seconds(Int64(1_000 + number))
            (changes.modified, old.modified) = (.at(time), time)
            _ = try files.setAttributes(file.inode, changes, size: nil)
            try files.close(file, by: 0)
            old.content?[0] = 0
        }
        model.files[last] = old
    }

    /// While no journal reaches the masters, the data of the next new file is sent all the same.
    private func expectOneRound() {
        let process = writer.process
        process.losesRequest = { RequestNames.all[RequestNames.number(of: $0)] == "journal" }
        wait(.milliseconds(300))
        let before = process.payloadBytes
        let content = Program.content(0, length: 5_000)
        start(writer) { [self] in try $0.put(-1, content, in: directory) }
        wait(.milliseconds(300))
        expect(process.payloadBytes - before >= content.count, "one-round", "no data was sent")
        reached.insert("one-round")
    }

    func crashWhileOverwriting() {
        let (old, new) = (Program.content(0, length: 100), Program.content(1, length: 100))
        nonisolated(unsafe) var modified = Timestamp.zero
        perform(writer) { [self] program in
            try program.put(0, old, in: directory)
            try program.files.syncAll()
            modified = try program.files.lookup(directory, Program.name(0)).modified
        }
        // The observer then caches the directory, which is shared from here on.
        if random.chance(1, of: 2) { perform(observer) { [self] in _ = try $0.list(directory) } }
        killWriter { [self] in try $0.write(new, to: $0.open(0, in: directory)) }
        if random.chance(1, of: 3) {
            restartMasters()
            wait(Limits.sessionTerm + .seconds(6))
        }
        wait(Limits.shareTerm + .seconds(2))
        perform(observer) { [self] program in
            guard try program.get(0, in: directory) == new else { return }
            reached.insert("overwritten")
            let found = try program.files.lookup(directory, Program.name(0))
            expect(found.modified > modified, "old-mtime", "the mtime is \(found.modified)")
        }
    }

    private func restartMasters() {
        for node in world.nodes[..<masters] { world.crash(node, power: false) }
        for node in world.nodes[..<masters] { world.start(node) }
    }

    // MARK: Mapped databases

    func shareMappedDatabase() {
        nonisolated(unsafe) var holders: [(Program, OpenFile)] = []
        @Sendable func attach(_ program: Program) throws -> Bool {
            let file = try program.files.create(
                directory, Array("data-shm".utf8), mode: 0o644, user: 0, group: 0, exclusive: false,
                options: OpenOptions(read: true, write: true)
            ).0
            let lock = FileLock(
                inode: file.inode, flavour: .posix, owner: file.number, first: 128, last: 128,
                isExclusive: false)
            do {
                try program.lock(lock, file)
                holders.append((program, file))
                return true
            } catch FileError.inUse {
                program.files.release(file)
                return false
            }
        }
        for program in [writer, observer, writer, observer] {
            start(program) { program in
                program.pause(2_000)
                _ = try attach(program)
            }
        }
        for program in [writer, observer] { finish(program) }
        guard let first = holders.first?.0 else { return expect(false, "second-host", "no holder") }
        let count = holders.count { $0.0 === first }
        expect(holders.count == 2 && count == 2, "second-host", "\(holders.count) holders")
        perform(first) { for (_, file) in holders { $0.files.release(file) } }
        perform(first === writer ? observer : writer) { [self] program in
            expect(try attach(program), "second-host", "the database stays closed")
            program.files.release(holders[holders.count - 1].1)
        }
    }

    // MARK: Silence

    /// Locks a file, and then writes until `isStopping`. The writer is cut off meanwhile.
    private func writeIntoSilence() -> (lock: FileLock, file: OpenFile)? {
        nonisolated(unsafe) var held: (lock: FileLock, file: OpenFile)?
        perform(writer) { program in
            let file = try program.open(-1, in: .root)
            let lock = FileLock(inode: file.inode, flavour: .flock, owner: 1)
            try program.lock(lock, file)
            held = (lock, file)
        }
        start(writer) { [self] program in
            for number in 0... {
                // A call that fails has reported the loss of its own file.
                try? put(number)
                program.pause(20_000)
                if program.isStopping { return }
            }
        }
        waitRandomly(upTo: 2_000)
        disconnectWriter(from: world.nodes.indices)
        return held
    }

    private func endSilence() {
        writer.isStopping = true
        world.healNetwork()
        finish(writer)
    }

    /// The observer works elsewhere, and gets delegations there, also from a new leader.
    func fallSilent() {
        guard let held = writeIntoSilence() else { return }
        if random.chance(1, of: 2) { wait(Limits.sessionTerm + .seconds(5)) }
        let isNewLeader = random.chance(1, of: 2)
        if isNewLeader { restartMasters() }
        wait(Limits.sessionTerm + .seconds(Int64(8 + random.below(60))))
        perform(observer) { program in
            let home = try program.makeDirectory(-2, in: .root)
            try program.put(0, in: home)
            try program.files.unlink(home, Program.name(0))
            try program.files.syncAll()
        }
        endSilence()
        perform(writer) { [self] program in
            expect((try? program.files.syncAll()) != nil, "silence", "the sync fails")
            expect(program.files.lossSummary == nil, "silence", program.files.lossSummary ?? "")
            expect((try? program.write([1], to: held.file)) != nil, "silence", "the lock is lost")
        }
        audit("silence", closedBefore: world.now)
    }

    func takeOverFromSilentWriter() {
        guard let held = writeIntoSilence() else { return }
        let termEnd = world.now + Limits.sessionTerm
        let takesLock = directory == .root || random.chance(1, of: 2)
        waitRandomly(upTo: 60_000)
        if takesLock, world.now < termEnd + .seconds(2) { world.run(until: termEnd + .seconds(2)) }
        let latest = max(world.now, termEnd) + .seconds(3)
        perform(observer) { [self] program in
            guard takesLock else {
                _ = try program.list(directory)
                return
            }
            // Even a request that does not wait gets the lock.
            let file = try program.open(-1, in: .root)
            try program.files.lock(held.lock, through: file, waits: false, Cancellation())
        }
        expect(world.now < latest, "long-wait", "\(world.now - latest) too long")
        // The file that was closed last is the most likely one to be in the writer's memory only.
        let replaced = random.chance(1, of: 3) ? closed.keys.max() : nil
        if let replaced {
            perform(observer) { [self] in try $0.put(replaced, [1, 2, 3], in: directory) }
        }
        endSilence()
        perform(writer) { _ = try? $0.files.syncAll() }
        perform(observer) { [self] program in
            let entries = try program.list(directory)
            for number in closed.keys.sorted() where number != replaced {
                let content = Program.content(number)
                if try program.get(number, in: directory) == content { continue }
                let prefix = Program.name(number) + Array(".saved-".utf8)
                let copies = entries.filter { $0.name.starts(with: prefix) }
                let saved = try copies.map { copy -> [UInt8] in
                    let file = try program.files.open(copy.inode, options: OpenOptions(read: true))
                    defer { program.files.release(file.0) }
                    return try program.read(file.0)
                }
                expect(saved == [content], "unsaved", "file \(number) has \(saved.count) copies")
                expect(writer.files.lossSummary != nil, "silent-loss", "file \(number)")
                reached.insert("saved")
            }
            guard let replaced else { return }
            let found = try program.get(replaced, in: directory)
            let isKept = found?.starts(with: [1, 2, 3]) == true
            expect(isKept, "write-order", "a late write has changed the file")
        }
    }
}
