// Scenario "accounts": two mounts and a command change a volume under faults, while a reader
// follows its history. Every third seed tests the quotas of owners instead (OwnerQuotaStory.swift).
//
//  check      what holds
//  totals     the totals of every directory equal a walk of the tree (Q5)
//  usage      the usage of every owner equals a walk, and the orphans (Q1)
//  gather     after a gathering, the totals have every file that was closed before it (Q8)
//  replay     the history leads from the names of a snapshot to the present ones (H2)
//  order      a reader that restarts at old cursors gets every change, in ascending order (H4)
//  author     a change has the author that its client has stated (H1)

import Base
import Client
import ClientSessions
import FileTree
import MartletKit
import Master
import MasterState
import VolumeTools
import Wire

final class AccountsScenario: StoryScenario, Scenario, @unchecked Sendable {
    private struct Name {
        let path: String
        let place: NamePlace
        let object: Attributes
    }
    private static let top = "/file-0"

    private let seed: UInt64
    let volume = VolumeID(rawValue: 1)
    private(set) var root = InodeID.root
    private(set) var admin: Program!
    private var reader: Program!
    /// The names of the first snapshot, and its place in the history.
    private var base = (
        names: [String: InodeID](), position: ChangePosition(sequence: 0, number: 0)
    )
    private var followed: [ChangeRecord] = []
    /// For the quotas: a directory for each writer, and the bytes that were accepted.
    var directories: [InodeID] = []
    var accepted: UInt64 = 0
    private var service: VolumeService { VolumeService(admin.files) }

    init(seed: UInt64, random: inout SeededRandom) {
        self.seed = seed
        super.init(title: "accounts", clients: 4, checkpointEntries: 200, random: &random)
        (admin, reader) = (libraryClient(2), libraryClient(3))
    }

    func run() {
        defer {
            end()
            for program in [admin, reader] { program?.process.end() }
        }
        for program: Program in [admin, reader] { start(program) { $0.connect() } }
        begin()
        for program: Program in [admin, reader] { finish(program) }
        perform(admin) { [self] program in
            root = try program.makeDirectory(0, in: .root)
            try submit(.create(root))
            while try service.status(of: volume)?.volume.state != .active { program.pause(20_000) }
        }
        if seed % 3 == 0 { limitOwners() } else { changeAndFollow() }
    }

    func submit(_ change: VolumeChange) throws {
        while case .refused(let refusal) = try admin.files.submit(change) {
            guard [.leaseHeld, .truncationPending].contains(refusal.cause) else { throw refusal }
        }
    }

    func beginFaults(for time: Interval) {
        guard random.chance(3, of: 4) else { return }
        let swarm = Swarm(random: &random, allowed: FaultKind.usual)
        chaos = Chaos(world: world, swarm: swarm, random: &random)
        chaos?.begin(until: world.now + time)
    }

    private func changeAndFollow() {
        gatherClosedFiles()
        perform(observer) { [self] program in for _ in 0..<40 { try change(by: program) } }
        perform(admin) { [self] program in
            try submit(.snapshot(volume, name: "base", .manual, identity: 1))
            guard case .start(let start) = try program.files.ask(.start(path: [], seconds: 0))
            else { throw FileError.io }
            base = (try inodes(), start.position)
        }
        start(reader) { [self] _ in try follow(from: base.position) }
        changeUnderFaults()
        perform(admin) { [self] _ in try checkTables() }
        if reached.isDisjoint(with: ["nested", "writer-died"]), random.chance(1, of: 2) {
            perform(admin) { [self] _ in try restore() }
        }
        reader.isStopping = true
        finish(reader)
        perform(admin) { [self] _ in try checkHistory(from: base.position, replaying: base.names) }
    }

    private func changeUnderFaults() {
        for program in [writer, observer, admin!] {
            start(program) { [self] program in
                while !program.isStopping {
                    try program === admin ? manage() : change(by: program)
                    program.pause([2_000, 20_000, 100_000][program.random.below(3)])
                }
            }
        }
        let leader = metadata?.leader.master
        beginFaults(for: .seconds(3))
        waitRandomly(upTo: 3_000)
        if random.chance(1, of: 6) {
            writer.process.die()
            reached.insert("writer-died")
        }
        wait(.seconds(1))
        chaos?.calm()
        wait(.seconds(1))
        for program in [writer, observer, admin!] { program.isStopping = true }
        for program in [writer, observer, admin!] { finish(program) }
        for program in [writer, observer] where !program.process.isDead {
            perform(program) { try $0.files.syncAll() }
        }
        if metadata?.leader.master != leader { reached.insert("failover") }
    }

    // MARK: Changes

    private func names(below directory: InodeID, at path: String = top, by program: Program) throws
        -> [Name]
    {
        try program.list(directory).flatMap { entry -> [Name] in
            let name = Name(
                path: "\(path)/\(entry.name.text)",
                place: NamePlace(parent: directory, name: entry.name),
                object: try entry.attributes ?? program.files.attributes(entry.inode))
            guard entry.kind == .directory else { return [name] }
            return try [name] + names(below: entry.inode, at: name.path, by: program)
        }
    }
    private func inodes() throws -> [String: InodeID] {
        Dictionary(
            uniqueKeysWithValues: try names(below: root, by: admin).map {
                ($0.path, $0.object.inode)
            })
    }

