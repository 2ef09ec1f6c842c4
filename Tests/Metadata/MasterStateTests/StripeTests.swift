// The log's rules for cold data, groups and encodings, one by one.

import Base
import FileTree
import MasterState
import Testing

/// A volume with the code 2+1 and a file of 2 MiB. Disks 1 to 3 share a host, and so do 4 and 7.
private struct CodedVolume {
    var volume = VolumeCell { $0.keepDeletedSeconds = 0 }
    let code = ErasureCode(data: 2, parity: 1)!
    let file: InodeID
    var cell: Cell {
        get { volume.cell }
        set { volume.cell = newValue }
    }
    var base: ChunkLayer? { try? volume.tree.chain(of: file, index: 0).layers.last }

    init(_ release: Release = .previous) {
        volume.cell.expect(.done, .raise(format: release.format))
        for (number, host) in [(4, "a"), (5, "b"), (6, "c"), (7, "a")] as [(UInt64, String)] {
            let server = ServerID(rawValue: number)
            let address = PeerAddress(
                network: "\(host):\(number)", socket: "", machine: "m\(number)")
            let disk = DiskRecord(
                id: DiskID(rawValue: number), server: server, incarnation: Incarnation(rawValue: 1),
                capacity: 1 << 40)
            volume.cell.expect(
                .done,
                .registerServer(
                    ServerRecord(id: server, name: "s\(number)", rack: "", address: address),
                    disks: [disk]))
        }
        let options = StorageOptions(code: code, coldAfterSeconds: 10)
        #expect(volume.cell.change(.volume(.setStorage(volume.id, options))) == .done)
        file = volume.cell.create("f", in: volume.root, set: volume.cell.sets[0])
        volume.cell.extend(file, to: 2 << 20)
    }

    mutating func change(_ change: VolumeChange) -> Outcome { cell.change(.volume(change)) }

    /// What a new leader offers.
    func jobs(goal: Redundancy = 3) -> [LayerJob] {
        var leader = JobLeader(cellGoal: goal, rules: cell.metadata.rules)
        return leader.drain(volume.tree)
    }

    mutating func passColdBarriers(_ count: Int) {
        for _ in 0..<count {
            cell.now = cell.now + .seconds(11)
            let id = volume.id
            cell.expect(.done, .coldBarrier(id))
        }
    }

    mutating func createGroup(_ disks: [UInt64?], replacing old: SetID? = nil) -> SetID? {
        let outcome = volume.cell.run(
            .createGroup(GroupClass(code), disks.map { $0.map(DiskID.init) }, replacing: old))
        return outcome == .done ? SetID(rawValue: cell.metadata.cluster.lastSet) : nil
    }

    mutating func add(_ disk: UInt64, to set: SetID) throws -> Outcome {
        var next = try #require(cell.metadata.cluster.set(set)).configuration
        (next.epoch, next.members) = (next.epoch.next, next.members + [DiskID(rawValue: disk)])
        return cell.run(
            .changeEpoch(next, incarnations: next.members.map { _ in Incarnation(rawValue: 1) }))
    }

    mutating func begin(in group: SetID, layer: ChunkID? = nil) throws -> StoredStripe {
        passColdBarriers(2)
        #expect(change(.freezeCold(file)) == .done)
        let layer = try #require(layer ?? base?.chunk)
        guard case .encoding(_, let target) = change(.beginEncoding(layer, group: group)),
            let stripe = target.stripe
        else { throw FileError.io }
        return StoredStripe(layer: layer, stripe: stripe.id, group: group, numbers: [])
    }

    /// Returns the stripe of the file.
    mutating func encode() throws -> StoredStripe {
        let group = createGroup([1, 4, 5])
        let stored = try begin(in: try #require(group))
        #expect(change(.finishEncoding(stored)) == .done)
        return stored
    }
}

@Suite struct StripeTests {
    private let refused = Outcome.refused(Refusal(.changedChain, 0))

    @Test("The end of a session releases a removed file of a coded volume that a snapshot has")
    func orphanOfEndedSession() throws {
        var coded = CodedVolume(.current)
        let snapshot = VolumeChange.snapshot(coded.volume.id, name: "s", .manual, identity: 1)
        try #require(coded.change(snapshot) == .done)
        _ = coded.cell.unlink("f", in: coded.volume.root, holders: [coded.cell.session])
        #expect(coded.volume.tree.knows(coded.file))
        coded.cell.succeeds(.closeSession)
        #expect(!coded.volume.tree.knows(coded.file))
        #expect(try decode(encode(coded.cell.metadata)).tree.codesSmallChunks)
    }

