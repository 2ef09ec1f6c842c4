// The claims of clones, restores and receives (V20).

import Base
import FileTree
import MasterState
import Testing

extension VolumeCell {
    /// A cell whose log has the newest format.
    static func upgraded(_ configure: (inout VolumeSettings) -> Void = { _ in }) -> VolumeCell {
        var volume = VolumeCell(configure)
        volume.cell.expect(.done, .raise(format: Release.current.format))
        return volume
    }
    fileprivate mutating func claim(_ claim: VolumeClaim?) -> Outcome {
        cell.change(.volume(.claim(claim)))
    }
}

struct ClaimTests {
    private let first = BarrierNumber(rawValue: 1)

    @Test("A rewrite excludes what would stop it, until its session ends")
    func exclusion() throws {
        var volume = VolumeCell.upgraded()
        let directory = volume.cell.create("d", in: volume.root, .directory)
        volume.snapshot("a")
        #expect(volume.claim(.rewrite(volume.id, source: first)) == .done)
        volume.cell.replace(with: try decode(encode(volume.cell.metadata)))
        let holder = volume.cell.session
        volume.cell.session = volume.cell.open(nonce: 2)
        let changes: [VolumeChange] = [
            .claim(.rewrite(volume.id)), .removeSnapshot(first), .create(directory),
            .claim(.clone(NamePlace(parent: directory, name: [1]), need: .zero)),
            .mirror(volume.id, MirrorState()),
        ]
        for change in changes {
            #expect(
                volume.cell.change(.volume(change)) == .refused(Refusal(.claimed, holder.rawValue)))
        }
        volume.cell.expect(.done, .operate(.evict(holder)))
        #expect(volume.claim(.rewrite(volume.id)) == .done)
    }

    @Test("A quota applies to the result of a rewrite, and others cannot take its room")
    func reservation() {
        var volume = VolumeCell.upgraded { $0.quota.bytes = 1_000 }
        #expect(
            volume.claim(.rewrite(volume.id, result: VolumeUsage(bytes: 1_001))) == .failed(.quota))
        #expect(volume.claim(.rewrite(volume.id, result: VolumeUsage(bytes: 900))) == .done)
        guard case .leased = volume.acquire(2_000) else { return #expect(Bool(false)) }
        volume.cell.session = volume.cell.open(nonce: 2)
        #expect(volume.acquire(101) == .failed(.quota))
        guard case .leased(let lease) = volume.acquire(100) else { return #expect(Bool(false)) }
        #expect(lease.allowance.bytes == 100)
    }

    @Test("Removals under a claim are not kept, except root's files under a squashed key")
    func discarding() {
        var volume = VolumeCell.upgraded()
        var owner = AttributeChanges()
        owner.user = 0
        let file = volume.cell.create("root's", in: volume.root)
        volume.cell.succeeds(.setAttributes(file, owner))
        volume.cell.enter(ClientKey(id: 5, name: "guest", root: volume.root))
        #expect(volume.claim(.rewrite(volume.id)) == .failed(.notPermitted))
        for name in ["early", "late"] { volume.cell.create(name, in: volume.root) }
        #expect(
            volume.claim(.clone(NamePlace(parent: volume.root, name: [1]), need: .zero)) == .done)
        for (name, kept) in [("early", 0), ("root's", 1), ("late", 2)] {
            if name == "late" { #expect(volume.claim(nil) == .done) }
            #expect(volume.cell.unlink(name, in: volume.root) == .done)
            #expect(volume.tree.deleted.count == kept)
        }
    }

    @Test("A restore keeps a file that was written after it began")
    func lateWriter() {
        var volume = VolumeCell.upgraded()
        volume.cell.create("old", in: volume.root)
        #expect(volume.claim(.rewrite(volume.id)) == .done)
        volume.cell.create("new", in: volume.root)
        #expect(volume.claim(.rewrite(volume.id, result: VolumeUsage(files: 1))) == .done)
        for (name, kept) in [("old", 0), ("new", 1)] {
            #expect(volume.cell.unlink(name, in: volume.root) == .done)
            #expect(volume.tree.deleted.count == kept)
        }
    }

    @Test("From log format 4 on, a clone cannot replace a flagged file", arguments: [false, true])
    func flaggedTarget(isUpgraded: Bool) {
        var volume = isUpgraded ? VolumeCell.upgraded() : VolumeCell()
        let file = volume.cell.create("f", in: volume.root)
        volume.snapshot("a")
        for flag in [InodeFlags.immutable, InodeFlags.settable.subtracting(.immutable)] {
            var changes = AttributeChanges()
            changes.flags = flag
            volume.cell.succeeds(.setAttributes(file, changes))
            for action in [CloneItem.Action.copyContent, .copyAttributes] {
                let item = CloneItem(file.inSnapshot(first), action, file)
                let outcome = volume.cell.change(.volume(.clone([item])))
                #expect(outcome == (isUpgraded ? .failed(.notPermitted) : .cloned([file])))
            }
        }
    }
}