    /// Follows random entries, so that most directories stay with the client that has made them.
    private func pickEntry(by program: Program) throws -> (parent: InodeID, DirectoryEntry?) {
        var parent = root
        while true {
            let entry = try program.list(parent).randomElement(using: &program.random)
            guard let entry, entry.kind == .directory, program.random.chance(3, of: 4) else {
                return (parent, entry)
            }
            parent = entry.inode
        }
    }

    /// Other clients change the same names.
    private func racing(_ body: () throws -> Void) throws {
        do {
            try body()
        } catch FileError.exists, FileError.isDirectory, FileError.notDirectory, FileError.notEmpty,
            FileError.invalid, FileError.notFound, FileError.stale, FileError.crossDevice,
            FileError.inUse
        {}
    }

    private func change(by program: Program) throws {
        let (files, number) = (program.files, program.random.below(5))
        try racing {
            let (parent, old) = try pickEntry(by: program)
            let target =
                try program.random.chance(1, of: 2) ? parent : pickEntry(by: program).parent
            var owners = AttributeChanges()
            (owners.user, owners.group) = (UInt32(number), UInt32(program.random.below(3)))
            switch (program.random.below(14), old) {
            case (0...2, let old?):
                let flags: RenameFlags = program.random.chance(1, of: 4) ? .exchange : []
                try files.rename(parent, old.name, target, Program.name(number), flags: flags)
            case (3...4, let old?) where old.kind == .file:
                _ = try files.link(old.inode, target, Program.name(number))
            case (5, let old?) where old.kind == .file: try files.unlink(parent, old.name)
            case (5, let old?): try files.removeDirectory(parent, old.name)
            case (6, let old?): _ = try files.setAttributes(old.inode, owners, size: nil)
            case (7, let old?) where old.kind == .file:
                try program.resize(old.inode, to: number * 99)
            case (8...9, _): _ = try program.makeDirectory(number, in: target)
            default:
                let bytes = Program.content(number, length: program.random.below(2_000))
                try program.put(number, bytes, in: target)
            }
        }
    }

    private func manage() throws {
        try racing {
            let (parent, old) = try pickEntry(by: admin)
            let name = Program.name(admin.random.below(5))
            switch admin.random.below(12) {
            case 0..<3:
                let snapshots = metadata?.tree.snapshots.all(of: volume) ?? []
                guard let old, old.kind == .file, let id = snapshots.first?.id else { return }
                try submit(
                    .clone([CloneItem(old.inode.inSnapshot(id), .create, parent, name: name)]))
                reached.insert("clone")
            case 3..<6:
                let query = DeletedQuery.entries(path: [], from: .first, bytes: 1 << 16)
                guard
                    case .deletedEntries(let all, _) = try admin.files.ask(query, in: UserScope()),
                    let entry = all.randomElement(using: &admin.random)
                else { return }
                try submit(.undelete(entry.file.key, parent: parent, name: name))
                reached.insert("undelete")
            case 6 where seed % 3 == 1 && parent != root && !writer.process.isDead:
                if try admin.files.submit(.create(parent)) == .done { reached.insert("nested") }
            default: try change(by: admin)
            }
        }
    }

    private func restore() throws {
        let status = try service.volume(at: RemotePath(Self.top))
        _ = try TreeRestore(status, service, ToolProgress())
            .restore(service.snapshot("base", of: status))
        try checkTables()
        reached.insert("restore")
    }

    // MARK: Totals and usage

    /// That of the most advanced master.
    var metadata: MasterState? {
        world.nodes.compactMap { ($0.core as? MasterCore)?.metadata }.max {
            $0.applied < $1.applied
        }
    }

    private func totals(of directory: InodeID) throws -> DirectoryTotals {
        guard case .totals(let page) = try admin.files.ask(.totals(directory, after: nil)) else {
            throw FileError.io
        }
        return page.totals
    }
    func usage() throws -> [FileOwner: VolumeUsage] {
        guard
            case .owners(let all, nil) = try admin.files.ask(
                .owners(volume, from: .user(0), limit: 100))
        else { throw FileError.io }
        return Dictionary(uniqueKeysWithValues: all.map { ($0.owner, $0.used) })
    }

    private func gatherClosedFiles() {
        perform(writer) { [self] program in
            let directory = try program.makeDirectory(9, in: root)
            for number in 0..<3 {
                try program.put(number, Program.content(number, length: 100), in: directory)
            }
        }
        perform(admin) { [self] program in
            let reply = try program.files.ask(.gather(root))
            let found = try totals(of: root)
            expect(found.bytes == 300 && found.files == 3, "gather", "\(found) after \(reply)")
        }
        perform(writer) { [self] program in
            let directory = try program.files.lookup(root, Program.name(9)).inode
            expect(program.files.isDelegated(directory), "gather", "the directory was recalled")
        }
    }

