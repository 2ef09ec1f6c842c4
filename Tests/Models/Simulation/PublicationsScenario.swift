// Scenario "publications": gateways publish, remove and clone files beside mounts.
//
//  check        what holds
//  winner       of the changes with one condition, exactly one takes effect (K38)
//  whole        a reader gets a whole version with its attribute, never a refused one (K37)
//  fresh        a reader gets no version that was replaced before the read began (K39)
//  frozen       a snapshot or a clone does not change with its source (V34)
//  refusal      a refused change has the documented error, and can be repeated
//  requests     a small file takes three requests to publish and two to read
//  fence        a dead client's late write does not follow that of the next lock holder (K9)
//  space        once everything is removed, no set has a chunk

import Base
import Client
import ClientData
import ClientSessions
import Wire

final class PublicationsScenario: GatewayScenario, Scenario, @unchecked Sendable {
    private enum Story: CaseIterable {
        case counter, election, mounts, clones, staged, quota, fence
    }
    private static let stories = Story.allCases + [.counter, .counter, .election]

    private let story: Story
    /// For each attempt to advance the counter, the value that it writes.
    private var attempts: [Int] = []
    private var winners: [Int: Int] = [:]
    private var refused: Set<Int> = []
    private var newest = 0
    private var wins = 0
    private var handles: [OpenFile] = []

    init(seed: UInt64, random: inout SeededRandom) {
        story = Self.stories[Int(seed % UInt64(Self.stories.count))]
        let isVolume =
            [.clones, .quota].contains(story) || story != .fence && random.chance(2, of: 3)
        super.init(title: "\(story)", isVolume: isVolume, random: &random)
    }

    func run() {
        defer { end() }
        prepare()
        switch story {
        case .counter: advanceCounter()
        case .election: elect()
        case .mounts:
            shareWithMounts()
            countRequests()
        case .clones: cloneFiles()
        case .staged:
            refuseAndRepeat()
            publishStagedFile()
        case .quota: fillQuota()
        case .fence: return deliverLateWrite()
        }
        expectNoLeak()
    }

    private func path(_ numbers: Int...) -> [[UInt8]] { numbers.map(Program.name) }

    // MARK: A counter under faults

    private static func content(of attempt: Int) -> [UInt8] {
        Array("\(attempt) ".utf8) + Program.content(attempt)
    }

    /// Checks what a reader has got, if the counter was `least` when it began. Returns the counter.
    @discardableResult private func check(_ bytes: [UInt8], least: Int, tag: [UInt8]? = nil) -> Int
    {
        let digits = bytes.prefix { $0 != UInt8(ascii: " ") }
        guard let attempt = Int(String(decoding: digits, as: UTF8.self)),
            bytes == Self.content(of: attempt), tag ?? Array(digits) == Array(digits)
        else {
            expect(false, "whole", "\(bytes.count) bytes are no version")
            return least
        }
        expect(attempts[attempt] >= least, "fresh", "\(attempts[attempt]) after \(least)")
        noteWinner(attempt)
        return attempts[attempt]
    }

    private func noteWinner(_ attempt: Int) {
        let value = attempts[attempt]
        expect(winners[value, default: attempt] == attempt, "winner", "two versions of \(value)")
        expect(!refused.contains(attempt), "whole", "a refused version is visible")
        (winners[value], newest) = (attempt, max(newest, value))
    }

    private func increment(_ program: Program) throws {
        let least = newest
        let old = try program.fetch(path(1), from: root)
        expect(old != nil || least == 0, "fresh", "the counter is missing")
        let attempt = old.map { check($1, least: least, tag: $0.value ?? []) } ?? 0
        attempts.append(attempt + 1)
        let number = attempts.count - 1
        let (bytes, freezes) = (Self.content(of: number), program.random.chance(1, of: 2))
        // The end of a longer file is cut off.
        let excess = program.random.chance(1, of: 4) ? Program.content(number) : []
        let file = try program.stage(bytes + excess, in: root)
        defer { program.files.release(file) }
        if program.random.chance(1, of: 8) { program.pause(300_000) }
        var new = program.publication(
            1, in: root, size: bytes.count, if: old?.0.condition ?? .absent,
            value: Array("\(number)".utf8))
        new.freezes = freezes
        do throws(FileError) {
            let published = try program.files.publisher.publish(file, new)
            expect(published.modified == new.modified, "whole", "the mtime differs")
            noteWinner(number)
        } catch {
            guard error == (old == nil ? .exists : .stale) else { throw error }
            expect(winners[attempts[number]] != number, "winner", "a winner was refused")
            refused.insert(number)
            reached.insert("refused")
        }
    }

