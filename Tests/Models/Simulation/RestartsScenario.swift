// Scenario "restarts": a mount process is restarted or crashes several times, also during its
// takeover, while programs and another client use the cell (K30 to K34). Three in four seeds run
// random programs. The others stage one hazard each.
//
//  check        guarantee
//  errors       a restart fails no call; a crash fails only changes and syncs, with EIO
//  silent-loss  what a sync has confirmed is stored, and so is all that a restart has flushed
//  twice        no append is stored twice
//  wrong-data   a read under a lock returns the last value, and a file has no gap
//  locks        locks pass to the successor exactly as the programs hold them
//  orphans      a removed file lasts as long as the kernel uses it, and no longer
//  stale-names  no other client changes a directory while the kernel caches its names
//  stale-pages  the kernel keeps no page that differs from the stored content
//  liveness     every call returns

import Base
import Client
import ClientData
import ClientKernel
import ClientSessions
import Wire

final class RestartsScenario: StoryScenario, Scenario, @unchecked Sendable {
    private enum Story: String, CaseIterable {
        case lateWrite, cachedNames, lostPages, expired, slowTakeover, leasedOpen, repeatedReport
        case syncedOrphan, lostJournal, lostDraft, linked, programs
    }
    private static let mostProcesses = 6

    private let story: Story
    private(set) lazy var mount = RestartableMount(self)
    private(set) var isStopping = false
    /// Delegated to the mount, until the other client uses it.
    private var own = InodeID.root
    private var faultsEnd: Instant?

    init(seed: UInt64, random: inout SeededRandom) {
        let staged = Story.allCases.count - 1
        story = seed % 4 == 0 ? Story.allCases[Int(seed / 4) % staged] : .programs
        super.init(title: story.rawValue, clients: 2 + Self.mostProcesses, random: &random)
    }

    func run() {
        defer {
            mount.end()
            end()
        }
        for node in world.nodes { world.start(node) }
        // Sessions that are older than the leadership would delay delegations (K13).
        wait(.seconds(2))
        start(observer) { $0.connect() }
        mount.start()
        wait(.seconds(2))
        mount.perform { [self] in own = try $0.program.makeDirectory(1, in: .root) }
        switch story {
        case .programs: runPrograms()
        case .lateWrite: deliverLateWrite()
        case .cachedNames: changeCachedNames()
        case .lostPages: losePages()
        case .expired: expireSession()
        case .slowTakeover: delayTakeover()
        case .leasedOpen: removeLeasedFile()
        case .repeatedReport: crashBeforeReport()
        case .syncedOrphan: crashWithSyncedOrphan()
        case .lostJournal: loseJournal()
        case .lostDraft: nameLostDraft()
        case .linked: crashAfterLink()
        }
    }

    // MARK: Steps

    override func wait(_ interval: Interval) {
        super.wait(interval)
        if let end = faultsEnd, world.now >= end {
            faultsEnd = nil
            chaos?.calm()
        }
    }

    private final class Opened: @unchecked Sendable {
        var (handle, inode) = (UInt64(0), InodeID.root)
    }
    /// Makes a durable file, and leaves it open in the mount.
    private func open(
        _ number: Int, _ content: [UInt8], in directory: InodeID, appends: Bool = false
    ) -> Opened {
        let opened = Opened()
        mount.perform { server in
            let (file, _) = try server.files.create(
                directory, Program.name(number), mode: 0o644, user: 0, group: 0, exclusive: true,
                options: OpenOptions(read: true, write: true, append: appends))
            try server.program.write(content, to: file)
            try server.files.sync(file)
            (opened.handle, opened.inode) = (server.keep(file), file.inode)
        }
        return opened
    }

    private func replaceProcess(crashes: Bool = true) {
        if crashes { mount.crash() } else { mount.suspend() }
        mount.start()
    }

    private func expectContent(_ content: [UInt8], _ opened: Opened, _ check: String) {
        mount.perform { [self] server in
            let found = try? server.program.read(server.file(opened.handle))
            expect(found == content, check, "the open file has \(found?.count ?? -1) bytes")
        }
    }

