// The settings that travel with a replication, and that a promotion applies (V37). The goal, the
// code, the media and the metadata limit stay behind, because they depend on a cell's hardware.

package import Base
package import MartletKit
package import Wire

/// The settings of the source, or of one of its nested volumes.
package struct SourceSettings: Hashable, Listed {
    /// The names below the source; empty for the source itself.
    package var names: [[UInt8]]
    var settings: VolumeSettings
    var schedule: VolumeSchedule

    package static let fields = Fields(
        Self.init, Field(\.names), Field(\.settings), Field(\.schedule))

    /// The volume and those within it. Each precedes its nested volumes.
    static func all(of top: VolumeStatus, _ listing: VolumeService.Listing) -> [SourceSettings] {
        func names(_ status: VolumeStatus) -> [[UInt8]] {
            status.path.split(separator: UInt8(ascii: "/")).map(Array.init)
        }
        let volumes = Dictionary(listing)
        let covered = listing.volumes.filter { status in
            volumes.chain(status.volume.id).contains { $0.volume.id == top.volume.id }
        }
        return covered.sorted { $0.path.lexicographicallyPrecedes($1.path) }.map { status in
            var settings = status.volume.settings
            if status.volume.id == top.volume.id,
                status.keepDeletedSeconds != VolumeSettings.defaultKeepDeletedSeconds
            {
                settings.keepDeletedSeconds = status.keepDeletedSeconds
            }
            return SourceSettings(
                names: Array(names(status).dropFirst(names(top).count)), settings: settings,
                schedule: status.volume.schedule)
        }
    }

    /// The volume's directory in the mirror, if it has one. No symbolic link is followed.
    package func directory(below top: RemotePath, _ service: VolumeService) throws(MartletError)
        -> InodeID?
    {
        var current = try service.resolve(top).inode
        for name in names {
            let found = try attempt(name.name) { () throws(FileError) in
                try service.fileSystem.find(name, in: current)
            }
            guard let found, found.kind == .directory else { return nil }
            current = found.inode
        }
        return current
    }

    /// Sets what the source has set. A longer schedule stays, so that no snapshot expires early.
    package func apply(to target: VolumeStatus, _ service: VolumeService) throws(MartletError) {
        var volume = target.volume
        for kind in VolumeSnapshot.Kind.scheduled {
            volume.schedule.kept[kind] = max(volume.schedule.kept[kind], schedule.kept[kind])
        }
        var new = volume.settings
        new.quota = settings.quota.combined(with: new.quota) {
            $0 == .max && names.isEmpty ? $1 : $0
        }
        new.keepDeletedSeconds = settings.keepDeletedSeconds ?? new.keepDeletedSeconds
        new.snapshotDirectory = settings.snapshotDirectory ?? new.snapshotDirectory
        try service.perform(.schedule(volume.id, volume.schedule), target.path.name)
        try service.perform(.configure(volume.id, new), target.path.name)
    }
}

extension VolumeService {
    package func sourceSettings(of mirror: VolumeStatus) throws(MartletError) -> [SourceSettings] {
        let what = "the settings of the source of \(mirror.path.name)"
        guard
            case .sourceSettings(let bytes) = try ask(.sourceSettings(mirror.volume.id), what)
        else { throw MartletError(file: .io, what) }
        var reader = ByteReader(bytes)
        return try describing(what) { try bytes.isEmpty ? [] : [SourceSettings](from: &reader) }
    }

    package func keep(_ settings: [SourceSettings], for mirror: VolumeStatus) throws(MartletError) {
        var (writer, what) = (ByteWriter(), "the source's settings are not stored")
        if !settings.isEmpty { writer.put(settings) }
        guard writer.count <= VolumeChange.settingsBytes else {
            return Warnings.report("\(what): it has too many nested volumes")
        }
        if try sourceSettings(of: mirror) != settings {
            try perform(.keepSourceSettings(mirror.volume.id, writer.bytes), what)
        }
    }
}
