// The footprints of volumes, and the conditions under which one expired lease is freed (V23).

import Base
import FileTree
import MasterState
import Testing

extension VolumeCell {
    /// Raises the log format, and creates the volume with number 2.
    fileprivate mutating func addVolume(in parent: InodeID) -> (id: VolumeID, root: InodeID) {
        cell.expect(.done, .raise(format: 4))
        let root = cell.create("second", in: parent, .directory)
        cell.succeeds(.volume(.create(root)))
        settle()
        return (VolumeID(rawValue: 2), root)
    }
    /// Expires the session with leases in these volumes, and continues in a new session.
    fileprivate mutating func loseWriter(of volumes: [VolumeID]) -> SessionID {
        for id in volumes { cell.succeeds(.volume(.acquire(id, number: 1, need: .zero))) }
        let lost = cell.session
        cell.session = cell.open(nonce: 2)
        cell.expect(.done, .operate(.evict(lost)))
        return lost
    }
    /// The sets for which an expired lease in the volume waits.
    fileprivate func awaitedSets(_ volume: VolumeID) -> Set<SetID> {
        let footprints = tree.chunks.footprints
        return Set(tree.volumesSharingFiles(with: volume).flatMap { footprints.sets(of: $0) })
    }
}

@Suite struct ExpiredLeaseTests {
    @Test("A footprint has only the sets with writable chunks of the volume's own files")
    func footprint() {
        var volume = VolumeCell()
        let (nested, sets) = (volume.addVolume(in: volume.root), volume.cell.sets)
        let file = volume.cell.create("f", in: volume.root, set: sets[0])
        volume.cell.create("g", in: nested.root, set: sets[1])
        #expect(volume.awaitedSets(volume.id) == [sets[0]])
        #expect(volume.snapshot("a") == .done)
        _ = volume.cell.allocate(file, 1, [sets[1]])
        #expect(volume.awaitedSets(volume.id) == [sets[1]])
        volume.cell.succeeds(.truncate(file, size: 1))
        volume.cell.succeeds(.truncate(file, size: 0))
        #expect(volume.awaitedSets(volume.id).isEmpty)
    }

    @Test("Some lease protects a file in every step of a conversion", arguments: [true, false])
    func conversion(isRemoval: Bool) {
        var volume = VolumeCell()
        let (nested, set) = (volume.addVolume(in: volume.root), volume.cell.sets[1])
        let directory = volume.cell.create("d", in: nested.root, .directory)
        let file = volume.cell.create("f", in: directory, set: set)
        _ = volume.loseWriter(of: [nested.id])
        volume.cell.succeeds(.volume(isRemoval ? .remove(nested.id) : .create(directory)))
        while volume.tree.hasSteps {
            volume.cell.expect(.done, .maintainVolumes(isShortOfSpace: false))
            let awaited = volume.tree.expiredLeases.flatMap { volume.awaitedSets($0.volume) }
            #expect(awaited.contains(set))
        }
        #expect(volume.tree.volume(of: file) != nested.id)
    }

    @Test("A session that closes with a lease before its refresh also blocks the new volume")
    func closedWriter() {
        var volume = VolumeCell()
        _ = volume.addVolume(in: .root)
        let directory = volume.cell.create("d", in: volume.root, .directory)
        let file = volume.cell.create("f", in: directory, set: volume.cell.sets[0])
        _ = volume.acquire(0)
        volume.cell.succeeds(.volume(.create(directory)))
        volume.settle()
        volume.cell.succeeds(.closeSession)
        #expect(
            volume.tree.expiredLeases.map(\.volume) == [volume.id, volume.tree.volume(of: file)])
    }

    @Test("An open end keeps only the lease of its own volume")
    func openEnd() {
        var volume = VolumeCell()
        let other = volume.addVolume(in: .root)
        var creation = Creation(parent: other.root, name: [1], kind: .file, mode: 0o644)
        (creation.set, creation.isHeld) = (volume.cell.sets[0], true)
        volume.cell.succeeds(.create(creation))
        let lost = volume.loseWriter(of: [volume.id, other.id])
        for id in [volume.id, other.id] { volume.cell.expect(.done, .freeLease(lost, id)) }
        #expect(volume.tree.expiredLeases.map(\.volume) == [other.id])
    }

    @Test("A deleted file stays in the footprint that protects an enclosing volume's snapshots")
    func undelete() {
        var volume = VolumeCell()
        let nested = volume.addVolume(in: volume.root)
        let file = volume.cell.create("f", in: volume.root, set: volume.cell.sets[0])
        volume.cell.extend(file, to: 10)
        let lost = volume.loseWriter(of: [volume.id])
        _ = volume.cell.unlink("f", in: volume.root)
        let key = DeletedKey(volume: volume.id, number: 1)
        let restore = Change.volume(.undelete(key, parent: nested.root, name: [1]))
        #expect(volume.cell.change(restore) == .retry)
        volume.cell.expect(.done, .freeLease(lost, volume.id))
        volume.cell.succeeds(restore)
        #expect(volume.awaitedSets(nested.id) == [volume.cell.sets[0]])
    }
}
