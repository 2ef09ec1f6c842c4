// The invariants of snapshots, clones and usage under random changes.

import Base
import FileTree
import MasterState
import Testing

extension VolumeModel {
    fileprivate func checkSnapshots() {
        _ = image(of: .root)
        for (id, taken) in images {
            #expect(image(of: taken.root.inSnapshot(id)) == taken.image, "snapshot \(id)")
        }
    }

    /// The usage of each volume and owner equals the sum over its named inodes and its orphans.
    fileprivate func checkUsage() {
        let named = walk(.root).map(\.entry.inode)
        let visible = Set(named + cell.metadata.orphans(of: cell.session)).compactMap(
            cell.attributes)
        for volume in tree.volumes.all {
            let own = visible.filter { tree.volumes.covers(volume.id, $0.volume) }
            let bytes = own.reduce(0) { $0 + ($1.kind == .file ? $1.size : 0) }
            let expected = VolumeUsage(bytes: bytes, files: UInt64(own.count))
            #expect(tree.volumes.used(in: volume.id) == expected)
            var owners: [FileOwner: VolumeUsage] = [:]
            for object in own {
                for owner in object.owners {
                    owners[owner] = owners[owner, default: .zero] + object.usage
                }
            }
            let found = tree.volumes.owners(in: volume.id, from: .user(0), limit: 99)
            #expect(Dictionary(uniqueKeysWithValues: found.map { ($0.owner, $0.used) }) == owners)
        }
        #expect(auditFaults(of: tree) == 0)
    }

    /// Labels follow the tree, and a reloaded checkpoint has the same usage and digest.
    fileprivate mutating func checkReload() throws {
        let reloaded = try decode(encode(cell.metadata))
        #expect(reloaded.digest() == cell.metadata.digest())
        #expect(reloaded.tree.metadataBytes == tree.metadataBytes)
        #expect(reloaded.counts == cell.metadata.counts)
        for volume in tree.volumes.all {
            #expect(reloaded.tree.volumes.used(in: volume.id) == tree.volumes.used(in: volume.id))
            #expect(reloaded.tree.metadata(in: volume.id) == tree.metadata(in: volume.id))
            let recounted = Array(reloaded.tree.chunks.footprints.sets(of: volume.id))
            #expect(recounted == Array(tree.chunks.footprints.sets(of: volume.id)))
            #expect(
                reloaded.tree.obstacle(toBarrierOf: volume.id)
                    == tree.obstacle(toBarrierOf: volume.id))
        }
        if tree.conversions.isEmpty {
            for (path, parent, entry) in walk(.root) {
                let label = tree.volume(of: entry.inode)
                let outer = tree.isVolumeRoot(entry.inode) ? tree.volumes[label]?.parent : label
                #expect(outer == tree.volume(of: parent), "\(path)")
            }
        }
        cell.replace(with: reloaded)
    }

    /// The comparison reports every inode, name and chunk in which the images differ.
    fileprivate func checkComparison(_ old: BarrierNumber, _ new: BarrierNumber) throws {
        guard let root = images[old]?.root, root == images[new]?.root else { return }
        let comparison = try SnapshotComparison(SnapshotPair(old: old, new: new), of: tree)
        let changed = comparison.inodes(from: nil).inodes
        let views = try [old, new].map { try SnapshotView($0, of: tree) }
        var (entries, pending, seen) = (names(in: old, root), changed, Set<InodeID>())
        while let directory = pending.popLast() {
            guard seen.insert(directory).inserted else { continue }
            for change in comparison.names(of: directory, after: 0).changes {
                #expect(entries[change.place] == change.old?.slot)
                entries[change.place] = change.new?.slot
                pending += [change.old, change.new].compactMap(\.self)
            }
        }
        #expect(entries == names(in: new, root))
        for inode in Set(contents.keys).union(seen) {
            let sides = views.map { $0.images(of: [inode])[0]?.attributes }
            guard var before = sides[0], var after = sides[1] else { continue }
            #expect(
                inode == root
                    || views[1].places(of: [inode])[0].flatMap { entries[$0] } == inode.slot)
            (before.volume, after.volume) = (.none, .none)
            if before != after { #expect(changed.contains(inode)) }
            (before.inode, after.inode) = (inode.inSnapshot(old), inode.inSnapshot(new))
            let (was, now) = (read(before), read(after))
            let indexes = comparison.chunks(of: inode, from: 0).indexes
            for block in Set(was.keys).union(now.keys) where was[block] != now[block] {
                #expect(changed.contains(inode) && indexes.contains(UInt32(block / 4)))
            }
        }
    }
    private func names(in id: BarrierNumber, _ root: InodeID) -> [NamePlace: UInt64] {
        let view = try? SnapshotView(id, of: tree)
        return Dictionary(
            uniqueKeysWithValues: walk(root.inSnapshot(id)).map { _, parent, entry in
                let candidates = (0..<64).map { InodeID(slot: parent.liveSlot, generation: $0) }
                let live = view?.images(of: candidates).compactMap(\.?.attributes.inode).first
                return (NamePlace(parent: live ?? .root, name: entry.name), entry.inode.liveSlot)
            })
    }
}

@Test("Snapshots never change, and removing everything frees everything")
func volumeModel() throws {
    var reached: Set<String> = []
    for seed in 1...8 as ClosedRange<UInt64> {
        var model = VolumeModel(seed: seed)
        for _ in 0..<12 {
            for _ in 0..<50 { model.step() }
            model.checkSnapshots()
            model.checkUsage()
            try model.checkReload()
            let ids = model.images.keys.sorted()
            for (old, new) in zip(ids, ids.reversed()) where old != new {
                try model.checkComparison(old, new)
            }
        }
        model.removeEverything()
        model.cell.expectEqualTwins()
        #expect(model.tree.history.count == 0 && model.tree.layers.frozenCount == 0, "seed \(seed)")
        #expect(
            model.store.isEmpty
                && model.cell.metadata.cluster.setRecords.allSatisfy { $0.chunks == 0 })
        #expect(model.tree.counts.files == 0 && model.tree.deleted.count == 0)
        for volume in model.tree.volumes.all {
            let directories = UInt64(model.walk(volume.root).count + 1)
            #expect(model.tree.volumes.used(in: volume.id) == VolumeUsage(files: directories))
        }
        reached.formUnion(model.reached)
    }
    #expect(
        reached == [
            "boundary", "clone", "conflict", "flatten", "live-clone", "merge", "removal", "share",
            "undelete",
        ])
}

@Test("A damaged checkpoint with volumes is refused, or gives a state that takes changes")
func damagedVolumeItems() throws {
    var model = VolumeModel(seed: 1)
    for _ in 0..<300 { model.step() }
    let block = try #require(encode(model.cell.metadata).first)
    var refused = 0
    for _ in 0..<300 {
        var damaged = block
        damaged[block.count - 1 - model.random.below(block.count / 3)] ^=
            1 << UInt8(model.random.below(8))
        guard var state = try? decode([damaged]) else {
            refused += 1
            continue
        }
        let late = Command(
            time: state.time + .seconds(2 * 86_400), action: .maintainVolumes(isShortOfSpace: true))
        #expect(state.apply(late, slot: state.applied.next) == .done)
    }
    #expect(refused > 0)
}