    private func copyCounter(_ program: Program) throws {
        guard let (_, source) = try program.find(path(1), from: root) else { return }
        defer { program.files.release(source) }
        do {
            try program.clone(source, as: 2, in: root)
            reached.insert("cloned")
        } catch FileError.notSupported, FileError.stale { return }
        check(try program.fetch(path(2), from: root)?.1 ?? [], least: 0)
    }

    private func advanceCounter() {
        for gateway in gateways + gateways {
            start(gateway) { [self] program in
                while !program.isStopping {
                    try increment(program)
                    if program.random.chance(1, of: 4) { try copyCounter(program) }
                    program.pause([5_000, 200_000][program.random.below(2)])
                }
            }
        }
        start(observer) { [self] program in
            while !program.isStopping {
                let least = newest
                do {
                    let bytes = try program.get(1, in: root)
                    expect(bytes != nil || least == 0, "fresh", "a mount misses the counter")
                    if let bytes { check(bytes, least: least) }
                } catch FileError.stale { continue }
                program.pause(50_000)
            }
        }
        waitRandomly(upTo: 300)
        if random.chance(3, of: 4) { beginFaults(for: .seconds(3)) }
        start(admin) { [self] in try checkSnapshots($0) }
        waitRandomly(upTo: 2_000)
        if random.chance(1, of: 4) {
            gateways[random.below(2)].process.die()
            reached.insert("gateway-died")
        }
        wait(.seconds(1))
        chaos?.calm()
        wait(.seconds(1))
        let programs = gateways + [observer, admin!]
        for program in programs { program.isStopping = true }
        programs.forEach(finish)
        expect(winners.count == newest, "winner", "a value below \(newest) has no winner")
    }

    private func checkSnapshots(_ program: Program) throws {
        var seen: [(path: [[UInt8]], content: [UInt8]?)] = []
        for _ in 0..<(isVolume ? 3 : 0) {
            program.pause(300_000)
            let least = newest
            let path = try takeSnapshot() + path(1)
            let found = try program.fetch(path, from: root)
            if let found { check(found.1, least: least, tag: found.0.value ?? []) }
            seen.append((path, found?.1))
        }
        while !program.isStopping { program.pause(100_000) }
        for (path, content) in seen {
            expect(
                try program.fetch(path, from: root)?.1 == content, "frozen", "a snapshot differs")
            reached.insert("snapshot")
        }
    }

    // MARK: Elections under faults

    /// Runs `body` in four threads. All but one must fail with one of `errors`.
    private func race(
        losingWith errors: [FileError], _ body: @escaping @Sendable (Program) throws -> Void
    ) {
        wins = 0
        for gateway in gateways + gateways {
            start(gateway) { [self] program in
                program.pause(1_000)
                do {
                    try body(program)
                    wins += 1
                } catch let error as FileError where errors.contains(error) {}
            }
        }
        beginFaults(for: .milliseconds(300))
        wait(.milliseconds(300))
        chaos?.calm()
        gateways.forEach(finish)
        expect(wins == 1, "winner", "\(wins) winners")
    }

    private func elect() {
        // A lost reply makes the client repeat a change that has taken effect.
        for gateway in gateways {
            gateway.process.losesReply = { [unowned self] in
                $0.kind == .metadataReply && random.chance(1, of: 10)
            }
        }
        let directories = path(1, 2).map { NewDirectory(name: $0, mode: 0o755, value: [1]) }
        let bytes = Program.content(3)
        for _ in 0..<2 {
            race(losingWith: [.exists]) { [self] in
                try $0.publish(bytes, as: 3, in: root, if: .absent) { $0.directories = directories }
            }
            for depth in [3, 2, 1] {
                nonisolated(unsafe) var trail: [Description] = []
                perform(admin) { [self] in
                    trail = try $0.files.publisher.describe(
                        path: path(1, 2, 3), from: root, attribute: Program.tag
                    ).trail
                }
                guard trail.count == depth + 1, trail[depth].isEmpty == (depth < 3),
                    trail[depth].value != nil
                else { return expect(false, "whole", "the path is \(trail)") }
                race(losingWith: [.notFound]) { [trail] in
                    try $0.files.publisher.remove(
                        trail[depth - 1].attributes.inode, Program.name(depth),
                        if: trail[depth].condition)
                }
            }
        }
    }

    // MARK: Mounts

