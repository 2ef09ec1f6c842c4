// The metadata of each volume: its count, its limit (V30), and expiry beside other volumes (V31).

import Base
import FileTree
import MasterState
import Testing

extension VolumeCell {
    fileprivate var size: VolumeMetadata { tree.metadata(in: id) }

    fileprivate mutating func limit(_ bytes: UInt64?) {
        #expect(cell.change(.volume(.limitMetadata(id, bytes))) == .done)
    }
    fileprivate mutating func addNeighbour(in parent: InodeID = .root) -> (
        id: VolumeID, root: InodeID
    ) {
        let root = cell.create("neighbour", in: parent, .directory)
        cell.succeeds(.volume(.create(root)))
        settle()
        return (tree.volume(of: root), root)
    }
    fileprivate func newFile(in parent: InodeID? = nil, user: UInt32 = 0) -> Change {
        .create(Creation(parent: parent ?? root, name: [110], kind: .file, mode: 0, user: user))
    }
    /// Creates and removes files that belong to a number of owners in turn.
    fileprivate mutating func churn(
        _ count: Int, in parent: InodeID, owners: Int = 1, size: UInt64 = 0
    ) {
        for index in 0..<count {
            cell.succeeds(newFile(in: parent, user: UInt32(index % owners)))
            if size > 0, let file = cell.find("n", in: parent) { cell.extend(file, to: size) }
            #expect(cell.unlink("n", in: parent) == .done)
        }
    }
    fileprivate mutating func step(_ volumes: [VolumeID], isShortOfMemory: Bool = false) {
        let scope = ExpiryScope(volumes: volumes, isShortOfMemory: isShortOfMemory)
        cell.expect(.done, .maintainScope(scope, isShortOfSpace: false))
    }
    fileprivate mutating func takeHourly(_ count: Int) {
        for _ in 0..<count {
            cell.now = cell.now + .seconds(3_600)
            cell.expect(.done, .scheduledSnapshot(id, identity: 1))
        }
    }
    fileprivate func deletedCounts(_ volumes: VolumeID...) -> [UInt64] {
        volumes.map { tree.deleted.usage(in: $0).files }
    }
}

