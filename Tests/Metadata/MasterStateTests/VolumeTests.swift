// The rules of volumes, quotas, write leases, schedules and deleted files, one by one.

import Base
import FileTree
import MasterState
import Testing

/// A cell with the active volume `/v`.
struct VolumeCell {
    var cell = Cell()
    let id = VolumeID(rawValue: 1)
    let root: InodeID
    var tree: FileTree { cell.metadata.tree }

    init(_ configure: (inout VolumeSettings) -> Void = { _ in }) {
        cell.expect(.done, .raise(format: 3))
        root = cell.create("v", .directory, mode: 0o777)
        cell.succeeds(.volume(.create(root)))
        settle()
        var settings = VolumeSettings()
        configure(&settings)
        #expect(cell.change(.volume(.configure(id, settings))) == .done)
    }
    mutating func settle() {
        while tree.hasSteps { cell.expect(.done, .maintainVolumes(isShortOfSpace: false)) }
    }

    @discardableResult mutating func snapshot(_ name: String) -> Outcome {
        cell.change(.volume(.snapshot(id, name: name, .manual, identity: 7)))
    }
    mutating func acquire(_ bytes: UInt64, number: UInt64 = 1) -> Outcome {
        cell.change(.volume(.acquire(id, number: number, need: VolumeUsage(bytes: bytes))))
    }
    func find(_ path: String) -> InodeID? {
        path.split(separator: "/").reduce(root as InodeID?) { parent, name in
            parent.flatMap { cell.find(String(name), in: $0) }
        }
    }
    var names: [String] { tree.snapshots.all(of: id).map(\.name) }
}

@Test("A barrier waits for leases, for the fence of a lost holder, and for truncations")
func barrierObstacles() {
    var volume = VolumeCell()
    let writer = volume.cell.session
    _ = volume.acquire(0, number: 2)
    volume.cell.succeeds(.volume(.release(volume.id, through: 1)))
    #expect(volume.snapshot("a") == .refused(Refusal(.leaseHeld, writer.rawValue)))
    volume.cell.succeeds(.closeSession)
    #expect(volume.cell.metadata.sessions.fences == [writer])
    volume.cell.session = volume.cell.open(nonce: 2)
    volume.cell.expect(.done, .freeLeases(0))
    #expect(volume.snapshot("a") == .refused(Refusal(.leaseHeld, writer.rawValue)))
    volume.cell.expect(.done, .freeLeases(1))

    let file = volume.cell.create("f", in: volume.root, set: volume.cell.sets[0])
    volume.cell.extend(file, to: 100)
    volume.cell.succeeds(.truncate(file, size: 50))
    #expect(volume.snapshot("a") == .refused(Refusal(.truncationPending, 1)))
    volume.cell.expect(
        .done, .confirmCuts(volume.cell.metadata.pendingCuts(limit: 9) { _ in true }))
    #expect(volume.snapshot("a") == .done)
    #expect(volume.snapshot("a") == .refused(Refusal(.snapshotExists, 0)))
}

@Test("Allowances never exceed the quota, and reported growth is never refused")
func quotas() {
    var volume = VolumeCell { $0.quota = VolumeUsage(bytes: 1_000, files: 2) }
    let file = volume.cell.create("f", in: volume.root)
    volume.cell.fails(
        .quota, .create(Creation(parent: volume.root, name: [1], kind: .file, mode: 0)))
    volume.cell.fails(
        .exists, .create(Creation(parent: volume.root, name: [102], kind: .file, mode: 0)))
    guard case .leased(let lease) = volume.acquire(600) else { return #expect(Bool(false)) }
    #expect(lease.allowance == VolumeUsage(bytes: 650))
    let first = exchange(&volume.cell.session, with: .none)
    volume.cell.session = volume.cell.open(nonce: 2)
    #expect(volume.acquire(400) == .retry)
    #expect(volume.acquire(1_001) == .failed(.quota))
    let second = exchange(&volume.cell.session, with: first)
    volume.cell.extend(file, to: 600)
    #expect(volume.tree.volumes.verdict(on: VolumeUsage(bytes: 350), in: volume.id) == .fits)
    volume.cell.succeeds(.volume(.release(volume.id, through: 1)))
    volume.cell.session = second
    #expect(volume.acquire(401) == .failed(.quota))
    volume.cell.extend(file, to: 1_200)
    var lower = VolumeSettings()
    lower.quota.bytes = 900
    #expect(
        volume.cell.change(.volume(.configure(volume.id, lower)))
            == .refused(Refusal(.bytesAboveQuota, 1_200)))
    // An orphan counts until it is released, and a deleted file does not count.
    _ = volume.cell.unlink("f", in: volume.root, holders: [second])
    #expect(volume.tree.volumes.used(in: volume.id) == VolumeUsage(bytes: 1_200, files: 2))
    let request = Change.volume(.acquire(volume.id, number: 9, need: VolumeUsage(bytes: 1_000)))
    #expect(volume.tree.fits(request, withoutOrphansSince: .zero))
    #expect(!volume.tree.fits(request, withoutOrphansSince: volume.cell.now + .seconds(1)))
    volume.cell.succeeds(.releaseOrphans([file]))
    #expect(volume.tree.volumes.used(in: volume.id) == VolumeUsage(files: 1))
}

