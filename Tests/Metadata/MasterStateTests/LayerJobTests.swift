// The jobs of the layer workers: none is missed, and finding them costs what has changed (V29).

import Base
import FileTree
import MasterState
import Testing

private struct Tenants {
    struct Tenant {
        var id: VolumeID
        var root: InodeID
        var set: SetID
        var files: [InodeID] = []
        var moves: Set<LayerJob> { Set(files.map { .flatten($0, index: 0) }) }
    }
    var cell = Cell()
    var leader = JobLeader()
    var tree: FileTree { cell.metadata.tree }

    init() { cell.expect(.done, .raise(format: Release.current.format)) }

    /// Adds a volume with files of 100 bytes.
    mutating func add(_ name: String, files: Int, set: Int = 0) -> Tenant {
        let root = cell.create(name, .directory)
        cell.succeeds(.volume(.create(root)))
        maintain()
        var tenant = Tenant(id: tree.volume(of: root), root: root, set: cell.sets[set])
        for number in 0..<files {
            tenant.files.append(cell.create("\(number)", in: root, set: tenant.set))
            cell.extend(tenant.files[number], to: 100)
        }
        return tenant
    }
    /// Adds a volume with one file and many clones of it.
    mutating func add(_ name: String, clones: Int) -> Tenant {
        var tenant = add(name, files: 1)
        let source = tenant.files[0].inSnapshot(snapshot(tenant))
        for first in stride(from: 0, to: clones, by: 100) {
            let items = (first..<min(clones, first + 100)).map {
                CloneItem(source, .create, tenant.root, name: Array("c\($0)".utf8))
            }
            if case .cloned(let made) = cell.change(.volume(.clone(items))) { tenant.files += made }
        }
        #expect(tenant.files.count == clones + 1)
        return tenant
    }
    mutating func maintain() {
        while tree.hasSteps { cell.expect(.done, .maintainVolumes(isShortOfSpace: false)) }
    }
    @discardableResult mutating func snapshot(_ tenant: Tenant) -> BarrierNumber {
        let name = "s\(cell.slot.rawValue)"
        #expect(
            cell.change(.volume(.snapshot(tenant.id, name: name, .manual, identity: 1))) == .done)
        return tree.snapshots.all(of: tenant.id).last?.id ?? .none
    }
    mutating func removeSnapshots(of tenant: Tenant) {
        for old in tree.snapshots.all(of: tenant.id) {
            cell.succeeds(.volume(.removeSnapshot(old.id)))
        }
        maintain()
    }
    mutating func write(_ tenant: Tenant) {
        for file in tenant.files { #expect(cell.allocate(file, 0, [tenant.set]) != nil) }
    }
    /// Gives every file a layer to merge.
    mutating func overwrite(_ tenant: Tenant) {
        snapshot(tenant)
        write(tenant)
        removeSnapshots(of: tenant)
    }
    mutating func set(goal: UInt8, of tenant: Tenant) {
        var settings = VolumeSettings()
        settings.goal = goal
        #expect(cell.change(.volume(.configure(tenant.id, settings))) == .done)
        #expect(tree.volume(ofBarrier: tree.lastBarrier) == tenant.id)
    }
    func moving(_ tenant: Tenant) -> UInt64? {
        leader.jobs.movingBytes(in: [tenant.id], tree.volumes)[tenant.id]
    }
    @discardableResult mutating func settle() -> Int { leader.settle(tree, after: .seconds(1)) }
    mutating func drain(after seconds: Int64 = 0) -> [LayerJob] {
        leader.drain(tree, after: .seconds(seconds))
    }
}

extension LayerJob {
    fileprivate var file: InodeID {
        switch self {
        case .merge(let layers, _): layers[0].chunk.inode
        case .flatten(let file, _), .freeze(let file, _): file
        case .encode(let layer): layer.inode
        case .rebuild(let layer, _): layer.chunk.inode
        }
    }
}

@Suite struct LayerJobTests {
    @Test(
        "Following the changes finds the same jobs as a new leader",
        arguments: 1...6 as ClosedRange<UInt64>)
    func completeness(seed: UInt64) throws {
        var (model, leader, found) = (VolumeModel(seed: seed), JobLeader(), 0)
        for step in 0..<500 {
            model.step()
            if seed > 4, step % 40 == 0, let volume = model.tree.volumes.all.last {
                var settings = volume.settings
                settings.goal = [2, 4, nil][model.random.below(3)]
                _ = model.cell.change(.volume(.configure(volume.id, settings)))
            }
            var new = JobLeader()
            let expected = Set(new.drain(model.tree))
            let offered = Set(leader.drain(model.tree, after: .seconds(61)))
            try #require(offered == expected, "step \(step)")
            try #require(leader.jobs.retained == new.jobs.retained, "step \(step)")
            found += expected.count
        }
        #expect(found > 0)
    }

