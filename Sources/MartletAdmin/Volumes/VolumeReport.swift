// Volumes with their usage and settings.

package import Base
package import MartletKit
package import VolumeTools
package import Wire

package struct VolumeReport: Report {
    private let volumes: [VolumeStatus]

    package init(_ volumes: [VolumeStatus]) {
        self.volumes = volumes.sorted { $0.path.lexicographicallyPrecedes($1.path) }
    }
    package init(_ service: VolumeService) throws(MartletError) {
        self.init(try service.list().volumes)
    }

    package func text(_ show: NameStyle) -> String {
        guard !volumes.isEmpty else { return "no volumes" }
        let head = [
            "VOLUME", "USED", "FILES", "GOAL", "SNAPSHOTS", "SCHEDULE", "DELETED", "KEPT",
            "METADATA", "STATE",
        ]
        return table([head] + volumes.map { [show($0.path.name)] + $0.columns })
    }

    package var json: JSON { JSON(["schema": 1, "volumes": volumes.map(\.json)]) }
}

extension VolumeStatus {
    private var quota: (bytes: UInt64?, files: UInt64?) {
        let quota = volume.settings.quota
        return (quota.bytes == .max ? nil : quota.bytes, quota.files == .max ? nil : quota.files)
    }

    fileprivate var columns: [String] {
        let kept = volume.schedule.kept
        let schedule = VolumeSnapshot.Kind.scheduled.filter { kept[$0] > 0 }
            .map { "\(kept[$0]) \($0)" }
        return [
            Amounts.human(used.bytes) + (quota.bytes.map { " of \(Amounts.human($0))" } ?? ""),
            "\(used.files)" + (quota.files.map { " of \($0)" } ?? ""),
            "\(goal)",
            "\(snapshots)" + (snapshotBytes > 0 ? " (\(Amounts.human(snapshotBytes)))" : ""),
            schedule.isEmpty ? "-" : schedule.joined(separator: ", "), Amounts.human(deleted.bytes),
            Amounts.duration(UInt64(keepDeletedSeconds)), metadataText, stateText,
        ]
    }

    private var metadataText: String {
        // Masters before protocol version 7 report no metadata.
        guard metadata.total > 0 else { return "-" }
        return Amounts.human(metadata.total)
            + (metadata.limit.map { " of \(Amounts.human($0))" } ?? "")
    }

    private var stateText: String {
        guard volume.state == .active else {
            return "\(volume.state)" + (awaited.map { ", waiting for client \($0)" } ?? "")
        }
        var parts = [volume.mirror == nil ? "active" : "mirror"]
        if metadata.isAtLimit { parts.append("at its metadata limit") }
        if let age = mirrorAgeSeconds, volume.mirror?.base != BarrierNumber.none {
            parts.append("\(Amounts.duration(age)) old")
        }
        if let mirror = volume.mirror, mirror.incoming != 0 {
            parts.append(
                mirror.receiver != .none
                    ? "receiving" : "incomplete stream (--resume \(mirror.position.token))")
        }
        switch movingBytes {
        case nil: parts.append("counting the data to move")
        case let bytes? where bytes > 0: parts.append("\(Amounts.human(bytes)) to move")
        default: break
        }
        return parts.joined(separator: ", ")
    }

    fileprivate var json: JSON {
        let mirror = volume.mirror.map { mirror in
            JSON([
                "receiving": mirror.receiver != .none,
                "resume": mirror.incoming == 0 ? nil : mirror.position.token,
                "age_seconds": mirrorAgeSeconds, "max_age_seconds": volume.schedule.maxAgeSeconds,
            ])
        }
        return JSON([
            "id": path.name, "state": "\(volume.state)", "text": stateText, "bytes": used.bytes,
            "files": used.files, "quota_bytes": quota.bytes, "quota_files": quota.files,
            "goal": goal, "own_goal": volume.settings.goal, "bytes_to_move": movingBytes,
            "snapshots": snapshots, "snapshot_bytes": snapshotBytes,
            "hourly": volume.settings.hourly, "daily": volume.settings.daily,
            "weekly": volume.schedule.kept.weekly, "monthly": volume.schedule.kept.monthly,
            "snapshot_dir": snapshotDirectory.name, "keep_deleted_seconds": keepDeletedSeconds,
            "deleted_bytes": deleted.bytes, "deleted_files": deleted.files, "mirror": mirror,
            "metadata_bytes": metadata.total, "metadata_limit_bytes": metadata.limit,
            "snapshot_metadata_bytes": metadata.history, "deleted_metadata_bytes": metadata.deleted,
        ])
    }
}
