// Which snapshots a replication sends, and which ones it removes. This file does no I/O.

package import Base

package struct ReplicationPlan {
    /// The source's snapshot on which the first stream is based; nil for a full stream.
    package let common: VolumeSnapshot?
    /// The snapshots to send, oldest first.
    package let missing: [VolumeSnapshot]
    /// Newer snapshots that cannot be sent, because the mirror has others with their names.
    package let conflicting: [VolumeSnapshot]

    /// Both lists are oldest first. `base` is the mirror's last received snapshot.
    package init(source: [VolumeSnapshot], mirror: [VolumeSnapshot], base: VolumeSnapshot?) {
        let (identities, names) = (Set(mirror.map(\.identity)), Set(mirror.map(\.name)))
        let common =
            source.first { $0.identity == base?.identity }
            ?? source.last { identities.contains($0.identity) }
        // A restore in log format 4 renews the identities. Only the names then show what was sent.
        let seen = common ?? source.dropLast().last { names.contains($0.name) }
        let newer = source.filter { $0.id > seen?.id ?? .none && !identities.contains($0.identity) }
        self.common = common
        missing = newer.filter { !names.contains($0.name) }
        conflicting = newer.filter { names.contains($0.name) }
    }

    /// The received snapshots that the mirror no longer needs. The source must have removed them,
    /// and scheduled ones must exceed its schedule. The mirror's own schedule takes precedence.
    /// Manual snapshots, and kinds that the source has lost entirely, expire only if `prunes`.
    package static func expired(
        in mirror: [VolumeSnapshot], _ own: VolumeSchedule, source: [VolumeSnapshot],
        _ schedule: VolumeSchedule, prunes: Bool
    ) -> [VolumeSnapshot] {
        let present = Set(source.map(\.identity))
        let received = mirror.filter { $0.supplement.time != nil }
        var candidates = prunes ? received.filter { $0.kind == .manual } : []
        for kind in VolumeSnapshot.Kind.scheduled where own.kept[kind] == 0 {
            let kept =
                schedule.kept[kind] > 0
                ? Int(schedule.kept[kind]) : source.count { $0.kind == kind }
            if kept > 0 || prunes {
                candidates += received.filter { $0.kind == kind }.dropLast(kept)
            }
        }
        return candidates.filter { $0.isRemovable && !present.contains($0.identity) }
    }
}
