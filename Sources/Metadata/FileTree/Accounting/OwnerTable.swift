// The usage and the quotas of users and groups in each volume (Q1, Q2).
//
// Invariants:
//  1. Usage includes nested volumes, and that of `VolumeID.none` is the whole cell's.
//  2. Usage is a function of the tree, and a checkpoint omits it. No row is zero.

package import Base

struct OwnerKey: Comparable, Sendable {
    var volume: VolumeID
    var owner: FileOwner

    init(_ volume: VolumeID, _ owner: FileOwner) { (self.volume, self.owner) = (volume, owner) }
    static func < (left: Self, right: Self) -> Bool {
        left.volume == right.volume ? left.owner < right.owner : left.volume < right.volume
    }
}

struct OwnerLedger: Sendable {
    struct Row: Keyed, Equatable, Sendable {
        let key: OwnerKey
        var used: VolumeUsage
    }
    private(set) var rows = OrderedTable<Row>()

    /// The arithmetic wraps, so `usage` can be a difference.
    mutating func add(_ usage: VolumeUsage, to key: OwnerKey) {
        let sum = rows.update(key) { row -> VolumeUsage in
            row.used = row.used.combined(with: usage, &+)
            return row.used
        }
        if sum == .zero {
            rows.remove(key)
        } else if sum == nil, usage != .zero {
            rows.insert(Row(key: key, used: usage))
        }
    }

    /// Adds to the owners of an inode, in its volume, in those around it and in the cell.
    mutating func add(
        _ usage: VolumeUsage, for record: InodeRecord, _ volumes: OrderedTable<VolumeTable.Entry>
    ) {
        var next = record.volume
        while true {
            let parent = next == .none ? nil : volumes.read(next, { $0.volume.parent })
            if parent == nil { next = .none }
            add(usage, to: OwnerKey(next, .user(record.user)))
            add(usage, to: OwnerKey(next, .group(record.group)))
            guard let parent else { return }
            next = parent
        }
    }

    /// Takes the usage of a volume out of some volumes, and adds it to others.
    mutating func move(_ volume: VolumeID, from old: [VolumeID], to new: [VolumeID]) {
        let own = rows.elements(from: OwnerKey(volume, .user(0))).prefix { $0.key.volume == volume }
        for row in own {
            for id in old { add(row.used.negated, to: OwnerKey(id, row.key.owner)) }
            for id in new { add(row.used, to: OwnerKey(id, row.key.owner)) }
        }
    }
}

struct OwnerLimit: Keyed, Coded {
    let key: OwnerKey
    let quota: OwnerQuota

    init(_ key: OwnerKey, _ quota: OwnerQuota) { (self.key, self.quota) = (key, quota) }
    func encode(into writer: inout ByteWriter) { writer.put(key.volume, key.owner, quota) }
    init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(OwnerKey(reader.get(), reader.get()), reader.get())
    }
}

extension VolumeUsage {
    var negated: VolumeUsage { VolumeUsage.zero.combined(with: self, &-) }
}

extension InodeRecord {
    /// Whether both records count against the same rows.
    func hasAccounts(of other: InodeRecord) -> Bool {
        user == other.user && group == other.group && volume == other.volume
    }
}

extension VolumeTable {
    /// The part of `observe` for the owners.
    @inline(__always) mutating func countOwners(from old: InodeRecord, to new: InodeRecord) {
        if old.hasAccounts(of: new) {
            guard old.charge != new.charge else { return }
            owners.add(new.charge.combined(with: old.charge, &-), for: new, entries)
        } else {
            if old.charge != .zero { owners.add(old.charge.negated, for: old, entries) }
            if new.charge != .zero { owners.add(new.charge, for: new, entries) }
        }
    }

    func limit(of owner: FileOwner, in id: VolumeID, own: OwnerQuota) -> VolumeUsage {
        let each = owner.obeysDefault ? limits[OwnerKey(id, .each(owner.kind))] : nil
        return own.limit(default: each?.quota.limit(default: .unlimited) ?? .unlimited)
    }

    func usage(of owner: FileOwner, in id: VolumeID) -> OwnerUsage {
        let key = OwnerKey(id, owner)
        let own = limits[key]?.quota ?? OwnerQuota()
        return OwnerUsage(
            owner, used: owners.rows[key]?.used ?? .zero, own: own,
            limit: limit(of: owner, in: id, own: own))
    }

    /// The owners that have files or a quota in a volume, in ascending order.
    package func owners(in id: VolumeID, from first: FileOwner, limit: Int) -> [OwnerUsage] {
        let start = OwnerKey(id, first)
        let keys =
            owners.rows.elements(from: start).prefix(limit).map(\.key)
            + limits.elements(from: start).prefix(limit).map(\.key)
        return Set(keys.filter { $0.volume == id }.map(\.owner)).sorted().prefix(limit).map {
            usage(of: $0, in: id)
        }
    }

    /// The owners that have reached a share of a limit, the fullest first.
    package func owners(above percent: UInt64) -> [(volume: VolumeID, usage: OwnerUsage)] {
        var found: [(volume: VolumeID, usage: OwnerUsage, percent: UInt64)] = []
        for id in entries.map(\.key) where hasLimits(in: id) {
            for row in owners.rows.elements(from: OwnerKey(id, .user(0))) {
                guard row.key.volume == id else { break }
                let own = limits[row.key]?.quota ?? OwnerQuota()
                let limit = limit(of: row.key.owner, in: id, own: own)
                guard case let share = row.used.percent(of: limit), share >= percent else {
                    continue
                }
                let usage = OwnerUsage(row.key.owner, used: row.used, own: own, limit: limit)
                found.append((id, usage, share))
            }
        }
        return found.sorted { $0.percent > $1.percent }.map { ($0.volume, $0.usage) }
    }

    func limits(in id: VolumeID) -> some Sequence<OwnerLimit> {
        limits.elements(from: OwnerKey(id, .user(0))).lazy.prefix { $0.key.volume == id }
    }
    func hasLimits(in id: VolumeID) -> Bool { limits(in: id).contains { _ in true } }

    /// Whether an owner has a quota in the volume or in one that encloses it.
    package func limitsOwners(in id: VolumeID) -> Bool {
        !limits.isEmpty && chain(id).contains { hasLimits(in: $0.key) }
    }

    /// What the enclosing quotas leave to an owner if the `released` inodes do not count.
    func room(of owner: FileOwner, in id: VolumeID, without released: [InodeRecord] = [])
        -> VolumeUsage
    {
        var (room, next) = (VolumeUsage.unlimited, id)
        while next != .none, let parent = entries.read(next, { $0.volume.parent }) {
            let key = OwnerKey(exchange(&next, with: parent), owner)
            let limit = limit(of: owner, in: key.volume, own: limits[key]?.quota ?? OwnerQuota())
            guard limit != .unlimited else { continue }
            var used = owners.rows[key]?.used ?? .zero
            for record in released
            where (owner.kind == .user ? record.user : record.group) == owner.id
                && covers(key.volume, record.volume)
            {
                used = used - record.usage
            }
            room = room.combined(with: limit - used, min)
        }
        return room
    }
}