    @Test("A chain that is too deep stops the snapshots of no other volume")
    func depth() {
        var own = Tenants()
        let (deep, other) = (own.add("deep", files: 1), own.add("other", files: 1))
        func refusals() -> [Bool] {
            var leader = JobLeader()
            leader.settle(own.tree)
            return [deep, other].map { leader.jobs.isTooDeep($0.id, own.tree.volumes) }
        }
        own.overwrite(other)
        for _ in 2..<Limits.refusedDepth { own.overwrite(deep) }
        #expect(refusals() == [false, false])
        own.overwrite(deep)
        #expect(refusals() == [true, false])
    }

    @Test("A write and a new goal cost the same beside any number of idle clones")
    func cost() {
        let costs = [100, 3_000].map { clones -> [Int] in
            var own = Tenants()
            _ = own.add("big", clones: clones)
            let small = own.add("small", files: 1)
            own.snapshot(small)
            #expect(own.settle() > clones)
            own.write(small)
            let write = own.settle()
            let empty = own.add("empty", files: 0)
            own.set(goal: 4, of: empty)
            let creation = own.settle()
            own.set(goal: 4, of: small)
            let goal = own.settle()
            #expect(own.moving(empty) == 0 && own.moving(small) == 100)
            #expect(own.leader.settle(own.tree, after: .seconds(86_400)) == 0)
            return [write, creation, goal]
        }
        #expect(costs[0] == costs[1] && costs[1].allSatisfy { $0 < 16 }, "\(costs)")
    }

