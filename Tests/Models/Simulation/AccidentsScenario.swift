// Scenario "accidents": an operator moves, clones, rolls back or loses disks, or sets wrong
// clocks. The cell has three chunk servers and a spare one that is down at first. The goal is 1
// or 3.
//
//  check      what holds
//  current    a read returns the last synced content, or waits, until a loss is accepted
//  identity   a copy of a running disk is not registered (S8)
//  outdated   the leader notices a disk or a log that has gone back in time (C30, M22)
//  kept       masters on old images leave the only current disk alone (M22)
//  loss       exactly the listed files fail to read; a live set is not given up (C29)
//  recovery   each recovered file has one of its versions (A3)
//  date       files get the date of most masters, and each change raises the ctime (M23)
//  whole      every set serves again

import Base
import Client
import ClientAdmin
import FileTree
import MartletAdmin
import Master
import MasterState
import Node
import Supervisor
import Wire

final class AccidentsScenario: StoryScenario, Scenario, @unchecked Sendable {
    private enum Story: String, CaseIterable {
        case movedDisk, clonedDisk, rolledBackDisk, totalLoss, replacedFiles, rolledBackMasters
        case wrongClocks, rolledBackHosts
    }
    private static let numbers = 0..<6
    /// A file that no image has.
    private static let lateNumber = 50

    private let story: Story
    private var goal: UInt8 = 1
    private var version = 0
    private var lastSeen: [InodeID: Attributes] = [:]
    private var servers: [SimNode] { Array(world.nodes[masters...].dropLast()) }
    private var spare: SimNode { world.nodes[masters + 3] }
    private var report: CellReport? {
        world.nodes.compactMap { $0.core as? MasterCore }.first(where: \.isLeading)?.report
    }
    private var sets: [SetStatus] { report?.cluster.setMap(after: .none).sets ?? [] }

    init(seed: UInt64, random: inout SeededRandom) {
        story =
            seed % 7 == 6
            ? .wrongClocks : seed % 11 == 10 ? .rolledBackHosts : Story.allCases[Int(seed % 6)]
        super.init(title: story.rawValue, servers: 4, random: &random) {
            $0.repairDelay = .seconds(2)
        }
    }

    func run() {
        defer { end() }
        for node in world.nodes.dropLast() { world.start(node) }
        for program in [writer, observer] { start(program) { $0.connect() } }
        wait(.seconds(4))
        goal = story == .totalLoss || random.chance(1, of: 2) ? 1 : 3
        if story == .rolledBackHosts { goal = 3 }
        operate(.setGoal(goal))
        awaitWholeSets()
        overwrite()
        // The victim is the primary of a set with data.
        guard let disk = sets.first(where: { $0.chunks > 0 })?.configuration.primary else {
            return expect(false, "whole", "no set has data")
        }
        let victim = servers[Int(disk.rawValue) - 1]
        switch story {
        case .movedDisk: move(victim)
        case .clonedDisk: clone(victim)
        case .rolledBackDisk: rollBack(victim)
        case .totalLoss: lose(victim, disk)
        case .wrongClocks: shiftClocks()
        case .replacedFiles: return replaceFiles()
        case .rolledBackMasters: return rollBackMasters()
        case .rolledBackHosts: return rollBackHosts()
        }
        awaitWholeSets()
        overwrite()
        perform(observer, readCurrent)
    }

    // MARK: Stories

    private func move(_ victim: SimNode) {
        world.crash(victim, power: random.chance(1, of: 2))
        waitRandomly(upTo: 4_000)
        spare.disk = victim.disk.onlyDurable
        world.start(spare)
        maybeRestartMasters()
        perform(observer, readCurrent)
    }

    private func clone(_ victim: SimNode) {
        spare.disk = victim.disk.onlyDurable
        overwrite()
        world.start(spare)
        maybeRestartMasters()
        wait(.seconds(4))
        perform(observer) { [self] program in
            let known = try program.files.admin.status().servers
            expect(known.count == 3, "identity", "\(known.map(\.name)) are registered")
            try readCurrent(program)
        }
    }

