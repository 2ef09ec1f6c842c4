// Scenario "trees": the volume commands work on random trees with renames and hard links, under
// memory budgets so small that their lists and tables spill to temporary files.
//
//  check     what holds
//  budget    a diff and a stream are the same under every budget
//  diff      a diff is sorted, and lists exactly the names that came and went
//  copy      a received, cloned or restored tree equals its source (V13)
//  part      the restore of a directory or a file changes nothing outside it
//  costs     the commands need few serial round trips (`TreeCosts`)

import Base
import Client
import ClientSessions
import MartletKit
import VolumeTools
import Wire

final class TreesScenario: StoryScenario, Scenario, @unchecked Sendable {
    private struct Name {
        let path: String
        let place: NamePlace
        let attributes: Attributes
    }
    private struct State {
        let snapshot: VolumeSnapshot
        let names: [Name]
        let content: [String]
    }
    private let memory: Int
    private let countsCosts: Bool
    private var admin: Program!
    private var files: FileSystem { admin.files }
    private var service: VolumeService { VolumeService(files, spill: SpillSpace(memory: memory)) }

    init(seed: UInt64, random: inout SeededRandom) {
        memory = [0, 1 << 10, 4 << 10, 16 << 20][Int(seed % 4)]
        countsCosts = seed % 32 == 3
        super.init(title: "trees", masters: 1, clients: 3, random: &random)
        admin = libraryClient(2)
    }

    func run() {
        defer {
            end()
            admin.process.end()
        }
        start(admin) { $0.connect() }
        begin()
        finish(admin)
        perform(admin) { [self] _ in try story() }
    }

    private func story() throws {
        let (source, mirror) = (try createVolume(0), try createVolume(1))
        guard !countsCosts else {
            var costs = TreeCosts(admin)
            let excess = try costs.excess(from: source, to: mirror)
            reached.insert("costs")
            return expect(excess == nil, "costs", "round trips: \(excess ?? "")")
        }
        loseSomeChanges()
        let root = source.volume.root
        var states: [State] = []
        for round in 0..<4 {
            for _ in 0..<(round == 0 ? 60 : 25) { try change(below: root) }
            let state = try takeSnapshot("s\(round)", of: source)
            // The last stream makes the mirror return to an older base, or start again.
            let base = round < 3 ? states.last : admin.random.chance(1, of: 2) ? states[0] : nil
            try send(state, from: base, of: source, isForced: round == 3)
            try expectCopy(of: state, below: mirror.volume.root, "the mirror")
            states.append(state)
        }
        try checkDiff(from: states[0], to: states[2], of: source)
        try checkDiff(from: states[3], to: states[2], of: source)
        _ = try TreeClone.clone(
            RemotePath("/file-0"), to: RemotePath("/file-2"), service, ToolProgress())
        let clone = try files.lookup(.root, Program.name(2)).inode
        try expectCopy(of: states[3], below: clone, "the clone")
        for state in [states[0], states[2]] {
            _ = try TreeRestore(source, service, ToolProgress()).restore(state.snapshot)
            try expectCopy(of: state, below: root, "the restored volume")
        }
        for _ in 0..<3 { try restorePart(of: root, to: states[admin.random.below(4)]) }
        try sendCutFile(of: source, to: mirror, after: states[3])
    }

    /// Loses a few changes of names, or their replies. A batch must execute each once (M12).
    private func loseSomeChanges() {
        var (random, unanswered, losses) = (admin.random.fork(), Set<UInt64>(), 0)
        admin.process.losesRequest = { frame in
            guard case .change(let change)? = try? MetadataRequest(frame).body else { return false }
            switch change {
            case .create, .link, .unlink, .removeDirectory, .rename: break
            default: return false
            }
            guard losses < 10, random.chance(1, of: 40) else { return false }
            losses += 1
            if losses % 2 == 0 { unanswered.insert(frame.request) }
            return losses % 2 == 1
        }
        admin.process.losesReply = { unanswered.contains($0.request) }
    }

