// Counts the metadata of each volume, and enforces its limit (V30).
//
// Invariant: the ledger is a function of the tree. A checkpoint omits it, and a recount equals it.

package import Base

/// What the inodes with each volume label occupy. Nested volumes have their own accounts.
package struct MetadataLedger: Sendable {
    struct Account: Keyed, Equatable, Sendable {
        var key: VolumeID
        var used = VolumeUsage.zero
        /// The files that write leases may still create.
        var reservedFiles: UInt64 = 0
        /// The sums of the surcharges.
        var liveBytes: UInt64 = 0
        var deletedBytes: UInt64 = 0
    }
    /// The further links, the extended attributes and the link target of one inode.
    struct Surcharge: Keyed, Equatable, Sendable {
        enum State: Sendable {
            case linked, orphan, deleted
        }
        var key: InodeID
        var volume: VolumeID
        var bytes: UInt64
        var state: State
    }
    private struct Orphan: Keyed, Comparable, Sendable {
        var volume: VolumeID
        var inode: InodeID
        var key: Self { self }
        static func < (left: Self, right: Self) -> Bool {
            (left.volume, left.inode) < (right.volume, right.inode)
        }
    }

    private var accounts = OrderedTable<Account>()
    /// Only orphans and inodes with extra bytes have an entry.
    private var surcharges = OrderedTable<Surcharge>()
    private var orphans = OrderedTable<Orphan>()
    private(set) var surchargeBytes: UInt64 = 0

    subscript(volume: VolumeID) -> Account { accounts[volume] ?? Account(key: volume) }

    /// At most `limit` orphans of the wanted volumes. The orphans of others are not visited.
    func orphans(limit: Int, in isWanted: (VolumeID) -> Bool) -> [InodeID] {
        var (found, rest) = ([InodeID](), orphans.makeIterator())
        while found.count < limit, let orphan = rest.next() {
            if isWanted(orphan.volume) {
                found.append(orphan.inode)
            } else {
                let last = Orphan(volume: orphan.volume, inode: InodeID(rawValue: .max))
                rest = orphans.elements(from: last)
            }
        }
        return found
    }

    mutating func count(
        used: VolumeUsage, reserved: VolumeUsage, in volume: VolumeID,
        _ apply: (UInt64, UInt64) -> UInt64
    ) {
        guard volume != .none else { return }
        var account = self[volume]
        account.used = account.used.combined(with: used, apply)
        account.reservedFiles = apply(account.reservedFiles, reserved.files)
        store(account)
    }

    mutating func replace(_ new: Surcharge?, of inode: InodeID) {
        let old = surcharges[inode]
        guard new != old else { return }
        if let old {
            surcharges.remove(inode)
            orphans.remove(Orphan(volume: old.volume, inode: inode))
            count(old, &-)
        }
        guard let new else { return }
        surcharges.insert(new)
        if new.state == .orphan { orphans.insert(Orphan(volume: new.volume, inode: inode)) }
        count(new, &+)
    }

    private mutating func count(_ surcharge: Surcharge, _ apply: (UInt64, UInt64) -> UInt64) {
        var account = self[surcharge.volume]
        if surcharge.state == .deleted {
            account.deletedBytes = apply(account.deletedBytes, surcharge.bytes)
        } else {
            account.liveBytes = apply(account.liveBytes, surcharge.bytes)
        }
        surchargeBytes = apply(surchargeBytes, surcharge.bytes)
        store(account)
    }
    private mutating func store(_ account: Account) {
        if account == Account(key: account.key) {
            accounts.remove(account.key)
        } else {
            accounts.insert(account)
        }
    }

    // MARK: The limit

    /// Whether a limit refuses the change. It never refuses what an accepted write needs, a
    /// removal, the restore of a deleted file, or a step of a rewrite. A rewrite as a whole is
    /// checked against the live metadata alone, so that a restore can undo a removal.
    static func exceedsLimit(_ change: Change, by session: SessionID, _ tree: FileTree) -> Bool {
        let need: (volume: VolumeID, inodes: UInt64)
        switch change {
        case .link(_, let inode, _), .setExtendedAttribute(let inode, _, _, _):
            need = (tree.volume(of: inode), 1)
        case .publish(let request):
            let new = request.publication
            let values = new.directories.reduce(0) { $0 + ($1.value?.count ?? 0) }
            let extra = UInt64(values) / VolumeMetadata.Cost.inode
            need = (tree.volume(of: new.parent), UInt64(max(1, new.directories.count)) + extra)
        case .volume(.snapshot(let id, _, .manual, _)): need = (id, 1)
        case .create(let creation)
        where tree.volumes.metadataLimit(of: tree.volume(of: creation.parent)) == .max:
            return false
        case .volume(.claim(.rewrite(let id, _, _)?)):
            let size = tree.metadata(in: id)
            let room = VolumeMetadata(live: size.live, limit: size.limit).room
            return (tree.charge(of: change)?.need.files ?? 0) > room
        case .volume(.clone(let items)):
            guard let charge = tree.charge(of: change),
                tree.volumes.metadataLimit(of: charge.volume) != .max
            else { return false }
            let extra = tree.extraBytes(cloning: items) / VolumeMetadata.Cost.inode
            need = (charge.volume, charge.need.files + extra)
        case .create, .volume(.acquire), .volume(.claim):
            guard let charge = tree.charge(of: change) else { return false }
            need = (charge.volume, charge.need.files)
        default: return false
        }
        guard need.inodes > tree.metadata(in: need.volume).room else { return false }
        if case .volume(.claim) = change { return true }
        return tree.volumes.rewriter(of: need.volume) != session
    }

    /// Whether the limit refuses the session's new metadata in the inode's volume. The session then
    /// gets no directory delegation there, because a journal would bypass the limit.
    package static func isAtLimit(_ inode: InodeID, for session: SessionID, _ tree: FileTree)
        -> Bool
    {
        guard tree.hasVolumes else { return false }
        let id = tree.volume(of: inode)
        return tree.volumes.metadataLimit(of: id) != .max && tree.metadata(in: id).isAtLimit
            && tree.volumes.rewriter(of: id) != session
    }

    /// The delegation under which an applied journal entry has added metadata to a volume that is
    /// now at its limit. New inodes are left out, because allowances bound them.
    package static func delegation(
        exceedingLimitWith entry: JournalEntry, of session: SessionID, _ tree: FileTree
    ) -> Delegation? {
        switch entry.change {
        case .link(_, let inode, _), .setExtendedAttribute(let inode, _, _, _):
            isAtLimit(inode, for: session, tree) ? tree.delegation(over: inode) : nil
        default: nil
        }
    }

    /// The inodes that the limit leaves for a new allowance; `.max` without a limit.
    static func unreservedInodes(in volume: VolumeID, _ tree: FileTree) -> UInt64 {
        let room = tree.metadata(in: volume).room
        return room == .max ? room : room - min(room, tree.volumes.ledger[volume].reservedFiles)
    }
}