    private func exists(_ inode: InodeID, _ server: RestartableMount.Server) -> Bool {
        (try? server.files.attributes(inode)) != nil
    }

    // MARK: Random programs

    private func runPrograms() {
        let shared = random.chance(1, of: 2) ? own : .root
        let log = open(2, [], in: shared, appends: true)
        let (ranges, counter) = (open(3, [], in: own), open(4, [1], in: .root))
        let (removed, doomed) = (
            open(5, Program.content(5), in: own), open(6, Program.content(6), in: shared)
        )
        mount.perform { [self] in try $0.files.unlink(own, Program.name(5)) }
        let appender = RecordAppender(self, handle: log.handle)
        let locker = RangeLocker(self, handle: ranges.handle, inode: ranges.inode)
        let turns = LockedCounter(self, handle: counter.handle, inode: counter.inode)
        let creator = FileCreator(self, in: own)
        mount.add { _ in appender.next() }
        mount.add { _ in locker.next() }
        mount.add { _ in turns.next() }
        mount.add(creator.next)
        nonisolated(unsafe) let (competitor, model) = (turns, locker)
        start(observer) { try competitor.compete($0) }
        replaceProcesses { [self] in
            start(observer) { try $0.files.unlink(shared, Program.name(6)) }
        }
        isStopping = true
        waitUntil("\(mount.pendingCalls)") { mount.isIdle }
        finish(observer)
        expectContent(Program.content(5), removed, "orphans")
        expectContent(Program.content(6), doomed, "orphans")
        nonisolated(unsafe) let records = appender
        let durable = creator.durable
        perform(observer) { [self] program in
            try model.check(from: program)
            records.check(try program.get(2, in: shared) ?? [])
            for number in durable {
                let found = try program.get(number, in: own)
                expect(found == Program.content(number), "silent-loss", "file \(number) is lost")
            }
        }
        guard mount.crashes == 0 else { return }
        reached.insert("restarts-only")
        mount.perform { [self] in
            expect($0.files.lossSummary == nil, "errors", "a loss is reported")
        }
    }

    /// `meanwhile` runs once, between the end of a process and the start of the next.
    private func replaceProcesses(meanwhile: () -> Void) {
        let (crashes, count) = (random.chance(3, of: 4), 1 + random.below(Self.mostProcesses - 1))
        let interference = random.below(count)
        if random.chance(1, of: 3) {
            let swarm = Swarm(random: &random, allowed: [.kill, .pause, .secede, .slowDisk])
            chaos = Chaos(world: world, swarm: swarm, random: &random)
            let end = world.now + .seconds(3)
            chaos?.begin(until: end)
            faultsEnd = end
        }
        for round in 0..<count {
            if crashes, round > 0, random.chance(1, of: 2) {
                waitRandomly(upTo: random.chance(1, of: 2) ? 20 : 1_500)
                if !mount.isServing { reached.insert("crash-in-takeover") }
                mount.crash()
            } else {
                waitUntil("the takeover") { mount.isServing }
                waitRandomly(upTo: 600)
                if crashes, random.chance(3, of: 4) { mount.crash() } else { mount.suspend() }
            }
            if round == interference { meanwhile() }
            waitRandomly(upTo: 100)
            mount.start()
        }
        waitUntil("the takeover") { mount.isServing }
        waitRandomly(upTo: 300)
    }

    // MARK: Hazards