    @Test("A file is frozen after two cold barriers without a thaw, and only then (E1, E2)")
    func freezing() {
        var coded = CodedVolume()
        let file = coded.file
        coded.passColdBarriers(1)
        #expect(coded.change(.freezeCold(file)) == refused)
        coded.passColdBarriers(1)
        _ = coded.change(.thaw(file))
        #expect(coded.change(.freezeCold(file)) == refused)
        #expect(coded.base?.bounds.isFrozen == false, "a busy file gets no layer")
        coded.passColdBarriers(2)
        let before = coded.cell.attributes(file)
        #expect(coded.change(.freezeCold(file)) == .done)
        #expect(coded.base?.bounds.isFrozen == true)
        #expect(coded.cell.attributes(file)?.modified == before?.modified)
        #expect(coded.cell.attributes(file)?.changed == before?.changed)
    }

    @Test("A freeze waits for the delegation of its file (E2)")
    func delegation() {
        var coded = CodedVolume()
        coded.cell.expect(.done, .operate(.useJournals(true)))
        coded.passColdBarriers(2)
        let root = coded.volume.root
        #expect(coded.cell.change(.delegate([root], names: 100)) == .delegated([root]))
        let worker = coded.cell.open(nonce: 2)
        let obstacle = coded.volume.tree.obstacle(to: .volume(.freezeCold(coded.file)), of: worker)
        #expect(obstacle?.holder == coded.cell.session)
    }

    @Test("The log refuses a group with too many shards on a disk or a host (E8)")
    func hostLimit() throws {
        var coded = CodedVolume()
        for disks in [[4, 4, 5], [1, 2, 5], [4, 7, 5], [4, 5], [4, 5, 99]] as [[UInt64?]] {
            #expect(coded.createGroup(disks) == nil, "\(disks)")
        }
        let group = coded.createGroup([1, 4, 5])
        #expect(coded.createGroup([nil, nil, 7], replacing: group) == nil)
        let column = try #require(group.flatMap { coded.volume.tree.stripes[$0] }).columns[2]
        #expect(try coded.add(7, to: column) == .conflict && coded.add(6, to: column) != .conflict)
        #expect(coded.createGroup([nil, 7, nil], replacing: group) != nil)
        let (wide, id) = (try #require(ErasureCode("4+1")), coded.volume.id)
        #expect(
            coded.change(.setStorage(id, StorageOptions(code: wide)))
                == .refused(Refusal(.codeDoesNotFit, UInt64(wide.rawValue))))
    }

    @Test("Only the open attempt finishes, and only in a group without a replacement (E9, E11)")
    func attempts() throws {
        var coded = CodedVolume()
        let created = coded.createGroup([1, 4, 5])
        let group = try #require(created)
        let first = try coded.begin(in: group)
        guard
            case .encoding(_, let target) = coded.change(.beginEncoding(first.layer, group: group))
        else { throw FileError.io }
        var second = first
        second.stripe = try #require(target.stripe).id
        #expect(second.stripe != first.stripe)
        #expect(coded.change(.finishEncoding(first)) == refused)
        #expect(coded.createGroup([nil, nil, 6], replacing: group) != nil)
        #expect(coded.change(.finishEncoding(second)) == refused)
        coded.cell.succeeds(.closeSession)
        #expect(coded.volume.tree.stripes.encodings.isEmpty && coded.base?.stripe == nil)
    }

    @Test("A merge that has read the deleted replicas cannot skip the stripe (E12)")
    func bypass() throws {
        var coded = CodedVolume()
        let stored = try coded.encode()
        let (file, set) = (coded.file, coded.cell.sets[1])
        _ = coded.change(.overlay(file, index: 0, set: set))
        let top = try coded.volume.tree.chain(of: file, index: 0).layers[0]
        var bypass = LayerBypass(
            target: top.chunk, skipped: [stored.layer], next: nil,
            number: SetNumber(set: top.set, number: .none))
        #expect(coded.change(.bypass(bypass)) == refused)
        bypass.stripe = stored.stripe
        #expect(coded.change(.bypass(bypass)) == .done)
        #expect(coded.volume.tree.stripes.count == 0)
    }

    @Test("A stripe moves only to the newest replacement, and its group ends afterwards (E13, E15)")
    func replacements() throws {
        var coded = CodedVolume()
        var stored = try coded.encode()
        let old = stored.group
        let first = coded.createGroup([nil, nil, 6], replacing: old)
        let second = coded.createGroup([2, nil, nil], replacing: first)
        coded.cell.expect(.conflict, .endGroup(old))
        stored.group = try #require(first)
        #expect(coded.change(.moveStripe(stored)) == refused)
        stored.group = try #require(second)
        #expect(coded.change(.moveStripe(stored)) == .done)
        let columns = try #require(coded.volume.tree.stripes[old]).columns
        for _ in 0..<2 { coded.cell.expect(.done, .endGroup(old)) }
        #expect(columns.map { coded.cell.metadata.cluster.set($0) != nil } == [true, true, false])
        coded.cell.expectEqualTwins()
    }