    /// Restores a name that the state has in a directory that still exists.
    private func restorePart(of root: InodeID, to state: State) throws {
        for _ in 0..<8 { try change(below: root) }
        let live = try names(below: root)
        var paths = Dictionary(live.map { ($0.attributes.inode, $0.path) }) { $1 }
        paths[root] = "/file-0"
        guard
            let old = state.names.filter({ paths[$0.place.parent] != nil })
                .randomElement(using: &admin.random)
        else { return }
        let (path, name) = (
            "\(paths[old.place.parent] ?? "")/\(old.place.name.text)", state.snapshot.name
        )
        let present = live.first { $0.path == path }?.attributes
        // A directory is restored to its own old state, wherever it was then.
        let same = state.names.first {
            present?.kind == .directory && $0.attributes.inode == present?.inode
        }
        let wanted = (same ?? old).attributes
        guard present?.kind != .directory || wanted.kind == .directory else { return }
        guard present?.kind != .symlink || wanted.inode != present?.inode else { return }
        func isInside(_ name: Name) -> Bool { (name.path + "/").hasPrefix(path + "/") }
        let others = try content(of: live.filter { !isInside($0) }, datesDirectories: false)
        _ = try TreeRestore.restore(
            TreePart(RemotePath(path), in: name, service), service, ToolProgress())
        let after = try names(below: root)
        expect(
            try content(of: after.filter { !isInside($0) }, datesDirectories: false) == others,
            "part", "the restore of \(path) has changed other paths")
        let top = Name(
            path: path, place: old.place,
            attributes: try files.attributes(wanted.inode.inSnapshot(state.snapshot.id)))
        let below =
            wanted.kind == .directory ? try names(below: top.attributes.inode, at: path) : []
        let wrong = Set(try content(of: after.filter(isInside)))
            .symmetricDifference(try content(of: [top] + below)).sorted()
        expect(wrong.isEmpty, "copy", "\(path) differs from \(name): \(wrong)")
        reached.insert("part-" + (present.map { "\($0.kind)" } ?? "missing"))
    }

    /// A file is cut within its second block and extended again. That block keeps its layer and the
    /// third has none, so the stream must send them although nothing was written.
    private func sendCutFile(of source: VolumeStatus, to mirror: VolumeStatus, after base: State)
        throws
    {
        let (root, length) = (source.volume.root, 2 * Limits.block + 100)
        try admin.removeContent(of: root)
        try admin.put(0, Program.content(0, length: length), in: root)
        let whole = try takeSnapshot("whole", of: source)
        try send(whole, from: base, of: source, isForced: false)
        let file = try files.lookup(root, Program.name(0)).inode
        try admin.resize(file, to: Limits.block + 1 + admin.random.below(Limits.block - 1))
        try admin.resize(file, to: length)
        let cut = try takeSnapshot("cut", of: source)
        try send(cut, from: whole, of: source, isForced: false)
        try expectCopy(of: cut, below: mirror.volume.root, "the mirror")
    }

    private func takeSnapshot(_ name: String, of volume: VolumeStatus) throws -> State {
        let root = volume.volume.root
        return try State(
            snapshot: service.takeSnapshot(name, of: volume), names: names(below: root),
            content: content(below: root))
    }

    private func createVolume(_ number: Int) throws -> VolumeStatus {
        let path = try RemotePath("/file-\(number)")
        try service.perform(.create(admin.makeDirectory(number, in: .root)), path.text)
        while try service.volume(at: path).volume.state != .active { admin.pause(20_000) }
        return try service.volume(at: path)
    }

    // MARK: Trees

    private func names(below directory: InodeID, at path: String = "/file-0") throws -> [Name] {
        try admin.list(directory).flatMap { entry -> [Name] in
            let name = Name(
                path: "\(path)/\(entry.name.text)",
                place: NamePlace(parent: directory, name: entry.name),
                attributes: try entry.attributes ?? files.attributes(entry.inode))
            guard entry.kind == .directory else { return [name] }
            return try [name] + names(below: entry.inode, at: name.path)
        }
    }

    private func content(below root: InodeID) throws -> [String] {
        try content(of: names(below: root))
    }