extension VolumeMetadata.Cost {
    static func of(_ attributes: [ExtendedAttribute]) -> UInt64 {
        attributes.reduce(0) { $0 + entry + UInt64($1.name.count + $1.value.count) }
    }
}

extension FileTree {
    private typealias Cost = VolumeMetadata.Cost

    package func metadata(in volume: VolumeID) -> VolumeMetadata {
        let (account, limit) = (volumes.ledger[volume], volumes.metadataLimit(of: volume))
        let chunks: UInt64 = account.used.bytes / UInt64(Limits.chunk) * Cost.chunk
        let rows: UInt64 = deleted.count(in: volume) * (Cost.deletedRow + Cost.inode)
        return VolumeMetadata(
            live: account.used.files &* Cost.inode &+ chunks &+ account.liveBytes,
            history: history.bytes(in: volume), deleted: rows &+ account.deletedBytes,
            limit: limit == .max ? nil : limit)
    }

    /// The same estimate for the whole cell, without chunk locations.
    package var metadataBytes: UInt64 {
        let rows: UInt64 = UInt64(deleted.count) * Cost.deletedRow + history.bytes
        let coded = UInt64(stripes.count) * Cost.stripe
        let others: UInt64 = volumes.ledger.surchargeBytes + UInt64(changes.size)
        return inodes.count * Cost.inode + rows + coded + others
    }

    /// The share of the inode slots that is in use. The bits above 32 mark objects in snapshots.
    package var inodePercent: Int { Int((inodes.count * 100) >> 32) }

    /// Must follow every change of an inode's links, holders, extended attributes or label.
    mutating func recount(_ inode: InodeID) {
        guard hasVolumes else { return }
        let new = inodes.find(inode).flatMap { surcharge($0) }
        volumes.ledger.replace(new, of: inode)
    }

    private func surcharge(_ slot: Int) -> MetadataLedger.Surcharge? {
        let (inode, record) = (inodes.id(slot), inodes[slot])
        guard record.volume != .none else { return nil }
        var bytes = Cost.of(xattrs[inode])
        if record.kind == .symlink { bytes += UInt64(targets[inode]?.target.count ?? 0) }
        if record.kind != .directory, record.links > 1 {
            bytes += UInt64(record.links - 1) * Cost.entry
        }
        let state: MetadataLedger.Surcharge.State =
            record.links > 0 ? .linked : inodes[slot].isHidden ? .deleted : .orphan
        guard bytes > 0 || state == .orphan else { return nil }
        return .init(key: inode, volume: record.volume, bytes: bytes, state: state)
    }
}