    @Test("The new goal of a large volume costs the same beside any number of files (V33)")
    func goalCost() {
        let costs = [64, 3_200].map { clones -> Int in
            var own = Tenants()
            _ = own.add("other", clones: clones)
            let tenant = own.add("v", files: 1_100)
            own.settle()
            own.set(goal: 2, of: tenant)
            defer { #expect(own.moving(tenant) == 110_000) }
            return own.settle()
        }
        #expect(costs[0] == costs[1] && costs[1] < 1_200, "\(costs)")
    }

    @Test(
        "A new goal reaches files that enter a nested volume during its sweep (V33)",
        arguments: [false, true])
    func goalDuringConversion(restarts: Bool) throws {
        var own = Tenants()
        var tenant = own.add("v", files: 1_100)
        let inner = own.cell.create("inner", in: tenant.root, .directory)
        for number in 0..<200 {
            let parent = number % 2 == 0 ? inner : tenant.root
            let file = own.cell.create("f\(number)", in: parent, set: tenant.set)
            own.cell.extend(file, to: 100)
            tenant.files.append(file)
        }
        if restarts { own.cell.replace(with: try decode(encode(own.cell.metadata))) }
        own.settle()
        own.set(goal: 2, of: tenant)
        own.leader.now = own.leader.now + LayerJobs.budget.period
        own.leader.turn(own.tree)
        try #require(own.moving(tenant) == nil)
        own.cell.succeeds(.volume(.create(inner)))
        own.maintain()
        try #require(own.tree.volume(of: tenant.files[1_298]) != tenant.id)
        own.settle()
        #expect(own.moving(tenant) == 130_000)
    }

    @Test("A new leader's sweep keeps its budget however many workers ask, and delays no change")
    func budget() {
        var own = Tenants()
        _ = own.add("big", clones: 3_000)
        let small = own.add("small", files: 1)
        for _ in 0..<200 {
            own.leader.turn(own.tree)
            #expect(!own.leader.take(own.tree).hasMore)
        }
        #expect(own.leader.jobs.visits <= LayerJobs.budget.visits + 2)
        own.overwrite(small)
        own.leader.turn(own.tree)
        #expect(own.leader.take(own.tree).jobs.map(\.file) == small.files)
        #expect(own.leader.jobs.wakeTime != nil)
    }

    @Test("The last clone of a chunk merges it, also after a restart", arguments: [false, true])
    func lastReferrer(restarts: Bool) throws {
        var own = Tenants()
        let tenant = own.add("v", clones: 2)
        own.write(tenant)
        own.removeSnapshots(of: tenant)
        if restarts { own.cell.replace(with: try decode(encode(own.cell.metadata))) }
        for file in tenant.files.dropLast() {
            #expect(own.drain().isEmpty)
            own.cell.succeeds(.truncate(file, size: 0))
        }
        #expect(own.drain().map(\.file) == [tenant.files[2]])
    }

    @Test("A volume's backlog delays another volume by one batch")
    func rotation() {
        var own = Tenants()
        let (busy, quiet) = (own.add("busy", files: 100), own.add("quiet", files: 1))
        for tenant in [busy, quiet] {
            own.overwrite(tenant)
            own.settle()
        }
        #expect(own.leader.take(own.tree).jobs.count == 16)
        #expect(own.leader.take(own.tree).jobs.map(\.file) == quiet.files)
        #expect(own.drain().count == 84)
    }

    @Test("Unavailable data occupies no worker, and is merged after it returns")
    func unavailable() {
        var own = Tenants()
        let (lost, other) = (own.add("lost", files: 40, set: 1), own.add("other", files: 1))
        own.leader.unavailable = [lost.set]
        for tenant in [lost, other] { own.overwrite(tenant) }
        for _ in 0..<10 { #expect(own.drain(after: 60).map(\.file) == other.files) }
        own.leader.unavailable = []
        #expect(own.drain(after: 32).map(\.file) == lost.files)
    }

    @Test("A job is repeated after a minute, and a declined one after an hour or a change")
    func repetition() {
        var own = Tenants()
        let tenant = own.add("v", files: 1)
        own.overwrite(tenant)
        let jobs = own.drain()
        #expect(jobs.count == 1 && own.drain(after: 59).isEmpty && own.drain(after: 1) == jobs)
        own.leader.jobs.decline(jobs, own.leader.inspector(own.tree), now: own.leader.now)
        #expect(own.drain(after: 3_599).isEmpty && own.drain(after: 1) == jobs)
        own.leader.jobs.decline(jobs, own.leader.inspector(own.tree), now: own.leader.now)
        own.overwrite(tenant)
        own.settle()
        #expect(own.drain(after: 1).map(\.file) == tenant.files)
    }

    @Test("A new goal reaches every chunk, also under the next leader", arguments: [5, 1_100])
    func goal(files: Int) {
        var own = Tenants()
        let (tenant, other) = (own.add("v", files: files), own.add("other", files: 3))
        _ = own.cell.allocate(tenant.files[0], 7, [tenant.set])
        own.cell.extend(tenant.files[0], to: UInt64(7 * Limits.chunk + 100))
        own.settle()
        own.set(goal: 2, of: tenant)
        for _ in 0..<2 {
            #expect(own.moving(tenant) == nil && own.moving(other) == 0)
            #expect(Set(own.drain()) == tenant.moves.union([.flatten(tenant.files[0], index: 7)]))
            #expect(own.moving(tenant) == UInt64(Limits.chunk + 100 * files))
            own.leader = JobLeader()
        }
    }

    @Test("A lower goal of the cell moves shared layers that no longer meet their volume's goal")
    func cellGoal() {
        var own = Tenants()
        let tenant = own.add("v", clones: 3)
        own.set(goal: 3, of: tenant)
        #expect(own.drain().isEmpty)
        own.leader.cellGoal = 2
        #expect(Set(own.drain()) == tenant.moves)
    }

    @Test("A leader that falls behind the record of changes misses no job")
    func lostChanges() throws {
        var own = Tenants()
        let (busy, quiet) = (own.add("busy", files: 1), own.add("quiet", files: 1))
        for index in 1..<1_024 as Range<UInt32> {
            _ = own.cell.allocate(busy.files[0], index, [busy.set])
        }
        own.cell.extend(busy.files[0], to: UInt64(1_024 * Limits.chunk))
        own.snapshot(busy)
        own.settle()
        own.overwrite(quiet)
        // Each undeletion records all chains of the file.
        for number in 1...256 as ClosedRange<UInt64> {
            _ = own.cell.unlink("0", in: busy.root)
            let key = DeletedKey(volume: busy.id, number: number)
            own.cell.succeeds(.volume(.undelete(key, parent: busy.root, name: Array("0".utf8))))
        }
        try #require(own.tree.layers.changeCount > 257 * 1_024)
        #expect(own.drain().map(\.file) == quiet.files)
    }

    @Test("A full backlog loses no job, even if none finishes, and has room for other volumes")
    func fullBacklog() {
        var own = Tenants()
        own.leader.jobs = LayerJobs(backlogLimit: 8)
        let (busy, quiet) = (own.add("busy", files: 60), own.add("quiet", files: 1))
        for tenant in [busy, quiet] {
            own.set(goal: 2, of: tenant)
            own.settle()
        }
        #expect(own.moving(busy) == nil && own.moving(quiet) == 100)
        for _ in 0..<2 { #expect(Set(own.drain(after: 61)) == busy.moves.union(quiet.moves)) }
    }
}
