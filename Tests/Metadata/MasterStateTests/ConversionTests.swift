// Concurrent creations and removals of volumes, and the records of removed ones (V26 to V28).

import Base
import FileTree
import Glibc
import MasterState
import Testing

extension Cell {
    fileprivate init(withFormat format: UInt16) {
        self.init()
        expect(.done, .raise(format: format))
        expect(.done, .operate(.useJournals(true)))
    }

    /// Runs the conversions as far as the cell's own session lets them. Returns the steps.
    @discardableResult fileprivate mutating func runConversions() -> Int {
        for steps in 1..<200 {
            expect(.done, .maintainVolumes(isShortOfSpace: false))
            for conversion in metadata.tree.conversions.awaiting(session) {
                succeeds(.volume(.refreshed(conversion.number)))
            }
            if !metadata.tree.hasSteps { return steps }
        }
        Issue.record("the conversions do not end")
        return .max
    }

    /// A directory with the subdirectory `sub` and the file `f`.
    fileprivate mutating func filledDirectory(_ name: String) -> (
        root: InodeID, sub: InodeID, file: InodeID
    ) {
        let root = create(name, .directory, mode: 0o777)
        return (root, create("sub", in: root, .directory, mode: 0o777), create("f", in: root))
    }
    @discardableResult fileprivate mutating func beginVolume(_ root: InodeID) -> VolumeID {
        #expect(change(.volume(.create(root))) == .done)
        return metadata.tree.volume(of: root)
    }
    fileprivate func state(of id: VolumeID) -> Volume.State? { metadata.tree.volumes[id]?.state }
    fileprivate mutating func reloadCheckpoint() throws {
        replace(with: try decode(encode(metadata)))
        expectEqualTwins()
    }
}

@Suite struct ConversionTests {
    private var cell = Cell(withFormat: Release.current.format)
    private var tree: FileTree { cell.metadata.tree }

    @Test("An empty directory becomes a volume, and an ordinary directory again, in one entry")
    mutating func empty() {
        let id = cell.beginVolume(cell.create("v", .directory))
        #expect(cell.state(of: id) == .active && !tree.hasSteps)
        #expect(cell.change(.volume(.remove(id))) == .done && cell.state(of: id) == .removed)
    }

    @Test("A blocked conversion delays only those around and within it")
    mutating func independent() {
        let (stuck, other) = (cell.filledDirectory("stuck"), cell.filledDirectory("other"))
        cell.succeeds(.delegate([stuck.sub], names: 9))
        let ids = [cell.beginVolume(stuck.root), cell.beginVolume(other.root)]
        cell.runConversions()
        #expect(ids.map(cell.state) == [.converting, .active])
        #expect(cell.change(.volume(.remove(ids[1]))) == .done)
        let outer = cell.beginVolume(.root)
        cell.runConversions()
        #expect(cell.state(of: ids[1]) == nil && cell.state(of: outer) == .converting)
        cell.succeeds(.unlock([.names(of: stuck.sub)]))
        cell.runConversions()
        #expect(cell.state(of: outer) == .active && tree.volumes[ids[0]]?.parent == outer)
    }

    @Test("Each cancelled creation names its own link, and no step is spent on other links")
    mutating func hardLinks() throws {
        let trees = ["a", "b", "c", "d"].map { cell.filledDirectory($0) }
        for number in 0..<1_100 {
            let file = cell.create("\(number)", in: trees[3].root)
            cell.succeeds(.link(file, parent: trees[3].sub, name: [UInt8](name: "\(number)")))
        }
        cell.succeeds(.link(trees[2].file, parent: trees[2].sub, name: [1]))
        let sound = cell.beginVolume(trees[2].root)
        #expect(cell.runConversions() == 2 && cell.state(of: sound) == .active)
        for (tree, name) in zip(trees, ["x", "y"]) {
            cell.succeeds(.link(tree.file, parent: .root, name: [UInt8](name: name)))
            cell.beginVolume(tree.root)
        }
        cell.runConversions()
        try cell.reloadCheckpoint()
        let links = trees.compactMap { tree.conversions.conflict(at: $0.root) }
        #expect(links == ["/x", "/y"].map([UInt8].init(name:)))
        #expect(tree.volumes.all.map(\.id) == [sound])
    }