    private func rollBack(_ victim: SimNode) {
        let victims = random.chance(1, of: 2) ? servers : [victim]
        let images = victims.map(\.disk.onlyDurable)
        if victims.count > 1 { perform(writer) { [self] _ in try save([1], as: Self.lateNumber) } }
        overwrite()
        for node in victims { world.crash(node, power: true) }
        for (node, image) in zip(victims, images) {
            node.disk = image
            world.start(node)
        }
        maybeRestartMasters()
        guard victims.count >= goal else { return perform(observer, readCurrent) }
        wait(.seconds(5))
        expect(report?.hosts.outdatedDisks.isEmpty == false, "outdated", "no disk is named")
        start(observer) { [self] program in
            for number in Self.numbers {
                let read = try? program.get(number, in: .root)
                expect(read == nil || read == content(number, version), "current", "file \(number)")
            }
        }
        wait(.seconds(3))
        expect(!observer.isIdle, "current", "an outdated disk has served its files")
        for set in sets.filter({ !$0.isServing }).map(\.configuration) {
            operate(.acceptLoss(set.set, set.epoch, members: set.members, primary: set.primary))
        }
        finish(observer)
        let numbers = Self.numbers + (victims.count > 1 ? [Self.lateNumber] : [])
        perform(observer) { [self] program in
            let lost = try program.lostFiles().map(\.inode)
            for number in numbers {
                let file = try program.files.lookup(.root, Program.name(number)).inode
                let read = try? program.get(number, in: .root)
                let synced = number == Self.lateNumber ? [1] : content(number, version)
                expect(read == (lost.contains(file) ? nil : synced), "loss", "file \(number)")
                try program.files.unlink(.root, Program.name(number))
            }
        }
        reached.insert("rollback-accepted")
        // The accepted loss must not stop the sets again.
        for node in victims { world.crash(node, power: true) }
        for node in victims { world.start(node) }
        wait(.seconds(2))
    }

    private func rollBackMasters() {
        restoreImages(of: world.nodes.prefix(masters))
        expectLostEntries()
    }

    /// The sets move on without the last server, until it returns with the only current disk.
    private func rollBackHosts() {
        let disk = DiskID(rawValue: 3)
        func copies() -> [SetID: CopyStatus] {
            let own = sets.compactMap { set in
                set.copies.first { $0.disk == disk }.map { (set.id, $0) }
            }
            return Dictionary(uniqueKeysWithValues: own)
        }
        var before: [SetID: CopyStatus] = [:]
        restoreImages(of: world.nodes.prefix(masters + 2)) {
            before = copies()
            world.pause(servers[2])
        }
        waitRandomly(upTo: 30_000)
        // This leader may begin beyond every slot that the last server has seen.
        maybeRestartMasters()
        wait(.seconds(1))
        let left = sets.filter { $0.isServing && !$0.configuration.members.contains(disk) }
        if left.contains(where: { $0.chunks > 0 }) { reached.insert("sets-moved-on") }
        world.resume(servers[2])
        expectLostEntries()
        let after = copies()
        for set in left.map(\.id) {
            let (old, new) = (before[set], after[set])
            let isKept =
                (old?.epoch.rawValue ?? 0) == (new?.epoch.rawValue ?? 0)
                && (old?.prepared.rawValue ?? 0) <= (new?.prepared.rawValue ?? 0)
            expect(isKept, "kept", "the current replica of set \(set) has changed")
        }
    }

    private func restoreImages(of nodes: ArraySlice<SimNode>, beforeCrash: () -> Void = {}) {
        // A cell that is restored has a later time than its image, whichever master leads.
        let latest = nodes.prefix(masters).map(\.clock.wall).max() ?? .zero
        let images = nodes.map(\.disk.onlyDurable)
        overwrite()
        beforeCrash()
        for node in nodes { world.crash(node, power: true) }
        for (node, image) in zip(nodes, images) {
            (node.disk, node.clock.wall) = (image, latest)
            world.start(node)
        }
    }

    private func expectLostEntries() {
        for _ in 0..<2 {
            world.expect("outdated", within: .seconds(15)) {
                report?.hosts.hasLostEntries == true ? [] : ["the leader has noticed nothing"]
            }
            maybeRestartMasters()
        }
        wait(.seconds(6))
        start(observer) { _ = try? $0.list(.root) }
        wait(.seconds(3))
        expect(!observer.isIdle, "current", "masters on old images serve files")
    }

    private func shiftClocks() {
        let nodes = world.nodes.prefix(masters)
        let right = nodes[0].clock.wall
        let seconds: Int64 = [15, 40, 90, 30 * 3_600, 400 * 86_400][random.below(5)]
        let wrong = right + .seconds(random.chance(2, of: 3) ? seconds : -seconds)
        for count in [0, 1 + random.below(masters), 0] {
            for node in nodes { node.clock.wall = node.place < count ? wrong : right }
            reportClocks()
            maybeRestartMasters()
            // Clients hear of the new date only when they renew their sessions.
            changeFiles(expecting: nil)
            wait(Limits.sessionRenewal * 2)
            // A leader that disagrees with the majority leaves the date alone.
            let isAgreed = count * 2 < masters || count == masters
            changeFiles(expecting: isAgreed ? nodes.last : nil)
        }
    }

    /// Does what the masters' shells do on each new connection, and every few seconds.
    private func reportClocks() {
        for sender in world.nodes.prefix(masters) {
            let wall = sender.clock.time(at: world.now).wall
            let frame = HostReport(wall: wall, lacksInodes: false, unusedDisks: []).frame()
            for node in world.nodes.prefix(masters) where node !== sender {
                world.hand(.frame(from: sender.peer, frame), to: node)
            }
        }
    }