    @Test("Releasing a stripe deletes the shards that its rebuild may have written (E14)")
    func release() throws {
        var coded = CodedVolume()
        let stored = try coded.encode()
        let replacement = coded.createGroup([nil, nil, 6], replacing: stored.group)
        let column = try #require(replacement.flatMap { coded.volume.tree.stripes[$0] }).columns[2]
        let root = coded.volume.root
        _ = coded.cell.unlink("f", in: root)
        #expect(coded.volume.tree.stripes.count == 0)
        #expect(coded.cell.metadata.cluster.set(column)?.chunks == 1, "until it is deleted")
    }

    @Test("A shared layer gets no code that tolerates fewer losses (E4)")
    func sharedLayers() throws {
        var coded = CodedVolume()
        let file = coded.file
        coded.passColdBarriers(2)
        #expect(coded.change(.freezeCold(file)) == .done)
        let layer = try #require(coded.base).chunk
        func wanted(goal: Redundancy) -> ErasureCode? {
            JobLeader(cellGoal: goal).inspector(coded.volume.tree).wantedClass(of: layer)?.code
        }
        #expect(wanted(goal: 3) == coded.code)
        #expect(coded.volume.snapshot("s") == .done)
        let snapshot = try #require(coded.volume.tree.snapshots.all(of: coded.volume.id).last).id
        _ = coded.change(
            .clone([CloneItem(file.inSnapshot(snapshot), .create, .root, name: [UInt8](name: "c"))])
        )
        #expect(wanted(goal: 3) == nil && wanted(goal: 2) == coded.code)
    }

    @Test("A stripe of its volume's code needs no job, but another medium encodes it again (E4)")
    func restingStripe() throws {
        var coded = CodedVolume()
        let layer = try coded.encode().layer
        #expect(JobLeader.allJobs(in: coded.volume.tree).isEmpty)
        let (id, options) = (coded.volume.id, StorageOptions(code: coded.code, coldMedia: .hdd))
        #expect(coded.change(.setStorage(id, options)) == .done)
        #expect(JobLeader.allJobs(in: coded.volume.tree) == [.encode(layer)])
    }