    private func shareWithMounts() {
        nonisolated(unsafe) var (directory, condition) = (root, NameCondition.any)
        let (old, new) = (Program.content(1, length: 5_000), Program.content(2))
        perform(writer) { [self] program in
            directory = try program.files.makeNode(
                root, Program.name(1), kind: .directory, mode: 0o777, user: 7, group: 7, device: 0
            ).inode
            // One file is in the journal, and the other has a delegation of its own.
            try program.put(2, old, in: directory)
            try program.put(2, old, in: root)
        }
        perform(gateways[1]) { [self] program in
            let found = try program.files.publisher.describe(
                path(2, 9), in: root, attribute: Program.tag)
            expect(found.map { $0?.attributes.size } == [5_000, nil], "fresh", "\(found)")
            let nested = try program.fetch(path(1, 2), from: root)
            expect(nested?.1 == old, "fresh", "a closed file is incomplete")
            condition = nested?.0.condition ?? .any
        }
        perform(writer) { try $0.put(2, [1], in: directory) }
        perform(gateways[1]) { [self] program in
            expectError(.stale, "winner") {
                try program.publish(new, as: 2, in: directory, if: condition)
            }
        }
        perform(observer) { [self] program in
            for _ in 0..<5 { _ = try (program.list(directory), program.get(3, in: directory)) }
            handles = [try program.open(2, in: directory)]
        }
        perform(gateways[1]) { program in
            for number in 2...3 { try program.publish(new, as: number, in: directory) }
        }
        perform(observer) { [self] program in
            for number in 2...3 {
                expect(try program.get(number, in: directory) == new, "fresh", "a mount is behind")
            }
            expect(try program.read(handles[0]) == [1] + old[1...], "whole", "an open file changed")
            program.files.release(handles[0])
        }
        perform(gateways[1]) { [self] program in
            let file = try program.find(path(1, 3), from: root)?.1
            handles = file.map { [$0] } ?? []
        }
        perform(gateways[0]) { try $0.files.publisher.remove(directory, Program.name(3), if: .any) }
        wait(.seconds(15))
        perform(gateways[1]) { [self] program in
            expect(try handles.map(program.read) == [new], "whole", "an open file is gone")
            handles.forEach(program.files.release)
        }
    }

    private func countRequests() {
        let bytes = Program.content(4, length: 4_096)
        // `abandoned` is sent at most twice a second, however many files are opened.
        let background = [
            "close", "wanted", "report", "renewSession", "masters", "releaseOrphans", "abandoned",
        ]
        func expectRequests(_ names: [String], _ body: @escaping @Sendable (Program) throws -> Void)
        {
            perform(gateways[0], body)
            gateways[0].process.sent = [:]
            perform(gateways[0], body)
            let sent = gateways[0].process.sent.filter { !background.contains($0.key) }
            let wanted = Dictionary(uniqueKeysWithValues: names.map { ($0, 1) })
            expect(sent == wanted, "requests", "\(sent.sorted { $0.key < $1.key })")
        }
        world.network.nature.spikes = 0
        expectRequests(["create", "write", "publish"]) { [self] program in
            try program.publish(bytes, as: 4, in: root) { $0.freezes = false }
        }
        // A file that is cut commits its end first, or a reader could see the cut bytes.
        expectRequests(["create", "write", "extend", "publish"]) { [self] program in
            try program.publish(bytes + [9], as: 6, in: root) {
                ($0.size, $0.freezes) = ($0.size - 1, false)
            }
        }
        nonisolated(unsafe) var number = 4
        perform(admin) { [self] in try $0.publish(bytes, as: 5, in: root) { $0.freezes = false } }
        expectRequests(["describe", "read"]) { [self] program in
            expect(try program.fetch(path(number), from: root)?.1 == bytes, "whole", "wrong bytes")
            number += 1
        }
    }

    // MARK: Clones

    private func clone(_ path: [[UInt8]], as number: Int, by program: Program) throws {
        guard let (_, source) = try program.find(path, from: root) else { throw FileError.notFound }
        defer { program.files.release(source) }
        let before = program.process.payloadBytes
        try program.clone(source, as: number, in: root)
        expect(program.process.payloadBytes == before, "requests", "a clone has copied data")
    }