    /// A line for each name, with everything that a copy must preserve.
    private func content(of names: [Name], datesDirectories: Bool = true) throws -> [String] {
        let all = names.sorted { $0.path < $1.path }
        return try all.map { name in
            let found = name.attributes
            let links = all.filter { $0.attributes.inode == found.inode }.map(\.path)
            let time = found.kind != .directory || datesDirectories ? found.modified : .zero
            let line = "\(name.path) \(found.kind) \(found.mode) \(time) \(links)"
            guard found.kind == .file else { return line }
            let file = try files.open(found.inode, options: OpenOptions(read: true)).0
            defer { files.release(file) }
            return "\(line) \(try admin.read(file))"
        }
    }

    /// Makes one random change.
    private func change(below root: InodeID) throws {
        let all = try names(below: root)
        let directories =
            [root] + all.map(\.attributes).filter { $0.kind == .directory }.map(\.inode)
        let parent = directories[admin.random.below(directories.count)]
        let number = admin.random.below(6)
        let old = all.randomElement(using: &admin.random)
        do {
            switch (admin.random.below(12), old) {
            case (0...2, let old?):
                try files.rename(
                    old.place.parent, old.place.name, parent, Program.name(number), flags: [])
            case (3...5, let old?) where old.attributes.kind == .file:
                _ = try files.link(old.attributes.inode, parent, Program.name(number))
            case (6, let old?) where old.attributes.kind == .file:
                try files.unlink(old.place.parent, old.place.name)
            case (6, let old?):
                try admin.removeContent(of: old.attributes.inode)
                try files.removeDirectory(old.place.parent, old.place.name)
            case (7...8, _): _ = try admin.makeDirectory(number, in: parent)
            default:
                let length = 4 * admin.random.below(3)
                let bytes = Program.content(admin.random.below(1_000), length: length)
                try admin.put(number, bytes, in: parent)
            }
        } catch FileError.exists, FileError.isDirectory, FileError.notDirectory, FileError.notEmpty,
            FileError.invalid
        {
            reached.insert("name-conflict")
        }
    }

    // MARK: Checks

    private func expectCopy(of state: State, below root: InodeID, _ what: String) throws {
        let wrong = Set(try content(below: root)).symmetricDifference(state.content).sorted()
        expect(
            wrong.isEmpty, "copy",
            "\(what) differs from \(state.snapshot.name): \(wrong.map { $0.prefix(200) })")
    }

    private func send(_ state: State, from base: State?, of volume: VolumeStatus, isForced: Bool)
        throws
    {
        func stream(_ service: VolumeService) throws -> ArraySlice<UInt8> {
            try service.stream(of: state.snapshot, from: base?.snapshot, in: volume)
        }
        func receive(_ bytes: ArraySlice<UInt8>) throws {
            let mirror = try service.volume(at: RemotePath("/file-1"))
            try service.receive(bytes, into: mirror, isForced: isForced)
        }
        let bytes = try stream(service)
        expect(try bytes == stream(VolumeService(files)), "budget", "the streams differ")
        if admin.random.chance(1, of: 3) {
            expect((try? receive(bytes.dropLast())) == nil, "copy", "a cut stream was accepted")
            reached.insert("repeated")
        }
        try receive(bytes)
    }

    private func checkDiff(from old: State, to new: State, of volume: VolumeStatus) throws {
        func changes(_ service: VolumeService) throws -> [PathChange] {
            var all: [PathChange] = []
            try PathChange.all(
                in: volume, from: old.snapshot.id, to: new.snapshot.id, service, ToolProgress()
            ).scan { all.append($0) }
            return all
        }
        func paths(in state: State, butNotIn other: State) -> [String] {
            state.names.filter { name in
                !other.names.contains {
                    $0.place == name.place && $0.attributes.inode == name.attributes.inode
                }
            }.map(\.path).sorted()
        }
        let all = try changes(service)
        expect(try all == changes(VolumeService(files)), "budget", "the diffs differ")
        let came = all.filter { $0.action == .added || $0.action == .renamed }.map(\.path.text)
        let went = all.compactMap { $0.action == .removed ? $0.path : $0.oldPath }.map(\.text)
        expect(came == paths(in: new, butNotIn: old), "diff", "the new names are \(came)")
        expect(went.sorted() == paths(in: old, butNotIn: new), "diff", "the old names are \(went)")
        for change in all { reached.insert("\(change.action)") }
    }
}