    /// A write of the dead process is delayed until the successor has overwritten its bytes. The
    /// chunk servers hear of the fence late. The recovery of a size would also wait for the fence,
    /// so in some runs the mount has not extended the file.
    private func deliverLateWrite() {
        let opened = open(2, [1], in: .root)
        if random.chance(2, of: 3) {
            mount.perform { $0.release(opened.handle) }
            perform(observer) { try $0.put(2, [1], in: .root) }
            wait(.seconds(3))
            mount.perform { opened.handle = $0.keep(try $0.program.open(2, in: .root)) }
        }
        let process = mount.server.program.process
        nonisolated(unsafe) var late: [Frame] = []
        let (place, disks) = (world.nodes.count + process.number, masters..<world.nodes.count)
        process.rewrite = { frame in
            if frame.kind == .writeRequest { late.append(frame) }
            return frame
        }
        for disk in disks { world.block(place, disk, true) }
        start(mount.server.program) { [self] in
            try $0.write([2], to: mount.server.file(opened.handle))
            try $0.files.sync(mount.server.file(opened.handle))
        }
        waitUntil("the write") { !late.isEmpty }
        process.die()
        wait(.milliseconds(10))
        for disk in disks { for master in 0..<masters { world.block(master, disk, true) } }
        mount.start()
        mount.didTakeOver = { [self] server, _ in
            let file = server.handles[opened.handle]!
            expect((try? server.files.sync(file)) == nil, "silent-loss", "the sync has succeeded")
            expect((try? server.files.syncAll()) == nil, "silent-loss", "the mount reports nothing")
            expect((try? server.program.write([3], to: file)) != nil, "errors", "write")
            expect((try? server.files.sync(file)) != nil, "errors", "sync")
            for disk in disks {
                world.block(place, disk, false)
                world.send(late[0], fromClient: place, to: disk)
            }
        }
        wait(.milliseconds(1_200))
        world.healNetwork()
        waitUntil("the takeover") { mount.isServing }
        wait(Self.second)
        perform(observer) { [self] in
            expect(try $0.get(2, in: .root) == [3], "wrong-data", "a late write has been stored")
        }
    }

    private func changeCachedNames() {
        let opened = open(2, [1], in: own)
        nonisolated(unsafe) var cachedUntil = Instant.zero
        waitUntil("the caching") {
            mount.perform { [self] server in
                server.program.process.kernelCache.withCacheTTL(opened.inode) { ttl in
                    if let ttl { cachedUntil = world.now + ttl }
                }
            }
            return cachedUntil - world.now > .milliseconds(600)
        }
        replaceProcess(crashes: random.chance(2, of: 3))
        perform(observer) { [self] in
            try $0.files.unlink(own, Program.name(2))
            expect(world.now >= cachedUntil, "stale-names", "\(cachedUntil - world.now) early")
        }
    }

    /// The kernel has pages of an open file with a lost write, and of a closed file that another
    /// client rewrites.
    private func losePages() {
        let (first, second) = (Program.content(1, length: 500), Program.content(2, length: 500))
        perform(observer) { try $0.put(2, first, in: .root) }
        _ = open(3, first, in: own)
        let kernel = SimKernel(mount.server.program)
        kernel.mount()
        let written = Opened()
        mount.perform { [self] server in
            let closed = try kernel.open(2, in: .root)
            _ = try kernel.read(closed)
            try kernel.close(closed)
            let handle = try kernel.open(3, in: own, write: true)
            _ = try kernel.read(handle)
            try kernel.write(second, to: handle)
            written.handle = server.hold(handle.file)
        }
        mount.didTakeOver = { kernel.remount($0.program, $1.handles.map(\.file)) }
        replaceProcess()
        perform(observer) { try $0.put(2, second, in: .root) }
        mount.perform { [self] server in
            server.program.sleep(.milliseconds(100))
            guard let handle = kernel.mounted[written.handle] else { throw FileError.io }
            expect(try kernel.read(handle) == first, "stale-pages", "lost bytes are cached")
            expect(try kernel.read(kernel.open(2, in: .root)) == second, "stale-pages", "closed")
        }
    }

    /// The successor comes after the session's end, and another client has taken the lock.
    private func expireSession() {
        let (locked, plain) = (open(2, [1], in: .root), open(3, [2], in: own))
        let lock = FileLock(inode: locked.inode, flavour: .flock, owner: 1)
        mount.perform { try $0.program.lock(lock, $0.file(locked.handle)) }
        mount.crash()
        perform(observer) { try $0.lock(lock, $0.open(2, in: .root)) }
        mount.start()
        expectContent([2], plain, "errors")
        mount.perform { [self] server in
            let found = try? server.program.read(server.file(locked.handle))
            expect(found == nil, "locks", "a read succeeds without its lock")
        }
    }