    private func cloneFiles() {
        let bytes = Program.content(1, length: 200_000)
        nonisolated(unsafe) var (contents, snapshot) = ([Int: [UInt8]](), [[UInt8]]())
        func verify() {
            perform(gateways[0]) { [self] program in
                for number in 1...5 {
                    let found = try program.fetch(path(number), from: root)?.1
                    expect(found == contents[number], "frozen", "file \(number) differs")
                }
            }
        }
        func overwrite(_ number: Int) {
            let patch = Program.content(10 + number, length: 100 * number)
            contents[number]?.replaceSubrange(0..<patch.count, with: patch)
            perform(writer) { [self] in try $0.put(number, patch, in: root) }
            verify()
        }
        perform(gateways[1]) { [self] program in
            try program.publish(bytes, as: 1, in: root)
            for number in 2...3 { try clone(path(number - 1), as: number, by: program) }
            // No clone shares a tail that was cut off, or a block that was overwritten (V39).
            try program.publish(bytes + [9], as: 5, in: root) { $0.size -= 1 }
            expectError(.notSupported, "frozen") { try clone(path(5), as: 4, by: program) }
            contents = [1: bytes, 2: bytes, 3: bytes, 5: bytes]
            handles = try [program.find(path(1), from: root)?.1].compactMap { $0 }
        }
        overwrite(1)
        perform(gateways[1]) { [self] program in
            expectError(.stale, "frozen") { try program.clone(handles[0], as: 4, in: root) }
            program.files.release(handles[0])
            expectError(.notSupported, "frozen") { try clone(path(1), as: 4, by: program) }
        }
        perform(admin) { [self] _ in snapshot = try takeSnapshot() }
        contents[4] = contents[3]
        perform(gateways[1]) { [self] program in
            expectError(.notSupported, "frozen") {
                try clone(snapshot + path(1), as: 4, by: program)
            }
            try clone(snapshot + path(3), as: 4, by: program)
        }
        for number in [2, 4] { overwrite(number) }
        for number in [1, 2] {
            perform(gateways[0]) { [self] in
                try $0.files.publisher.remove(root, Program.name(number), if: .any)
            }
            contents[number] = nil
        }
        // The byte that the publication has cut off must not return.
        perform(writer) { [self] program in
            try program.resize(program.files.lookup(root, Program.name(5)).inode, to: 200_002)
            contents[5]? += [0, 0]
        }
        wait(.seconds(20))
        verify()
    }

    // MARK: Staged files and refusals

    private func refuseAndRepeat() {
        perform(gateways[1]) { [self] program in
            let (files, bytes) = (program.files, Program.content(7))
            var new = program.publication(2, in: root, size: bytes.count)
            new.directories = [NewDirectory(name: Program.name(1), mode: 0o755)]
            let directory = try files.publisher.publish(nil, new).inode
            let file = try program.stage(bytes, in: directory)
            defer { files.release(file) }
            expectError(.exists, "refusal") { _ = try files.publisher.publish(file, new) }
            expectError(.isDirectory, "refusal") {
                _ = try files.publisher.publish(file, program.publication(1, in: root, size: 1))
            }
            try files.publisher.remove(root, Program.name(1), if: .any)
            expectError(.notFound, "refusal") {
                _ = try files.publisher.publish(
                    file, program.publication(2, in: directory, size: 1))
            }
            _ = try files.publisher.publish(file, new)
            expect(try program.fetch(path(1, 2), from: root)?.1 == bytes, "refusal", "wrong bytes")
            expectError(.notEmpty, "refusal") {
                try files.publisher.remove(root, Program.name(1), if: .any)
            }
        }
        perform(admin) { [self] program in
            let before = try chunkCount()
            let file = try program.stage(Program.content(8, length: 100_000), in: root)
            program.files.release(file)
            program.sleep(.seconds(4))
            expect(try chunkCount() == before, "space", "an abandoned file keeps its chunk")
        }
    }