    @Test("A small chunk is coded if the code survives more losses than the goal (E21)")
    func smallChunks() throws {
        for release in [Release.previous, .current] {
            var coded = CodedVolume(release)
            let (root, set) = (coded.volume.root, coded.cell.sets[0])
            let small = coded.cell.create("small", in: root, set: set)
            coded.cell.extend(small, to: 100)
            coded.passColdBarriers(2)
            let freeze = LayerJob.freeze(small, index: 0)
            #expect(!coded.jobs(goal: 2).contains(freeze))
            #expect(coded.jobs(goal: 1).contains(freeze) == release.rules.isUpgraded)
            #expect((coded.change(.freezeCold(small)) == .done) == release.rules.isUpgraded)
            let encode = LayerJob.encode(
                try #require(coded.volume.tree.layers(of: small).last).chunk)
            #expect(!coded.jobs(goal: 2).contains(encode))
            #expect(coded.jobs(goal: 1).contains(encode) == release.rules.isUpgraded)
        }
    }

    @Test("A layer that two clones share is coded after the removal of their original (E4)")
    func orphanedClones() throws {
        var coded = CodedVolume(.current)
        let (file, root) = (coded.file, coded.volume.root)
        coded.passColdBarriers(2)
        #expect(coded.change(.freezeCold(file)) == .done)
        let layer = try #require(coded.base).chunk
        #expect(coded.volume.snapshot("s") == .done)
        let snapshot = try #require(coded.volume.tree.snapshots.all(of: coded.volume.id).last).id
        let clones = ["c", "d"].map {
            CloneItem(file.inSnapshot(snapshot), .create, root, name: [UInt8](name: $0))
        }
        coded.cell.succeeds(.volume(.clone(clones)))
        coded.cell.succeeds(.volume(.removeSnapshot(snapshot)))
        coded.volume.settle()
        _ = coded.cell.unlink("f", in: root)
        #expect(coded.cell.attributes(file) == nil)
        #expect(coded.jobs(goal: 2) == [.encode(layer)])
    }

    @Test("An overlay over a stripe is offered for a merge, and once it is cold for a code (E20)")
    func overlay() throws {
        var coded = CodedVolume(.current)
        let stored = try coded.encode()
        let (file, set) = (coded.file, coded.cell.sets[1])
        _ = coded.change(.overlay(file, index: 0, set: set))
        let top = try #require(coded.volume.tree.layers(of: file).first).chunk
        func merges(_ jobs: [LayerJob]) -> [[ChunkID]] {
            jobs.compactMap {
                if case .merge(let layers, _) = $0 { layers.map(\.chunk) } else { nil }
            }
        }
        #expect(merges(coded.jobs()) == [[top, stored.layer]] && coded.jobs().count == 1)
        coded.passColdBarriers(2)
        #expect(coded.jobs() == [.freeze(file, index: 0)])
        let upper = try coded.begin(in: stored.group, layer: top)
        #expect(merges(coded.jobs()) == [[top, stored.layer]] && coded.jobs().last == .encode(top))
        #expect(coded.change(.finishEncoding(upper)) == .done)
        let stripes = coded.volume.tree.layers(of: file).map { $0.stripe?.id }
        #expect(stripes == [upper.stripe, stored.stripe])
        #expect(try decode(encode(coded.cell.metadata)).digest() == coded.cell.metadata.digest())
    }

    @Test("A stripe returns to replicas only while they have room")
    func returnNeedsRoom() throws {
        var (coded, leader) = (CodedVolume(), JobLeader())
        let id = coded.volume.id
        _ = try coded.encode()
        #expect(coded.change(.setStorage(id, StorageOptions())) == .done)
        let tree = coded.volume.tree
        leader.settle(tree)
        #expect(leader.take(tree, hasRoom: false).jobs.isEmpty)
        #expect(leader.drain(tree, after: .seconds(2)) == [.flatten(coded.file, index: 0)])
    }

    @Test("An encoding that has failed is offered again within seconds")
    func failedEncoding() {
        var (coded, leader) = (CodedVolume(), JobLeader())
        let file = coded.file
        coded.passColdBarriers(2)
        #expect(coded.change(.freezeCold(file)) == .done)
        let tree = coded.volume.tree
        let jobs = leader.drain(tree)
        #expect(jobs.count == 1 && leader.drain(tree, after: .seconds(2)).isEmpty)
        leader.jobs.decline(jobs, leader.inspector(tree), now: leader.now)
        #expect(leader.drain(tree).isEmpty && leader.drain(tree, after: .seconds(2)) == jobs)
    }

    @Test("The old replicas and the old shards stay until their release is archived (E11, A4)")
    func pins() throws {
        var coded = CodedVolume()
        coded.cell.expect(.done, .archive(.start))
        func orders() -> UInt64 {
            coded.cell.expect(.done, .tick)
            return coded.volume.tree.chunks.lastOrder
        }
        let before = orders()
        var stored = try coded.encode()
        #expect(orders() == before)
        let replacement = coded.createGroup([nil, nil, 6], replacing: stored.group)
        stored.group = try #require(replacement)
        #expect(coded.change(.moveStripe(stored)) == .done)
        #expect(orders() == before && coded.volume.tree.chunks.hasUnorderedDeletions)
    }

    @Test("A restore deletes no shard of an open encoding, and ends no group (E16)")
    func restore() throws {
        var coded = CodedVolume()
        let created = coded.createGroup([1, 4, 5])
        let group = try #require(created)
        _ = try coded.begin(in: group)
        var restored = coded.cell.metadata
        #expect(restored.startOver() == nil && restored.tree.stripes.encodings.isEmpty)
        let columns = try #require(restored.tree.stripes[group]).columns
        #expect(columns.allSatisfy { restored.cluster.set($0)?.chunks == 0 })
        #expect(restored.tree.stripes[group].map(restored.mayEnd) == false)
    }

    @Test("A chunk goes only to a set of its volume's medium, and a checkpoint keeps the media")
    func media() throws {
        var coded = CodedVolume()
        let (id, file, disk) = (coded.volume.id, coded.file, DiskID(rawValue: 4))
        #expect(coded.change(.setStorage(id, StorageOptions(media: .ssd))) == .done)
        guard
            case .set(let fast) = coded.cell.run(
                .createSet(members: [disk], primary: disk, medium: .ssd))
        else { throw FileError.io }
        _ = coded.change(.thaw(file))
        #expect(coded.cell.change(.allocate(file, first: 1, sets: [coded.cell.sets[0]])) == .retry)
        #expect(coded.cell.change(.allocate(file, first: 1, sets: [fast.set])).isSuccess)
        #expect(coded.change(.remove(id)) == .refused(Refusal(.hasOwnCode, 0)))
        coded.cell.expect(.done, .operate(.setMedium(disk, .hdd, isDetected: false)))
        coded.cell.expect(.done, .operate(.setMedium(disk, .ssd, isDetected: true)))
        let loaded = try decode(encode(coded.cell.metadata))
        #expect(loaded.digest() == coded.cell.metadata.digest())
        #expect(loaded.cluster.disk(disk)?.medium == .hdd)
        #expect(loaded.cluster.setClass(of: fast.set).medium == .ssd)
    }
}