@Test("The root of a volume stays, its boundary holds, and its snapshots are read-only")
func boundaries() throws {
    var volume = VolumeCell()
    volume.cell.create("other", .directory)
    volume.cell.fails(.inUse, .removeDirectory(parent: .root, name: [UInt8](name: "v")))
    #expect(volume.cell.rename("other", "v") == .failed(.inUse))
    #expect(volume.cell.rename("other", "in", to: volume.root) == .failed(.crossDevice))
    let file = volume.cell.create("f", in: volume.root)
    volume.cell.fails(.crossDevice, .link(file, parent: .root, name: [1]))
    volume.snapshot("a")
    let old = try #require(volume.find(".snapshots/a/f"))
    #expect(old != file && volume.cell.names(volume.root) == ["f"])
    volume.cell.fails(.readOnly, .truncate(old, size: 1))
    #expect(volume.cell.change(.volume(.remove(volume.id))) == .refused(Refusal(.hasSnapshots, 0)))
    let id = try #require(volume.tree.snapshots.all(of: volume.id).first?.id)
    volume.cell.succeeds(.volume(.hold(id, tag: "backup", isHeld: true)))
    #expect(volume.cell.change(.volume(.removeSnapshot(id))) == .refused(Refusal(.snapshotHeld, 0)))
    volume.cell.succeeds(.volume(.hold(id, tag: "backup", isHeld: false)))
    volume.cell.succeeds(.volume(.removeSnapshot(id)))
    #expect(throws: FileError.stale) { try volume.tree.attributes(of: old) }
    let own = volume.cell.create(".snapshots", in: volume.root)
    #expect(volume.find(".snapshots") == own)
}

@Test("A conversion waits for delegations and for every session")
func conversionWaits() {
    var cell = Cell()
    cell.expect(.done, .raise(format: 3))
    cell.expect(.done, .operate(.useJournals(true)))
    let top = cell.create("top", .directory)
    let inner = cell.create("inner", in: top, .directory)
    let file = cell.create("f", in: inner)
    cell.succeeds(.delegate([top, inner], names: 9))
    #expect(cell.change(.volume(.create(top))) == .retry)
    cell.succeeds(.unlock([.names(of: top)]))
    #expect(cell.change(.volume(.create(top))) == .done)
    func settle() {
        while cell.metadata.tree.hasSteps {
            cell.expect(.done, .maintainVolumes(isShortOfSpace: false))
        }
    }
    settle()
    let tree = cell.metadata.tree
    #expect(
        tree.conversions.running.last.flatMap { tree.conversions.obstacle(to: $0, tree) }?.inode
            == inner
            && cell.attributes(file)?.volume == VolumeID.none)
    cell.succeeds(.unlock([.names(of: inner)]))
    settle()
    let snapshot = Change.volume(.snapshot(VolumeID(rawValue: 1), name: "a", .manual, identity: 1))
    #expect(cell.change(snapshot) == .refused(Refusal(.conversionOpen, 0)))
    let (lost, other) = (cell.session, cell.open(nonce: 2))
    cell.expect(.done, .operate(.evict(lost)))
    cell.session = other
    #expect(cell.change(snapshot) == .refused(Refusal(.leaseHeld, lost.rawValue)))
}