    private func publishStagedFile() {
        let staged = NamePlace(parent: root, name: Array("data.tmp".utf8))
        let parts = (0..<2).map { Program.content($0, length: 70_000) }
        @Sendable func lock(_ part: Int?, by program: Program) throws -> OpenFile {
            let file = try program.files.create(
                root, staged.name, mode: 0o644, user: 7, group: 7, exclusive: false,
                options: OpenOptions(read: true, write: true)
            ).0
            var range = FileLock(inode: file.inode, flavour: .posix, owner: 1)
            if let part { (range.first, range.last) = (UInt64(part), UInt64(part)) }
            try program.lock(range, file)
            return file
        }
        for (part, gateway) in gateways.enumerated().reversed() {
            start(gateway) { program in
                let file = try lock(part, by: program)
                defer { program.files.release(file) }
                try program.write(parts[part], to: file, at: part * 70_000)
                try program.files.flush(file)
            }
        }
        gateways.forEach(finish)
        // The first gateway loses its lock with its session.
        perform(gateways[0]) { [self] in handles = [try lock(nil, by: $0)] }
        gateways[0].process.losesRequest = { _ in true }
        wait(Limits.sessionTerm + .seconds(5))
        gateways[0].process.losesRequest = { _ in false }
        perform(gateways[0]) { [self] program in
            var new = program.publication(5, in: root, size: 1)
            new.staged = staged
            let other = try program.stage([1], in: root)
            expectError(.io, "refusal") {
                _ = try program.files.publisher.publish(other, new, lockedBy: handles[0])
            }
            for file in handles + [other] { program.files.release(file) }
        }
        wait(Self.second)
        perform(gateways[1]) { [self] program in
            let file = try lock(nil, by: program)
            defer { program.files.release(file) }
            var new = program.publication(5, in: root, size: 100_000)
            (new.staged, new.freezes) = (staged, program.random.chance(2, of: 3))
            _ = try program.files.publisher.publish(file, new, lockedBy: file)
            expectError(.notFound, "refusal") { _ = try program.files.publisher.publish(file, new) }
            // The publication has cut the file, so it has not frozen it (V39).
            expectError(.notSupported, "frozen") { try clone(path(5), as: 6, by: program) }
        }
        perform(observer) { [self] program in
            let wanted = parts[0] + parts[1].prefix(30_000)
            expect(try program.get(5, in: root) == wanted, "whole", "the staged file differs")
        }
    }

    /// The gateways' own allowances are in the way of their new directories.
    private func fillQuota() {
        settings.quota = VolumeUsage(bytes: 25_000, files: 42)
        perform(admin) { [self] _ in try submit(.configure(volume, settings)) }
        let bytes = Program.content(1, length: 10_000)
        perform(gateways[1]) { [self] program in
            @Sendable func nest(_ count: Int) throws {
                let inner = NewDirectory(name: Program.name(1), mode: 0o755)
                try program.publish(bytes, as: 1, in: root) {
                    $0.directories = Array(repeating: inner, count: count)
                }
            }
            // The file's own bytes are no reason to wait for the release of orphans.
            let (file, begun) = (try program.stage(bytes + bytes, in: root), world.now)
            expectError(.quota, "refusal") { try program.write(bytes, to: file, at: 20_000) }
            expect(world.now - begun < .seconds(5), "refusal", "it took \(world.now - begun)")
            program.files.release(file)
            expectError(.quota, "refusal") { try nest(41) }
            program.sleep(Self.second)
            try nest(38)
            let deep = Array(repeating: Program.name(1), count: 39)
            try clone(deep, as: 2, by: program)
            expectError(.quota, "refusal") { try clone(deep, as: 3, by: program) }
        }
    }

    // MARK: Locks

    /// The lock passes on while no master reaches the file's replica set.
    private func deliverLateWrite() {
        let (first, second) = (gateways[0], [admin!, observer][random.below(2)])
        @Sendable func lock(_ file: OpenFile, by program: Program) throws {
            try program.lock(FileLock(inode: file.inode, flavour: .posix, owner: 1), file)
        }
        for program in [first, second] {
            perform(program) { [self] program in
                handles.append(try program.open(1, in: root))
                try program.write([1], to: handles[handles.count - 1])
                try program.files.flush(handles[handles.count - 1])
            }
        }
        perform(first) { [self] in try lock(handles[0], by: $0) }
        nonisolated(unsafe) var late: Frame?
        first.process.losesRequest = { frame in
            if frame.kind == .writeRequest { late = frame }
            return frame.kind == .writeRequest
        }
        start(first) { [self] program in
            try program.write([2], to: handles[0])
            try program.files.flush(handles[0])
        }
        wait(.milliseconds(100))
        first.process.die()
        func cutServers(_ isCut: Bool) {
            for master in 0..<masters {
                for server in masters..<world.nodes.count {
                    world.network[master, server].isBlocked = isCut
                    world.network[server, master].isBlocked = isCut
                }
            }
        }
        cutServers(true)
        nonisolated(unsafe) var isLocked = false
        start(second) { [self] program in
            try lock(handles[1], by: program)
            isLocked = true
            try program.write([3], to: handles[1])
            try program.files.flush(handles[1])
        }
        wait(Limits.sessionTerm + .seconds(15))
        guard let late, isLocked else { return expect(false, "fence", "the lock has not passed") }
        for server in masters..<world.nodes.count {
            world.send(late, fromClient: first.process.place, to: server)
        }
        wait(Self.second)
        cutServers(false)
        finish(second)
        perform(writer) { [self] in
            expect(try $0.get(1, in: root) == [3], "fence", "a late write has taken effect")
        }
    }
}