    /// Removed files outlast a takeover that takes longer than two renewals.
    private func delayTakeover() {
        let (removed, retained) = (open(2, [1], in: .root), open(3, [2], in: .root))
        let other = open(4, [3], in: .root)
        let kernel = SimKernel(mount.server.program)
        mount.perform { server in
            kernel.mounted.order.willSendEntry(
                try server.files.lookup(.root, Program.name(3)), named: nil)
            server.release(retained.handle)
            for number in [2, 3] { try server.files.unlink(.root, Program.name(number)) }
        }
        replaceProcess()
        let finish = Change.succeed(.finish)
        mount.server.program.process.losesRequest = { frame in
            // A follower would forward the request.
            frame.kind == .relayRequest || (try? MetadataRequest(frame))?.body == .change(finish)
        }
        wait(Self.second)
        perform(observer) { try $0.files.unlink(.root, Program.name(4)) }
        wait(Limits.sessionTerm + .seconds(5))
        expect(!mount.isServing, "staging", "the takeover has finished")
        mount.server.program.process.losesRequest = { _ in false }
        expectContent([1], removed, "orphans")
        expectContent([3], other, "orphans")
        wait(Limits.sessionRenewal * 3)
        mount.perform { [self] server in
            expect(exists(retained.inode, server), "orphans", "a file that the kernel uses is gone")
            server.program.process.kernelCache.forget(retained.inode, count: 1)
            for opened in [removed, other] { server.release(opened.handle) }
            server.program.sleep(Limits.sessionRenewal * 3)
            for opened in [removed, retained, other] {
                expect(!exists(opened.inode, server), "orphans", "\(opened.inode) is never freed")
            }
        }
    }

    /// The mount opens a file under a lease, and dies before it has told the leader.
    private func removeLeasedFile() {
        let opened = Opened()
        nonisolated(unsafe) var directory = InodeID.root
        perform(observer) { program in
            directory = try program.makeDirectory(7, in: .root)
            try program.put(2, [1], in: directory)
        }
        mount.perform { server in
            for _ in 0..<20 {
                _ = try server.program.list(directory)
                server.program.sleep(.milliseconds(200))
            }
            let inode = try server.files.lookup(directory, Program.name(2)).inode
            server.program.process.losesRequest = { _ in true }
            opened.handle = server.keep(
                try server.files.open(inode, options: OpenOptions(read: true)).0)
        }
        mount.crash()
        perform(observer) { try $0.files.unlink(directory, Program.name(2)) }
        mount.start()
        expectContent([1], opened, "orphans")
    }

    /// The masters do not know the size of a synced file when it is removed. Its directory may then
    /// be recalled.
    private func crashWithSyncedOrphan() {
        let opened = open(2, Program.content(2), in: own)
        mount.perform { [self] server in
            try server.files.unlink(own, Program.name(2))
            try server.files.syncNames()
        }
        if random.chance(1, of: 2) { perform(observer) { [self] in _ = try $0.list(own) } }
        replaceProcess()
        expectContent(Program.content(2), opened, "orphans")
    }

    /// Only journal entries are lost. They change three of four directories.
    private func loseJournal() {
        nonisolated(unsafe) var folders: [InodeID] = []
        mount.perform { [self] server in
            folders = try (10..<14).map { try server.program.makeDirectory($0, in: own) }
            try server.program.makeEmptyFile(2, in: folders[1])
            try server.files.syncAll()
            server.program.process.losesRequest = { _ in true }
            let name = Program.name(2)
            for step in 1...2 {
                try server.files.rename(folders[step], name, folders[step + 1], name, flags: [])
            }
        }
        replaceProcess()
        mount.perform { [self] server in
            let failures = folders.map { (try? server.files.syncNames(in: $0)) == nil }
            expect(
                failures == [false, true, true, true], "silent-loss", "directories: \(failures)")
            expect((try? server.files.syncAll()) == nil, "silent-loss", "the mount reports nothing")
        }
    }

