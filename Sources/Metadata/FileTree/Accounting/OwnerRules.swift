// The masters' part in the quotas of users and groups (Q2, Q3).

package import Base

extension FileTree {
    /// Whether a change with this charge (`charge(of:)`) stays within the quotas of its owners. The
    /// growth of a file is left to its writer. The `released` inodes do not count.
    func fitsOwners(
        _ change: Change, _ need: VolumeUsage, in volume: VolumeID, without released: [InodeRecord]
    ) -> Bool {
        func fits(_ usage: VolumeUsage, _ owners: some Sequence<FileOwner>) -> Bool {
            owners.allSatisfy { volumes.room(of: $0, in: volume, without: released).covers(usage) }
        }
        func fitsNew(in directory: InodeID, _ user: UInt32, _ group: UInt32) -> Bool {
            guard let parent = try? attributes(of: directory) else { return true }
            return fits(need, FileOwners(user: user, group: group, ofNewIn: parent))
        }
        switch change {
        case .create(let new): return fitsNew(in: new.parent, new.user, new.group)
        case .publish(let request):
            let new = request.publication
            return fitsNew(in: new.parent, new.user, new.group)
        case .setAttributes(let inode, let changes):
            guard let old = try? attributes(of: inode) else { return true }
            return fits(old.usage, changes.newOwners(of: old))
        case .volume(.cloneContent(_, let target)):
            return fits(need, (try? attributes(of: target))?.owners ?? FileOwners())
        case .volume(.clone(let items)): return growth(cloning: items).allSatisfy { fits($1, [$0]) }
        case .volume(let change):
            return change.undeletion.map { fits(need, owners(after: $0)) } ?? true
        default: return true
        }
    }

    private func growth(cloning items: [CloneItem]) -> [FileOwner: VolumeUsage] {
        var (added, removed) = ([FileOwner: VolumeUsage](), [FileOwner: VolumeUsage]())
        func count(
            _ usage: VolumeUsage, _ owners: FileOwners, in sums: inout [FileOwner: VolumeUsage]
        ) {
            for owner in owners { sums[owner] = sums[owner, default: .zero] + usage }
        }
        for item in items {
            guard let source = try? attributes(of: item.source) else { continue }
            if item.action == .create {
                count(source.usage, source.owners, in: &added)
            } else if let old = try? attributes(of: item.target) {
                count(old.usage, old.owners, in: &removed)
                count(
                    item.action == .copyAttributes ? old.usage : source.usage,
                    item.action == .shareWithoutHidden ? old.owners : source.owners, in: &added)
            }
        }
        for (owner, usage) in removed { added[owner] = added[owner].map { $0 - usage } }
        return added
    }

    private func owners(after undeletion: Undeletion) -> FileOwners {
        switch undeletion.source {
        case .directory(let model):
            guard let slot = try? directorySlot(model) else { return FileOwners() }
            return undeletion.directory(like: inodes[slot]).attributes(of: model).owners
        case .deleted(let key):
            guard let row = deleted.rows[key],
                let record = row.copy.first?.record ?? anyRecord(of: row.inode)
            else { return FileOwners() }
            return record.attributes(of: row.inode).owners
        }
    }

    /// What a writer may add to the files of an owner. Orphans that have changed since a time may
    /// soon be released.
    package func room(of owner: FileOwner, in volume: VolumeID, orphansSince time: Timestamp)
        -> OwnerRoom
    {
        let released = recentOrphans(around: volume, since: time) { _ in true }
        return OwnerRoom(
            free: volumes.room(of: owner, in: volume),
            soon: volumes.room(of: owner, in: volume, without: released))
    }

    // MARK: Operators' changes

    /// Whether writers must ask for their room again before the quota is in force.
    func tightens(_ quota: OwnerQuota, of owner: FileOwner, in id: VolumeID) -> Bool {
        guard quota != OwnerQuota() || volumes.hasLimits(in: id) else { return false }
        return !volumes.limitsOwners(in: id)
            || !volumes.limit(of: owner, in: id, own: quota)
                .covers(volumes.usage(of: owner, in: id).limit)
    }

    mutating func limit(_ owner: FileOwner, in id: VolumeID, to quota: OwnerQuota) throws(Refusal) {
        let key = OwnerKey(try active(id).id, owner)
        guard quota != volumes.limits[key]?.quota ?? OwnerQuota() else { return }
        if quota == OwnerQuota() {
            volumes.limits.remove(key)
        } else {
            guard volumes.limits.contains(key) || volumes.limits.count < Limits.ownerQuotas else {
                throw Refusal(.tooManyQuotas, 0)
            }
            volumes.limits.insert(OwnerLimit(key, quota))
        }
        func text(_ limit: UInt64?) -> String {
            limit.map { $0 == .max ? "none" : "\($0)" } ?? "default"
        }
        let kind = owner.kind == .user ? "user" : "group"
        let name = owner.isDefault ? "each \(kind)" : "\(kind) \(owner.id)"
        note(
            .volumeChanged, of: id,
            remarks: ["quota of \(name) to size \(text(quota.bytes)), files \(text(quota.files))"])
    }
}

extension Undeletion {
    /// The record of a directory that is created in the image of another.
    func directory(like model: InodeRecord) -> InodeRecord {
        guard scope.user != 0 else { return model }
        var record = model
        record.user = scope.user
        if !scope.groups.contains(record.group) {
            record.group = scope.groups.first ?? ClientKey.nobody
        }
        return record
    }
}