    @Test("A removal waits only for holders of its lease, and tells others when they ask for it")
    mutating func removal() {
        let directory = cell.filledDirectory("v")
        let id = cell.beginVolume(directory.root)
        cell.runConversions()
        let (holder, acquire) = (cell.session, Change.volume(.acquire(id, number: 1, need: .zero)))
        cell.succeeds(acquire)
        #expect(cell.change(.volume(.remove(id))) == .done)
        _ = cell.open(nonce: 2)
        cell.enter(ClientKey(id: 5, name: "guest", root: directory.sub))
        cell.runConversions()
        #expect(tree.conversions[id]?.awaited == [holder])
        cell.fails(.notFound, acquire)
    }

    @Test(
        "From log format 4 on, a key below a volume gets its lease during the walk of a removal",
        arguments: [3, Release.current.format])
    mutating func leaseDuringRemoval(format: UInt16) {
        cell = Cell(withFormat: format)
        let (directory, outside) = (cell.filledDirectory("v"), cell.filledDirectory("outside"))
        let deep = cell.create("deep", in: directory.sub, .directory, mode: 0o777)
        let id = cell.beginVolume(directory.root)
        cell.runConversions()
        cell.succeeds(.delegate([deep], names: 9))
        #expect(cell.change(.volume(.remove(id))) == .done)
        cell.runConversions()
        #expect(tree.volume(of: directory.sub) == .none && tree.volume(of: deep) == id)
        let acquire = Change.volume(.acquire(id, number: 1, need: .zero))
        cell.enter(ClientKey(id: 5, name: "outside", root: outside.sub, squashesRoot: false))
        cell.succeeds(.delegate([outside.sub], names: 9))
        cell.fails(.stale, acquire)
        cell.enter(ClientKey(id: 6, name: "reader", root: directory.sub, isReadOnly: true))
        cell.fails(.readOnly, acquire)
        cell.enter(ClientKey(id: 7, name: "writer", root: directory.sub))
        guard format > 3 else { return cell.fails(.stale, acquire) }
        cell.succeeds(acquire)
        #expect(tree.leases(within: id).map(\.session) == [cell.session])
    }

    @Test("A conversion of log format 3 runs alone, even after an upgrade and a checkpoint")
    mutating func upgrade() throws {
        cell = Cell(withFormat: 3)
        let (old, new) = (cell.filledDirectory("old"), cell.create("new", .directory))
        cell.succeeds(.link(old.file, parent: .root, name: [1]))
        cell.succeeds(.delegate([old.sub], names: 9))
        cell.beginVolume(old.root)
        cell.runConversions()
        cell.expect(.done, .raise(format: Release.current.format))
        try cell.reloadCheckpoint()
        #expect(cell.change(.volume(.create(new))) == .refused(Refusal(.conversionOpen, 0)))
        cell.succeeds(.unlock([.names(of: old.sub)]))
        cell.runConversions()
        #expect(tree.volumes.all.isEmpty && tree.conversions.conflict(at: old.root) == [0x2F, 1])
    }

    @Test("The record of a removed volume stays only while a snapshot has rows with its label")
    mutating func records() throws {
        let outer = cell.beginVolume(.root)
        let seen = cell.filledDirectory("seen")
        cell.succeeds(.volume(.snapshot(outer, name: "a", .manual, identity: 1)))
        let snapshot = try #require(tree.snapshots.all(of: outer).first).id
        let ids = [seen, cell.filledDirectory("later")].map { directory in
            let id = cell.beginVolume(directory.root)
            cell.runConversions()
            cell.extend(directory.file, to: 10)
            #expect(cell.change(.volume(.remove(id))) == .done)
            cell.runConversions()
            return id
        }
        #expect(ids.map(cell.state) == [.removed, nil])
        #expect(cell.attributes(seen.file.inSnapshot(snapshot))?.size == 0)
        cell.succeeds(.volume(.removeSnapshot(snapshot)))
        cell.runConversions()
        #expect(cell.state(of: ids[0]) == nil)
    }