struct VolumeMetadataTests {
    @Test(
        "The count follows links, attributes, history and deleted files, and returns to its start")
    func counting() throws {
        var volume = VolumeCell.upgraded()
        let file = volume.cell.create("f", in: volume.root)
        volume.cell.succeeds(.link(file, parent: volume.root, name: [103]))
        let value = [UInt8](repeating: 1, count: 935)
        volume.cell.succeeds(.setExtendedAttribute(file, name: [1], value: value, flags: []))
        #expect(volume.size == VolumeMetadata(live: 1_404))
        volume.snapshot("s")
        for name in ["f", "g"] { _ = volume.cell.unlink(name, in: volume.root) }
        #expect(volume.size.live == 170 && volume.size.deleted == 2_140)
        // Two inodes, two names, one content, and the attribute.
        #expect((2_002...2_018).contains(volume.size.history))
        #expect(
            try decode(encode(volume.cell.metadata)).tree.metadata(in: volume.id) == volume.size)
        volume.cell.succeeds(.volume(.removeSnapshot(BarrierNumber(rawValue: 1))))
        volume.cell.now = volume.cell.now + .seconds(86_401)
        volume.settle()
        #expect(volume.size == VolumeMetadata(live: 170) && volume.tree.metadataBytes == 340)
    }

    @Test("A conversion takes the attributes of its files along")
    func conversion() {
        var volume = VolumeCell.upgraded()
        let inner = volume.cell.create("inner", in: volume.root, .directory)
        volume.cell.succeeds(.setExtendedAttribute(inner, name: [1], value: [2], flags: []))
        volume.cell.succeeds(.volume(.create(inner)))
        volume.settle()
        #expect(volume.tree.metadata(in: volume.tree.volume(of: inner)).total == 236)
        #expect(volume.size.total == 170)
    }

    @Test(
        "A limit refuses only new metadata of its volume, and each remedy works", arguments: 0..<3)
    func limit(remedy: Int) throws {
        var volume = VolumeCell.upgraded()
        let nested = volume.addNeighbour(in: volume.root)
        let file = volume.cell.create("f", in: volume.root)
        volume.snapshot("s")
        volume.churn(4, in: volume.root)
        volume.limit(volume.size.total)
        let refused: [Change] = [
            volume.newFile(), .link(file, parent: volume.root, name: [1]),
            .setExtendedAttribute(file, name: [1], value: [], flags: []),
            .volume(.acquire(volume.id, number: 1, need: VolumeUsage(files: 1))),
            .volume(.snapshot(volume.id, name: "t", .manual, identity: 1)),
        ]
        let before = volume.size
        for change in refused { volume.cell.fails(.quota, change) }
        #expect(try decode(encode(volume.cell.metadata)).tree.metadata(in: volume.id) == before)
        #expect(volume.tree.metadata(in: nested.id).limit == before.limit)
        for parent in [nested.root, .root] { volume.cell.succeeds(volume.newFile(in: parent)) }

        volume.cell.succeeds(.volume(.acquire(volume.id, number: 2, need: VolumeUsage(bytes: 9))))
        volume.cell.succeeds(.allocate(file, first: 0, sets: [volume.cell.sets[0]]))
        volume.cell.extend(file, to: 9)
        volume.step([volume.id])
        #expect(volume.deletedCounts(volume.id) == [4] && volume.names == ["s"])
        let remedies: [VolumeChange] = [
            .removeSnapshot(BarrierNumber(rawValue: 1)), .limitMetadata(volume.id, nil),
            .purge((1...4).map { DeletedKey(volume: volume.id, number: $0) }),
        ]
        #expect(volume.cell.change(.volume(remedies[remedy])) == .done)
        volume.settle()
        volume.cell.succeeds(volume.newFile())
    }

    @Test("A rewrite is admitted if its live metadata fits, whatever else the volume keeps")
    func rewrites() {
        var volume = VolumeCell.upgraded()
        volume.snapshot("s")
        volume.churn(4, in: volume.root)
        volume.limit(5 * 170)
        #expect(volume.size.isAtLimit)
        let id = volume.id
        volume.cell.fails(.quota, .volume(.claim(.rewrite(id, result: VolumeUsage(files: 6)))))
        let fitting = VolumeClaim.rewrite(id, result: VolumeUsage(files: 5))
        #expect(volume.cell.change(.volume(.claim(fitting))) == .done)
        volume.cell.succeeds(volume.newFile())
    }

    @Test("A clone needs room for its extended attributes")
    func clones() {
        var volume = VolumeCell.upgraded()
        let file = volume.cell.create("f", in: volume.root)
        let value = [UInt8](repeating: 1, count: 935)
        volume.cell.succeeds(.setExtendedAttribute(file, name: [1], value: value, flags: []))
        volume.snapshot("s")
        let source = file.inSnapshot(BarrierNumber(rawValue: 1))
        let clone = Change.volume(.clone([CloneItem(source, .create, volume.root, name: [103])]))
        volume.limit(volume.size.total + 900)
        volume.cell.fails(.quota, clone)
        volume.limit(volume.size.total + 1_170)
        volume.cell.succeeds(clone)
    }

    @Test("A limit bounds allowances, and never refuses a journal")
    func journals() {
        var volume = VolumeCell.upgraded()
        let file = volume.cell.create("f", in: volume.root)
        _ = volume.acquire(0)
        let held = Refusal(.leaseHeld, volume.cell.session.rawValue)
        #expect(volume.cell.change(.volume(.limitMetadata(volume.id, 1))) == .refused(held))
        volume.cell.succeeds(.volume(.release(volume.id, through: 1)))
        volume.limit(18 * 170)
        guard case .leased(let lease) = volume.acquire(0, number: 2) else {
            return #expect(Bool(false), "no lease")
        }
        #expect(lease.allowance == VolumeUsage(bytes: .max, files: 2))
        volume.cell.expect(.done, .operate(.useJournals(true)))
        volume.cell.succeeds(.lock(.names(of: volume.root)))
        let entries = (100..<160 as Range<UInt8>).map {
            JournalEntry(
                time: volume.cell.now, change: .link(file, parent: volume.root, name: [1, $0]))
        }
        #expect(volume.cell.change(.journal(entries)) == .done)
        #expect(volume.size.isAtLimit)
    }

    @Test(
        "A schedule without room expires one snapshot an hour, but no manual, held or last one",
        arguments: [true, false])
    func stalledSchedule(isShortOfMemory: Bool) {
        var volume = VolumeCell.upgraded { $0.hourly = 4 }
        volume.snapshot("manual")
        volume.cell.now = volume.cell.now + .seconds(1_800)
        volume.takeHourly(4)
        let all = volume.names
        volume.cell.succeeds(.volume(.hold(BarrierNumber(rawValue: 3), tag: "t", isHeld: true)))
        if !isShortOfMemory { volume.limit(1) }
        for left in [[0, 1, 2, 3, 4], [0, 2, 3, 4], [0, 2, 3, 4], [0, 2, 4], [0, 2, 4]] {
            for _ in 0..<2 { volume.step([volume.id], isShortOfMemory: isShortOfMemory) }
            #expect(volume.names == left.map { all[$0] })
            volume.cell.now = volume.cell.now + .seconds(3_600)
        }
    }

    @Test("At its limit, a volume replaces its last scheduled snapshot when that is due to expire")
    func replacement() {
        var volume = VolumeCell.upgraded { $0.hourly = 2 }
        volume.takeHourly(1)
        volume.cell.create("f", in: volume.root)
        volume.limit(volume.size.total)
        volume.cell.now = volume.cell.now + .seconds(3_600)
        volume.cell.expect(
            .refused(Refusal(.metadataLimit, 0)), .scheduledSnapshot(volume.id, identity: 1))
        volume.takeHourly(1)
        volume.settle()
        #expect(volume.tree.snapshots.all(of: volume.id).map(\.id.rawValue) == [2])
        #expect(!volume.size.isAtLimit)
    }

    @Test("A shorter schedule frees places in a volume that has the most snapshots")
    func shorterSchedule() {
        var volume = VolumeCell.upgraded { $0.hourly = 3 }
        volume.takeHourly(3)
        for index in 3..<Limits.snapshots { volume.snapshot("\(index)") }
        volume.cell.now = volume.cell.now + .seconds(9 * 3_600)
        volume.step([volume.id])
        #expect(volume.names.count == Limits.snapshots)
        var settings = VolumeSettings()
        settings.hourly = 2
        volume.cell.succeeds(.volume(.configure(volume.id, settings)))
        volume.step([volume.id])
        volume.takeHourly(1)
        #expect(volume.names.count == Limits.snapshots - 1)
    }

    @Test("Names are purged in the largest volume, however many owners it has, down to its share")
    func largestHolder() {
        var volume = VolumeCell.upgraded()
        let large = volume.addNeighbour()
        volume.churn(1_030, in: volume.root)
        volume.churn(1_300, in: large.root, owners: 4)
        volume.step([], isShortOfMemory: true)
        #expect(volume.deletedCounts(volume.id, large.id) == [1_030, 1_044])
        for _ in 0..<3 { volume.step([], isShortOfMemory: true) }
        #expect(volume.deletedCounts(volume.id, large.id) == [1_024, 1_024])
    }

    @Test("Full disks purge in the volume that keeps the most bytes")
    func fullDisks() {
        var volume = VolumeCell.upgraded()
        let large = volume.addNeighbour()
        volume.churn(1, in: volume.root, size: 60 << 20)
        volume.churn(4, in: large.root, owners: 4, size: 40 << 20)
        volume.cell.expect(.done, .maintainVolumes(isShortOfSpace: true))
        #expect(volume.deletedCounts(volume.id, large.id) == [1, 2])
    }

    @Test("A backlog of one volume delays neither the history nor the deleted files of another")
    func shares() {
        var volume = VolumeCell.upgraded()
        let small = volume.addNeighbour()
        for (id, root, count) in [(volume.id, volume.root, 300), (small.id, small.root, 2)] {
            for index in 0..<count { volume.cell.create("\(index)", in: root) }
            volume.cell.succeeds(.volume(.snapshot(id, name: "s", .manual, identity: 1)))
            for index in 0..<count { _ = volume.cell.unlink("\(index)", in: root) }
            volume.cell.succeeds(.volume(.removeSnapshot(volume.tree.snapshots.all(of: id)[0].id)))
        }
        let access = TreeAccess(volume.tree, rules: Release.current.rules)
        let page = access.entries(at: Array("/neighbour".utf8), from: .first)
        #expect(page.entries.count == 2 && page.next == nil)
        volume.cell.now = volume.cell.now + .seconds(86_401)
        volume.step([volume.id, small.id])
        #expect(volume.tree.metadata(in: small.id) == VolumeMetadata(live: 170))
        #expect(volume.size.history > 0 && volume.deletedCounts(volume.id) == [172])
    }

    @Test("The orphans of one volume do not hide the room that those of another will free")
    func orphans() {
        var volume = VolumeCell.upgraded { $0.quota.files = 2 }
        let unnamed = Creation(parent: volume.addNeighbour().root, name: [], kind: .file, mode: 0)
        for _ in 0..<Limits.sessions { volume.cell.succeeds(.create(unnamed)) }
        volume.cell.create("f", in: volume.root)
        #expect(!volume.tree.fits(volume.newFile(), withoutOrphansSince: .zero))
        _ = volume.cell.unlink("f", in: volume.root, holders: [volume.cell.session])
        #expect(volume.tree.fits(volume.newFile(), withoutOrphansSince: .zero))
    }

    @Test("A committed change is retried while a recent orphan holds the quota that it needs (V8)")
    func orphanQuota() {
        var volume = VolumeCell { $0.quota.files = 3 }
        let session = volume.cell.session
        let nameless = Creation(parent: volume.root, name: [], kind: .file, mode: 0)
        volume.cell.succeeds(.create(nameless))
        let first = volume.cell.create("f", in: volume.root)
        _ = volume.cell.unlink("f", in: volume.root, holders: [session])
        volume.cell.expect(.done, .raise(format: 4))
        volume.cell.fails(.quota, volume.newFile())
        volume.cell.expect(.done, .raise(format: 5))
        #expect(volume.cell.change(volume.newFile()) == .retry)
        volume.cell.succeeds(.releaseOrphans([first]))
        volume.cell.create("g", in: volume.root)
        // Nothing waits for a nameless file, or for a removed file that stays open.
        volume.cell.fails(.quota, volume.newFile())
        _ = volume.cell.unlink("g", in: volume.root, holders: [session])
        #expect(volume.cell.change(volume.newFile()) == .retry)
        volume.cell.now = volume.cell.now + Limits.orphanTime + .seconds(1)
        volume.cell.fails(.quota, volume.newFile())
    }
}