    /// Overwrites the old files and creates one. Their dates must match the clock of `master`.
    private func changeFiles(expecting master: SimNode?) {
        let start = master?.clock.time(at: world.now).wall
        perform(writer) { [self] _ in try save([1], as: 100 + version) }
        overwrite()
        perform(observer) { [self] program in
            try readCurrent(program)
            let files = try (Self.numbers + [99 + version]).map {
                try program.files.lookup(.root, Program.name($0))
            }
            for file in try files + [program.files.attributes(.root)] {
                let last = lastSeen.updateValue(file, forKey: file.inode)
                let isNew = file.changed > last?.changed ?? .zero && file.modified != last?.modified
                expect(isNew, "date", "the times of \(file.inode) hide a change")
                guard let start else { continue }
                let error = max(file.modified - start, start - file.modified)
                let limit = Limits.clockTolerance * 2 + (last == nil ? .zero : Limits.journalDrift)
                expect(error < limit, "date", "\(file.inode) is off by \(error.seconds) s")
            }
        }
    }

    private func lose(_ victim: SimNode, _ disk: DiskID) {
        let home = DiskID(rawValue: disk.rawValue % 3 + 1)
        func losses() -> [Operation] {
            sets.filter { $0.configuration.members == [disk] }.map {
                .abandonSet($0.id, $0.configuration.epoch, chunks: $0.chunks, on: home)
            }
        }
        for operation in losses() { operate(operation, refusedAs: .changedSet) }
        world.crash(victim, power: true)
        wait(.seconds(4))
        for operation in losses() { operate(operation) }
        maybeRestartMasters()
        if random.chance(1, of: 2) { world.start(victim) }
        awaitWholeSets()
        perform(observer) { [self] program in
            let lost = try program.lostFiles().map(\.inode)
            expect(!lost.isEmpty, "loss", "no file is listed")
            for number in Self.numbers {
                let isLost = lost.contains(
                    try program.files.lookup(.root, Program.name(number)).inode)
                let read = try? program.get(number, in: .root)
                expect(read == (isLost ? nil : content(number, version)), "loss", "file \(number)")
                try program.files.unlink(.root, Program.name(number))
            }
            while try !program.lostFiles().isEmpty { program.pause(200_000) }
        }
    }

    private func replaceFiles() {
        // For one session term, a new leader keeps removed files for all older sessions (K13).
        wait(Limits.sessionTerm)
        perform(writer) { [self] program in
            for number in Self.numbers {
                try save(content(number, version + 1), as: 99)
                try program.files.rename(
                    .root, Program.name(99), .root, Program.name(number), flags: [])
            }
        }
        for _ in 0..<4 {
            waitRandomly(upTo: 2_500)
            let stopped = StoppedCell(servers)
            let state = try? stopped.recover()?.state
            for number in Self.numbers {
                let found = state.flatMap {
                    try? stopped.content(of: $0.tree.lookup(.root, Program.name(number)), in: $0)
                }
                let versions = [content(number, version), content(number, version + 1)]
                expect(versions.contains(found ?? []), "recovery", "file \(number) has no version")
            }
        }
        world.expect("recovery", within: .seconds(20)) {
            sets.reduce(0) { $0 + $1.chunks } == Self.numbers.count ? [] : ["old chunks remain"]
        }
    }

    // MARK: Actions and checks

    private func content(_ number: Int, _ version: Int) -> [UInt8] {
        Program.content(version * 100 + number, length: 3_000)
    }

    private func save(_ bytes: [UInt8], as number: Int) throws {
        let file = try writer.open(number, in: .root)
        defer { writer.files.release(file) }
        try writer.write(bytes, to: file)
        try writer.files.sync(file)
        try writer.files.close(file, by: 0)
    }

    /// The masters learn the record numbers of the writes within a second.
    private func overwrite() {
        version += 1
        perform(writer) { [self] _ in
            for number in Self.numbers { try save(content(number, version), as: number) }
        }
        wait(.milliseconds(1_500))
    }

    @Sendable private func readCurrent(_ program: Program) throws {
        for number in Self.numbers {
            let read = try program.get(number, in: .root)
            expect(read == content(number, version), "current", "file \(number) is outdated")
        }
    }

    private func operate(_ operation: Operation, refusedAs cause: Refusal.Cause? = nil) {
        perform(writer) { [self] program in
            let refusal = try program.files.admin.operate(operation)
            expect(
                refusal?.cause == cause, "loss", "\(operation): \(refusal?.description ?? "done")")
        }
    }

    private func maybeRestartMasters() {
        guard random.chance(1, of: 2) else { return }
        waitRandomly(upTo: 1_000)
        for node in world.nodes.prefix(masters) { world.crash(node, power: false) }
        for node in world.nodes.prefix(masters) { world.start(node) }
        if story == .wrongClocks { reportClocks() }
    }

    private func awaitWholeSets() {
        world.expect("whole", within: .seconds(60)) {
            let open = sets.filter { !$0.isServing || $0.configuration.members.count != goal }
            return sets.isEmpty ? ["no leader"] : open.map { "\($0)" }
        }
    }
}
