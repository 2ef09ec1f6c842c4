// What volumes require of the changes in a client's journal (V1, V3, V8).

package import Base
import FileTree

/// The write lease without which a change must not enter the journal.
package struct LeaseNeed: Hashable, Sendable {
    package enum Kind: Sendable {
        /// A new call. It waits while the lease is being returned.
        case call
        /// A part of a write or truncation that has begun under the lease.
        case continuation
        /// An open end, without which the caller can continue.
        case optional
    }
    package let volume: VolumeID
    package let kind: Kind
    /// The number of inodes that the change creates.
    package let files: UInt64
    package var charge = OwnerCharge.nothing
}

/// The terms of the write lease under which a change is made.
package struct LeaseTerms: Hashable, Sendable {
    package let barrier: BarrierNumber
    /// The sets for new files; nil if the volume follows the cell's goal.
    package let sets: [SetID]?
    /// Nil if no user or group has a quota in the volume.
    package var tenure: OwnerRooms.Tenure?

    package init(barrier: BarrierNumber, sets: [SetID]?) {
        (self.barrier, self.sets) = (barrier, sets)
    }
}

extension DelegatedTree {
    private func volume(of inode: InodeID) -> VolumeID {
        (try? tree.attributes(of: inode).volume) ?? .none
    }

    /// Returns nil if the change needs no lease, or cannot be made locally anyway.
    package func leaseNeed(of change: Change) -> LeaseNeed? {
        guard hasVolumes, change.isForJournals else { return nil }
        let touched = tree.touched(by: change)
        for inode in touched where !serves(inode) { return nil }
        guard let first = touched.first, !crossesVolumes(touched) else { return nil }
        let volume = volume(of: first)
        guard volume != .none else { return nil }
        var (kind, creator) = (LeaseNeed.Kind.call, (user: UInt32, group: UInt32)?.none)
        var charge = OwnerCharge.nothing
        switch change {
        case .unlock: return nil
        case .lock(let wish, _):
            guard wish.flavour == .end else { return nil }
            kind = .optional
        case .truncate, .extend, .allocate: kind = .continuation
        case .create(let new) where tree.child(first, new.name) == nil:
            creator = (new.user, new.group)
        case .rename(_, _, _, _, _, _, let new?, _): creator = (new.user, new.group)
        case .setAttributes(_, let new) where new.namesOwner:
            guard let old = try? tree.attributes(of: first) else { break }
            charge = OwnerCharge(old.usage, to: new.newOwners(of: old))
        default: break
        }
        if let (user, group) = creator, let parent = try? tree.attributes(of: first) {
            let owners = FileOwners(user: user, group: group, ofNewIn: parent)
            charge = OwnerCharge(VolumeUsage(files: 1), to: owners)
        }
        return LeaseNeed(volume: volume, kind: kind, files: creator == nil ? 0 : 1, charge: charge)
    }

    /// The root of a volume has its own label, so this includes removing or renaming one.
    private func crossesVolumes(_ touched: [InodeID]) -> Bool {
        guard touched.count > 1 else { return false }
        let first = volume(of: touched[0])
        for inode in touched.dropFirst() where volume(of: inode) != first { return true }
        return false
    }

    /// Whether volumes leave a change to the masters: it crosses a boundary, or needs a thaw.
    func isForMasters(_ change: Change, _ touched: [InodeID], _ terms: LeaseTerms?) -> Bool {
        guard hasVolumes else { return false }
        switch change {
        case .unlock: return false
        case .truncate(let inode, _), .allocate(let inode, _, _):
            guard let terms, let layout = try? tree.layout(inode, first: 0, count: 0) else {
                return false
            }
            return layout.stamp < terms.barrier
        default: return crossesVolumes(touched)
        }
    }

    /// Records an open end in a volume.
    mutating func noteEnd(of file: InodeID) {
        if volumeEnds.files.count >= volumeEnds.bound {
            let open = volumeEnds.files.filter(hasEnd)
            volumeEnds = (open, 2 * open.count + 64)
        }
        volumeEnds.files.insert(file)
    }
    /// The files of a volume whose ends are open.
    package func openEnds(in wanted: VolumeID) -> [InodeID] {
        volumeEnds.files.filter { hasEnd(of: $0) && volume(of: $0) == wanted }.sorted()
    }
}