    private func checkTables() throws {
        let (all, top) = (try names(below: root, by: admin), try admin.files.attributes(root))
        let homes = Dictionary(
            all.map { ($0.object.inode, $0.place.parent) }, uniquingKeysWith: min)
        func walk(_ directory: Attributes) throws -> DirectoryTotals {
            var (sum, seen) = (DirectoryTotals(directory), Set<InodeID>())
            for name in all where name.place.parent == directory.inode {
                guard seen.insert(name.object.inode).inserted else { continue }
                if name.object.kind == .directory {
                    sum += try walk(name.object)
                } else if homes[name.object.inode] == directory.inode {
                    sum += DirectoryTotals(name.object)
                } else {
                    reached.insert("distant-link")
                }
            }
            let found = try totals(of: directory.inode)
            expect(
                (found.bytes, found.files, found.directories) == (
                    sum.bytes, sum.files, sum.directories
                )
                    && found.changed >= sum.changed, "totals", "\(found) is not \(sum)")
            return sum
        }
        _ = try walk(top)
        let found = try usage()
        let orphans = metadata.map { state in
            state.sessions.views.flatMap { state.orphans(of: $0.id) }
                .compactMap { try? state.tree.attributes(of: $0) }
        }
        var (named, seen) = ([FileOwner: VolumeUsage](), Set<InodeID>())
        for object in [top] + all.map(\.object) + (orphans ?? [])
        where seen.insert(object.inode).inserted {
            for owner in object.owners {
                named[owner] = named[owner, default: .zero] + object.usage
            }
        }
        // An orphan may be released between the two reads.
        guard try found == usage() else { return try checkTables() }
        expect(found == named, "usage", "\(found) is not \(named)")
    }

    // MARK: The history

    private func page(after position: ChangePosition, by program: Program) throws -> ChangePage {
        let query = AccountQuery.changes(path: Array(Self.top.utf8), after: position)
        guard case .changes(let page) = try program.files.ask(query, bytes: 4_096) else {
            throw FileError.io
        }
        expect(page.dropped <= position.number, "order", "changes up to \(page.dropped) are lost")
        return page
    }

    private func follow(from start: ChangePosition) throws {
        var (position, stored) = (start, start)
        while world.failure == nil {
            let isLast = reader.isStopping
            let page = try page(after: position, by: reader)
            let numbers = [position.number] + page.records.map(\.number)
            expect(zip(numbers, numbers.dropFirst()).allSatisfy(<), "order", "\(numbers)")
            let known = followed.last?.number ?? 0
            followed += page.records.filter { $0.number > known }
            position.number = page.through
            if isLast, page.through == page.last { return }
            if reader.random.chance(1, of: 3) { stored = position }
            if reader.random.chance(1, of: 8) { position = stored }
            reader.pause(50_000)
        }
    }

    private func checkHistory(from start: ChangePosition, replaying base: [String: InodeID]) throws
    {
        var (position, all) = (start, [ChangeRecord]())
        while case let page = try page(after: position, by: admin), position.number < page.last {
            (all, position.number) = (all + page.records, page.through)
        }
        // A later write has replaced some records of writes.
        let missed = Set(all).subtracting(followed).map(\.number).sorted()
        let extra = Set(followed).subtracting(all).filter { $0.kind != .written }.count
        expect(
            missed.isEmpty && extra == 0, "order", "the reader lacks \(missed), and adds \(extra)")
        var names = base
        for record in all {
            reached.insert("\(record.kind)")
            // The masters recover the end of a dead client's file.
            let isRecovered = record.kind == .written && record.origin.client.isEmpty
            let client = record.origin.user.map {
                $0 < 2 ? "\(ClientView.mountPrefix)\($0)" : "program"
            }
            expect(isRecovered || client == record.origin.client, "author", "\(record)")
            expect(Self.replay(record, on: &names), "replay", "\(record) does not apply")
        }
        let present = try inodes()
        let wrong = Set(names.keys).union(present.keys).filter { names[$0] != present[$0] }
        expect(wrong.isEmpty, "replay", "\(wrong.sorted()) differ")
    }

    /// Returns false if the record contradicts the names.
    private static func replay(_ record: ChangeRecord, on names: inout [String: InodeID]) -> Bool {
        let (path, source) = (record.path?.text ?? "", record.source?.text ?? "")
        func moved(_ name: String, from old: String, to new: String) -> String? {
            name == old || name.hasPrefix(old + "/") ? new + name.dropFirst(old.count) : nil
        }
        switch record.kind {
        case .created: return names.updateValue(record.inode, forKey: path) == nil
        case .removed: return names.removeValue(forKey: path) == record.inode
        case .written, .permissions: return path == top || names[path] == record.inode
        case .moved, .exchanged:
            guard names[source] == record.inode, (names[path] == nil) == (record.kind == .moved)
            else {
                return false
            }
            names = Dictionary(
                uniqueKeysWithValues: names.map { name, inode in
                    let new =
                        moved(name, from: source, to: path) ?? moved(name, from: path, to: source)
                    return (new ?? name, inode)
                })
            return true
        }
    }
}