@Test("Retention counts snapshots, so an outage removes none, and spares held ones")
func schedules() throws {
    var volume = VolumeCell { $0.hourly = 2 }
    func run(after hours: Int64) {
        volume.cell.now = volume.cell.now + .seconds(hours * 3_600)
        volume.cell.expect(.done, .scheduledSnapshot(volume.id, identity: 1))
    }
    run(after: 0)
    let first = try #require(volume.tree.snapshots.all(of: volume.id).first?.id)
    volume.cell.succeeds(.volume(.hold(first, tag: "keep", isHeld: true)))
    for hours in [0, 1, 1, 48] as [Int64] { run(after: hours) }
    #expect(
        volume.names == ["hourly-1970-01-01T00", "hourly-1970-01-01T02", "hourly-1970-01-03T02"])
    volume.cell.succeeds(.volume(.configure(volume.id, VolumeSettings())))
    run(after: 1)
    #expect(volume.names.count == 3)
}

@Test("Deleted files keep their paths, never overwrite, and expire")
func deletedFiles() throws {
    var volume = VolumeCell()
    let directory = volume.cell.create("d", in: volume.root, .directory)
    let file = volume.cell.create("f", in: directory)
    _ = volume.cell.unlink("f", in: directory, holders: [volume.cell.session])
    volume.cell.succeeds(.removeDirectory(parent: volume.root, name: [UInt8](name: "d")))
    let rows = TreeAccess(volume.tree, rules: Rules(format: 3)).entries(
        at: [UInt8](name: "/v/d"), from: .first
    ).entries.map(\.file)
    #expect(rows.map(\.path) == ["/v/d/f", "/v/d"].map([UInt8].init(name:)))
    let restore = Change.volume(
        .undelete(rows[0].key, parent: volume.root, name: [UInt8](name: "g")))
    volume.cell.fails(.inUse, restore)
    volume.cell.succeeds(.releaseOrphans([file]))
    #expect(volume.cell.attributes(file) == nil)
    volume.cell.create("g", in: volume.root)
    volume.cell.fails(.exists, restore)
    _ = volume.cell.unlink("g", in: volume.root)
    volume.cell.succeeds(restore)
    #expect(volume.find("g") == file)

    // A jump of the clock expires nothing.
    volume.cell.now = volume.cell.now + .seconds(90_000)
    volume.cell.expect(.done, .postponeDeadlines(.seconds(90_000)))
    volume.cell.expect(.done, .maintainVolumes(isShortOfSpace: false))
    #expect(volume.tree.deleted.count == 2)
    volume.cell.expect(.done, .maintainVolumes(isShortOfSpace: true))
    #expect(
        volume.tree.deleted.count == 0
            && volume.cell.metadata.events.all.last?.kind == .deletedPurgedEarly)
}

@Test("Only the receiver changes a mirror, and a restored dump puts every layer in doubt")
func mirrorsAndDumps() throws {
    var volume = VolumeCell()
    let file = volume.cell.create("f", in: volume.root, set: volume.cell.sets[0])
    volume.cell.extend(file, to: 100)
    volume.snapshot("a")
    #expect(!volume.tree.isWritable(file, by: volume.cell.session))
    volume.cell.succeeds(.volume(.thaw(file)))
    _ = volume.cell.allocate(file, 0, [volume.cell.sets[1]])
    volume.cell.succeeds(.volume(.mirror(volume.id, MirrorState())))
    volume.cell.session = volume.cell.open(nonce: 2)
    #expect(volume.cell.unlink("f", in: volume.root) == .failed(.readOnly))
    #expect(volume.acquire(0) == .failed(.readOnly))

    var restored = volume.cell.metadata
    #expect(restored.startOver() == nil)
    let layers = try restored.tree.chain(of: file, index: 0).layers
    #expect(layers.map { restored.verdict(on: $0.place) } == [.pending, .pending])
    #expect(layers.allSatisfy { $0.bounds.truncation >= Limits.loadedTruncations })
    #expect(restored.tree.snapshots.all(of: volume.id).first?.identity != 7)
}

