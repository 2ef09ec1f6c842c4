// The obstacles that nested volumes put in the way of a restore or a stream.

import Base
package import MartletKit
package import Wire

struct RestoreCheck {
    private let difference: TreeDifference
    private let top: VolumeID
    private let volumes: [VolumeID: VolumeStatus]
    private let newPlaces: SpillTable<NamePlace>
    /// The volumes of the new directories that were looked up.
    private let known: SpillTable<VolumeID>

    init(_ difference: TreeDifference, in top: VolumeID, _ volumes: [VolumeID: VolumeStatus]) throws
    {
        (self.difference, self.top, self.volumes) = (difference, top, volumes)
        newPlaces = try difference.places(of: \.new)
        known = SpillTable(difference.space)
    }

    /// The volume that contains an object, or that will contain a new one.
    func volume(of id: InodeID) throws -> VolumeID {
        var (current, passed) = (id, [InodeID]())
        while true {
            if let volume = try known[current] ?? difference.entries[current]?.old?.volume {
                for directory in passed.dropFirst() { try known.set(directory, volume) }
                return volume
            }
            guard let parent = try newPlaces[current]?.parent else { return top }
            passed.append(current)
            current = parent
        }
    }

    /// A volume that is newer than the snapshot can forbid a removal, a rename or a link.
    func checkBoundaries() throws {
        func refuse(_ id: VolumeID, _ reason: String) -> MartletError {
            MartletError(
                .refusedAsUnsafe,
                "the nested volume \(volumes[id]?.path.name ?? "\(id)") \(reason); make it an "
                    + "ordinary directory first (martlet volume remove)")
        }
        // A stream has the sender's inode numbers, so the roots are found by their old attributes.
        var enclosing: [InodeID: VolumeID] = [:]
        let detached = try difference.places(of: \.old)
        try difference.entries.scan { row in
            guard let old = row.value.old, let nested = volumes[old.volume]?.volume,
                nested.root == old.inode, nested.id != top
            else { return }
            enclosing[row.id] = nested.parent
            if row.value.new == nil, try detached.contains(row.id) {
                throw refuse(nested.id, "is not in the snapshot")
            }
        }
        try difference.names.scan { name in
            guard let id = name.new else { return }
            let (from, to) = try (enclosing[id] ?? volume(of: id), volume(of: name.place.parent))
            guard from != to else { return }
            throw refuse(
                from == top ? to : from,
                "would have to exchange '\(name.place.name.name)' with another volume")
        }
    }

    /// The masters do not check the steps of a rewrite against the quotas of owners.
    func ownerNeeds() throws -> OwnerNeeds {
        var needs = OwnerNeeds()
        try difference.entries.scan { row in
            guard let root = volumes[try volume(of: row.id)]?.volume.root else { return }
            needs.add(row.value.new?.attributes, replacing: row.value.old, in: root)
        }
        return needs
    }

    /// Every changed volume must be writable and fit its quota. `measure` returns the usage of a
    /// directory in the snapshot; the present usage may include removed files that are open.
    func checkVolumes(measure: (InodeID) throws -> VolumeUsage) throws {
        var changes: [VolumeID: (added: VolumeUsage, removed: VolumeUsage)] = [:]
        try difference.entries.scan { row in
            let (entry, chain) = (row.value, volumes.chain(try volume(of: row.id)))
            for status in chain.prefix(while: { $0.volume.id != top }) {
                let sum = changes[status.volume.id] ?? (.zero, .zero)
                changes[status.volume.id] = (
                    sum.added + (entry.new?.attributes.usage ?? .zero),
                    sum.removed + (entry.old?.usage ?? .zero)
                )
            }
        }
        for (id, change) in changes.ordered {
            guard let status = volumes[id] else { continue }
            try status.checkWritable()
            let quota = status.volume.settings.quota
            if quota.covers(status.used + change.added - change.removed) { continue }
            let result = try measure(status.volume.root)
            guard quota.covers(result) else {
                throw MartletError(noRoomFor: result, in: status.limit(refusingRewriteTo: result))
            }
        }
    }
}

extension VolumeStatus {
    package func checkWritable() throws(MartletError) {
        guard volume.mirror != nil else { return }
        throw MartletError(
            .denied, "\(path.name) receives snapshots and is read-only (martlet volume promote)")
    }
}
