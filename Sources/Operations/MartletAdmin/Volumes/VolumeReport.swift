// Volumes with their usage and settings.

package import Base
package import MartletKit
package import VolumeTools
package import Wire

package struct VolumeReport: Report {
    private let volumes: [VolumeStatus]
    private let storage: [VolumeID: VolumeStorage]
    private var histories: [VolumeID: HistoryStatus] = [:]

    package init(_ volumes: [VolumeStatus], storage: [VolumeStorage] = []) {
        self.volumes = volumes.sorted { $0.path.lexicographicallyPrecedes($1.path) }
        self.storage = Dictionary(storage.map { ($0.volume, $0) }) { $1 }
    }
    /// Without `volumes`, it lists all.
    package init(_ service: VolumeService, _ volumes: [VolumeStatus]? = nil) throws(MartletError) {
        let volumes = if let volumes { volumes } else { try service.list().volumes }
        self.init(volumes, storage: try service.storage(of: volumes.map(\.volume.id)).volumes)
        histories = try service.histories(of: volumes.map(\.volume.id))
    }

    package func text(_ show: NameStyle) -> String {
        guard !volumes.isEmpty else { return "no volumes" }
        let hasCodes = storage.values.contains { $0.effective.ownCode != nil || $0.codedBytes > 0 }
        let hasMedia = storage.values.contains { $0.effective.medium != nil }
        var head = [
            "VOLUME", "USED", "FILES", "GOAL", "SNAPSHOTS", "SCHEDULE", "DELETED", "KEPT",
            "METADATA", "STATE",
        ]
        if hasCodes { head.insert(contentsOf: ["CODE", "CODED"], at: 4) }
        if hasMedia { head.insert("MEDIA", at: 4) }
        let rows = volumes.map { volume in
            let own = storage[volume.volume.id]
            var row = [show(volume.path.name)] + volume.columns + [volume.stateText(own)]
            if hasCodes { row.insert(contentsOf: own?.columns ?? ["-", "-"], at: 4) }
            if hasMedia { row.insert(Medium.text(own?.effective.medium), at: 4) }
            return row
        }
        return table([head] + rows)
    }

    package var json: JSON {
        let list = volumes.map { volume in
            let history = histories[volume.volume.id]
            return volume.json(storage[volume.volume.id])
                + JSON([
                    "changes_seconds": history?.retention.seconds,
                    "changes_limit_bytes": history?.retention.bytes,
                    "changes_bytes": history?.bytes,
                ])
        }
        return JSON(["schema": 1, "volumes": list])
    }
}

extension VolumeStorage {
    fileprivate var columns: [String] {
        let (medium, delay) = (
            effective.coldMedium.map { " on \($0)" } ?? "",
            Amounts.duration(UInt64(effective.coldAfter))
        )
        return [
            effective.ownCode.map { "\($0)\(medium) after \(delay)" } ?? "-",
            Amounts.human(codedBytes),
        ]
    }
}

extension VolumeStatus {
    private var quota: (bytes: UInt64?, files: UInt64?) {
        let quota = volume.settings.quota
        return (quota.bytes == .max ? nil : quota.bytes, quota.files == .max ? nil : quota.files)
    }

    fileprivate var columns: [String] {
        let kept = volume.schedule.kept
        var schedule = VolumeSnapshot.Kind.scheduled.filter { kept[$0] > 0 }
            .map { "\(kept[$0]) \($0)" }
        if volume.lockSeconds > 0 {
            schedule.append("locked for \(Amounts.duration(UInt64(volume.lockSeconds)))")
        }
        if volume.schedulesNested { schedule.append("for nested volumes") }
        return [
            Amounts.human(used.bytes) + (quota.bytes.map { " of \(Amounts.human($0))" } ?? ""),
            "\(used.files)" + (quota.files.map { " of \($0)" } ?? ""),
            "\(goal)",
            "\(snapshots)" + (snapshotBytes > 0 ? " (\(Amounts.human(snapshotBytes)))" : ""),
            schedule.isEmpty ? "-" : schedule.joined(separator: ", "), Amounts.human(deleted.bytes),
            Amounts.duration(UInt64(keepDeletedSeconds)), metadataText,
        ]
    }

    private var metadataText: String {
        guard metadata.total > 0 else { return "-" }
        return Amounts.human(metadata.total)
            + (metadata.limit.map { " of \(Amounts.human($0))" } ?? "")
    }

    fileprivate func stateText(_ storage: VolumeStorage?) -> String {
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
        if let obstacle = storage?.obstacle { parts.append("but \(obstacle.text)") }
        return parts.joined(separator: ", ")
    }

    fileprivate func json(_ storage: VolumeStorage?) -> JSON {
        let options = storage?.effective ?? StorageOptions()
        let mirror = volume.mirror.map { mirror in
            JSON([
                "receiving": mirror.receiver != .none,
                "resume": mirror.incoming == 0 ? nil : mirror.position.token,
                "age_seconds": mirrorAgeSeconds, "max_age_seconds": volume.schedule.maxAgeSeconds,
            ])
        }
        return JSON([
            "id": path.name, "state": "\(volume.state)", "text": stateText(storage),
            "bytes": used.bytes,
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
            + JSON([
                "number": volume.id.rawValue,
                "code": options.ownCode?.description, "coded_bytes": storage?.codedBytes ?? 0,
                "own_code": storage?.options.code.map { $0?.description ?? "none" },
                "cold_after_seconds": options.coldAfter, "media": Medium.text(options.medium),
                "cold_media": Medium.text(options.coldMedium), "lock_seconds": volume.lockSeconds,
                "nested_schedule": volume.schedulesNested,
            ])
    }
}