@Test("A client key reads and clones snapshots within its directory, and manages nothing")
func guestsInVolumes() throws {
    var volume = VolumeCell()
    let home = volume.cell.create("home", in: volume.root, .directory, mode: 0o777)
    volume.cell.create("own", in: home)
    volume.cell.create("secret", in: volume.root)
    volume.snapshot("a")
    let (own, secret) = (
        try #require(volume.find("home/.snapshots/a/own")),
        try #require(volume.find(".snapshots/a/secret"))
    )
    volume.cell.enter(ClientKey(id: 5, name: "guest", root: home))
    volume.cell.succeeds(.volume(.clone([CloneItem(own, .create, home, name: [1])])))
    volume.cell.fails(.stale, .volume(.clone([CloneItem(secret, .create, home, name: [2])])))
    volume.cell.fails(.notPermitted, .volume(.removeSnapshot(BarrierNumber(rawValue: 1))))
    guard case .leased = volume.acquire(1) else { return #expect(Bool(false)) }
}

@Test("A journal may exceed a quota, and a lease names a barrier whose snapshot is gone")
func journalsAndLeases() throws {
    var volume = VolumeCell { $0.quota.files = 2 }
    let file = volume.cell.create("f", in: volume.root, set: volume.cell.sets[0])
    volume.cell.extend(file, to: 100)
    volume.cell.expect(.done, .operate(.useJournals(true)))
    volume.snapshot("a")
    volume.cell.succeeds(.volume(.removeSnapshot(BarrierNumber(rawValue: 1))))
    guard case .leased(let lease) = volume.acquire(0) else { return #expect(Bool(false)) }
    #expect(lease.barrier == BarrierNumber(rawValue: 1))
    volume.cell.succeeds(.volume(.thaw(file)))
    #expect(try volume.tree.chain(of: file, index: 0).top == nil)
    volume.cell.succeeds(.delegate([volume.root], names: 9))
    let inode = volume.cell.reserve(1).inodes.first
    let creation = Creation(parent: volume.root, name: [1], kind: .fifo, mode: 0, inode: inode)
    let entry = JournalEntry(time: volume.cell.now, change: .create(creation))
    #expect(volume.cell.change(.journal([entry])) == .done)
}

@Test("A bypass keeps the shortest visible length of the layers that it skips")
func bypassLength() throws {
    var volume = VolumeCell()
    let file = volume.cell.create("f", in: volume.root, set: volume.cell.sets[0])
    volume.cell.extend(file, to: 100)
    volume.snapshot("a")
    volume.cell.succeeds(.truncate(file, size: 10))
    volume.cell.succeeds(.truncate(file, size: 100))
    _ = volume.cell.allocate(file, 0, [volume.cell.sets[0]])
    volume.snapshot("b")
    _ = volume.cell.allocate(file, 0, [volume.cell.sets[0]])
    let layers = try volume.tree.chain(of: file, index: 0).layers.map(\.chunk)
    let number = SetNumber(set: volume.cell.sets[0], number: RecordNumber(rawValue: 9))
    let bypass = LayerBypass(
        target: layers[0], skipped: [layers[1]], next: layers[2], number: number)
    #expect(volume.cell.change(.volume(.bypass(bypass))) == .done)
    #expect(try volume.tree.chain(of: file, index: 0).frozen.map(\.bounds.length) == [10])
    #expect(volume.cell.metadata.cluster.set(number.set)?.number == number.number)
    #expect(volume.cell.change(.volume(.bypass(bypass))) == .refused(Refusal(.changedChain, 0)))
}

@Test("A clone is no change of its source, and a foreign orphan makes undelete wait")
func clonesAndOrphans() throws {
    var volume = VolumeCell()
    let file = volume.cell.create("f", in: volume.root, set: volume.cell.sets[0])
    volume.cell.extend(file, to: 100)
    volume.snapshot("a")
    let source = try #require(volume.find(".snapshots/a/f"))
    volume.cell.succeeds(.volume(.clone([CloneItem(source, .create, .root, name: [1])])))
    volume.snapshot("b")
    let pair = SnapshotPair(old: BarrierNumber(rawValue: 1), new: BarrierNumber(rawValue: 2))
    #expect(try SnapshotComparison(pair, of: volume.tree).inodes(from: nil).inodes == [])

    let holder = volume.cell.open(nonce: 2)
    _ = volume.cell.unlink("f", in: volume.root, holders: [holder])
    let key = DeletedKey(volume: volume.id, number: 1)
    volume.cell.fails(.inUse, .volume(.undelete(key, parent: volume.root, name: [1])))
}