    /// A closed file loses its content. Like git, the program tries a rename if its link fails.
    /// Like gzip, another one removes the original. A restart may follow the crash.
    private func nameLostDraft() {
        let (draft, name) = (Program.name(2), Program.name(3))
        let opened = open(2, [], in: own)
        _ = open(4, [1], in: own)
        mount.perform { [self] server in
            server.release(opened.handle)
            try server.files.syncAll()
            try server.program.put(2, in: own)
        }
        let pauseEnd = world.now + .seconds(5)
        replaceProcess()
        if random.chance(1, of: 2) {
            waitUntil("the takeover") { mount.isServing }
            replaceProcess(crashes: false)
        }
        mount.perform { [self] server in
            let files = server.files
            guard try server.program.get(2, in: own) != Program.content(2) else { return }
            reached.insert("draft-lost")
            if world.now < pauseEnd {
                expect((try? files.unlink(own, Program.name(4))) == nil, "silent-loss", "unlink")
            }
            for _ in 0..<2 {
                expect((try? files.link(opened.inode, own, name)) == nil, "silent-loss", "link")
            }
            let renamed = try? files.rename(own, draft, own, name, flags: [])
            expect(renamed == nil, "silent-loss", "rename")
            expect((try? files.syncAll()) == nil, "silent-loss", "the mount reports nothing")
            _ = try files.link(opened.inode, own, name)
        }
    }

    /// A program publishes a file by a link and does not sync it, as git does. Long after
    /// the crash, it renames its index into place (K65).
    private func crashAfterLink() {
        let isKnown = random.chance(2, of: 3)
        mount.caller = isKnown ? 1 : nil
        mount.perform { [self] server in
            try server.program.put(2, in: own)
            let draft = try server.files.lookup(own, Program.name(2)).inode
            _ = try server.files.link(draft, own, Program.name(3))
        }
        for _ in 0...random.below(2) {
            replaceProcess()
            waitUntil("the takeover") { mount.isServing }
        }
        wait(.seconds(10))
        mount.perform { [self] server in
            func publish(_ number: Int) throws -> Bool {
                try server.program.put(-number, [1], in: .root)
                let (draft, name) = (Program.name(-number), Program.name(number))
                return (try? server.files.rename(.root, draft, .root, name, flags: [])) != nil
            }
            let caller = exchange(&mount.caller, with: 2)
            expect(try publish(10), "errors", "the rename of another process fails")
            mount.caller = caller
            let isIntact = try server.program.get(3, in: own) == Program.content(2)
            expect(try !publish(11) || isIntact, "silent-loss", "the index names a lost file")
            expect(try publish(12), "errors", "the loss is reported twice")
            if !isIntact { reached.insert("link-lost") }
        }
    }

    /// Syncs take the errors of a loss, and the process dies before their replies. Later syncs
    /// have been answered meanwhile.
    private func crashBeforeReport() {
        let opened = open(2, [1], in: own)
        // The first sync takes the file's error, so this handle fails only with its own.
        let second = Opened()
        mount.perform { [self] server in
            second.handle = server.keep(try server.program.open(2, in: own))
            try server.program.write([2], to: server.file(opened.handle))
        }
        for isReported in [false, true, nil] {
            replaceProcess(crashes: isReported != nil || random.chance(1, of: 2))
            mount.perform { [self] server in
                let (file, other) = try (server.file(opened.handle), server.file(second.handle))
                func sync(_ report: SyncReport) -> [Void?] {
                    [
                        try? server.files.sync(file, report: report),
                        try? server.files.sync(other, report: report),
                        try? server.files.syncNames(in: own, report: report),
                        try? server.files.syncAll(report: report),
                    ]
                }
                let (first, later) = (SyncReport(), SyncReport())
                let results = sync(first)
                expect(
                    results.allSatisfy { ($0 == nil) == (isReported != nil) },
                    isReported == nil ? "errors" : "silent-loss", "the syncs gave \(results)")
                expect(sync(later).allSatisfy { $0 != nil }, "errors", "a loss is reported twice")
                server.files.confirm(later, of: nil)
                guard isReported == true else { return }
                for handle in [file, other] { server.files.confirm(first, of: handle) }
            }
        }
    }
}