    @Test("Under random renames and links, an active volume has exactly the inodes below it")
    func overlaps() throws {
        var most = 0
        for seed in 1...(getenv("MARTLET_ALL") == nil ? 20 : 300) as ClosedRange<UInt64> {
            var model = ConversionModel(random: SeededRandom(seed: seed))
            for step in 0..<400 {
                model.step(converts: step > 60)
                try #require(model.hasRightLabels, "seed \(seed), step \(step)")
                most = max(most, model.tree.conversions.running.count)
                if step % 100 == 99 { try model.cell.reloadCheckpoint() }
            }
            model.returnDelegations()
            model.cell.runConversions()
            #expect(model.tree.conversions.isEmpty && model.hasRightLabels, "seed \(seed)")
        }
        #expect(most > 3)
    }
}

/// Random changes of names beside conversions. Delegations stop the walks halfway.
private struct ConversionModel {
    struct Link {
        /// From the root down to the parent.
        var ancestors: [InodeID]
        var entry: DirectoryEntry
    }
    var random: SeededRandom
    var cell = Cell(withFormat: Release.current.format)
    var links: [Link] = []
    var delegated: Set<InodeID> = []
    var tree: FileTree { cell.metadata.tree }

    private func list(_ path: [InodeID]) -> [Link] {
        let page = try? tree.readDirectory(
            path[path.count - 1], after: 0, limit: 99, withAttributes: false)
        return (page?.entries ?? []).flatMap { entry in
            [Link(ancestors: path, entry: entry)]
                + (entry.kind == .directory ? list(path + [entry.inode]) : [])
        }
    }

    var hasRightLabels: Bool {
        let (tree, active) = (tree, tree.volumes.all.filter { $0.state == .active })
        return links.allSatisfy { link in
            let label = tree.volume(of: link.entry.inode)
            let path = link.ancestors + [link.entry.inode]
            return (label == .none || tree.volumes[label]?.state ?? .removed != .removed)
                && active.allSatisfy { tree.volumes.covers($0.id, label) == path.contains($0.root) }
        }
    }

    mutating func step(converts: Bool) {
        let directories = [.root] + links.filter { $0.entry.kind == .directory }.map(\.entry.inode)
        let directory = directories[random.below(directories.count)]
        switch random.below(converts ? 24 : 12) {
        case 0..<12:
            _ = cell.change(changeOfNames(in: directory))
            links = list([.root])
        case 12..<15: _ = cell.change(.volume(.create(directory)))
        case 15..<19:
            let id = tree.volume(of: directory)
            var settings = VolumeSettings()
            settings.keepDeletedSeconds = 0
            _ = cell.change(.volume(.configure(id, settings)))
            _ = cell.change(.volume(.remove(id)))
        case 19:
            if random.chance(1, of: 3) { returnDelegations() }
            cell.succeeds(.delegate([directory], names: 9))
            delegated.insert(directory)
        case 20:
            for conversion in tree.conversions.awaiting(cell.session) {
                cell.succeeds(.volume(.refreshed(conversion.number)))
            }
        default: cell.expect(.done, .maintainVolumes(isShortOfSpace: false))
        }
    }

    private mutating func changeOfNames(in directory: InodeID) -> Change {
        let name = [UInt8(97 + random.below(4))]
        guard links.count > 24 else {
            let kind: FileKind = random.chance(2, of: 3) ? .directory : .file
            return .create(Creation(parent: directory, name: name, kind: kind, mode: 0o755))
        }
        let old = links[random.below(links.count)]
        let parent = old.ancestors[old.ancestors.count - 1]
        switch random.below(6) {
        case 0: return .link(old.entry.inode, parent: directory, name: name)
        case 1: return .unlink(parent: parent, name: old.entry.name)
        case let choice:
            return .rename(
                parent: parent, name: old.entry.name, newParent: directory, newName: name,
                flags: choice == 2 ? .exchange : [], holders: [])
        }
    }

    mutating func returnDelegations() {
        for directory in delegated.sorted() { _ = cell.change(.unlock([.names(of: directory)])) }
        delegated = []
    }
}
