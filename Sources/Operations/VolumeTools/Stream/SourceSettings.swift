// The settings that travel with a replication, and that a promotion applies (V37). The goal, the
// code, the media and the metadata limit stay behind, because they depend on a cell's hardware.

package import Base
package import MartletKit
package import Wire

private struct Supplement: Hashable, Listed {
    struct Quota: Hashable, Listed {
        var owner: FileOwner
        var quota: OwnerQuota

        static let fields = Fields(Self.init, Field(\.owner), Field(\.quota))
    }
    var changes: ChangeRetention
    var quotas: [Quota]
    var schedulesNested: Bool

    static let fields = Fields(
        Self.init, Field(\.changes), Field(\.quotas), Field(\.schedulesNested))
}

/// The settings of the source, or of one of its nested volumes.
package struct SourceSettings: Hashable, Listed {
    /// The names below the source; empty for the source itself.
    package var names: [[UInt8]]
    var settings: VolumeSettings
    var schedule: VolumeSchedule
    /// The stored form has these in a second list, which release 0.3.0 neither writes nor reads.
    fileprivate var supplement = Supplement(changes: .off, quotas: [], schedulesNested: false)

    package static let fields = Fields(
        { Self(names: $0, settings: $1, schedule: $2) }, Field(\Self.names), Field(\Self.settings),
        Field(\Self.schedule))

    /// The volume and those within it. Each precedes its nested volumes.
    static func all(of top: VolumeStatus, _ service: VolumeService) throws -> [SourceSettings] {
        let listing = try service.list()
        let volumes = Dictionary(listing)
        let covered = listing.volumes.filter { status in
            volumes.chain(status.volume.id).contains { $0.volume.id == top.volume.id }
        }
        let histories = try service.histories(of: covered.map(\.volume.id))
        return try covered.sorted { $0.path.lexicographicallyPrecedes($1.path) }.map { status in
            var settings = status.volume.settings
            if status.volume.id == top.volume.id,
                status.keepDeletedSeconds != VolumeSettings.defaultKeepDeletedSeconds
            {
                settings.keepDeletedSeconds = status.keepDeletedSeconds
            }
            var result = SourceSettings(
                names: Array(status.path.pathNames.dropFirst(top.path.pathNames.count)),
                settings: settings, schedule: status.volume.schedule)
            if let history = histories[status.volume.id] {
                let quotas = try service.owners(in: status).filter { $0.own != OwnerQuota() }
                result.supplement.changes = history.retention
                result.supplement.quotas = quotas.map { .init(owner: $0.owner, quota: $0.own) }
            }
            result.supplement.schedulesNested = status.volume.schedulesNested
            return result
        }
    }

    /// The volume's directory in the mirror, if it has one. No symbolic link is followed.
    package func directory(below top: InodeID, _ service: VolumeService) throws(MartletError)
        -> InodeID?
    {
        var current = top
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
        // This goes first, or the volume would at once take a snapshot of all nested ones.
        if supplement.schedulesNested {
            try service.perform(.scheduleNested(volume.id, true), target.path.name)
        }
        try service.perform(.schedule(volume.id, volume.schedule), target.path.name)
        try service.perform(.configure(volume.id, new), target.path.name)
        if supplement.changes.isOn {
            try service.perform(.keepChanges(volume.id, supplement.changes), target.path.name)
        }
        for entry in supplement.quotas {
            try service.perform(.limitOwner(volume.id, entry.owner, entry.quota), target.path.name)
        }
    }
}

extension VolumeService {
    package func sourceSettings(of mirror: VolumeStatus) throws(MartletError) -> [SourceSettings] {
        let what = "the settings of the source of \(mirror.path.name)"
        guard
            case .sourceSettings(let bytes) = try ask(.sourceSettings(mirror.volume.id), what)
        else { throw MartletError(file: .io, what) }
        var reader = ByteReader(bytes)
        return try describing(what) {
            var all = try bytes.isEmpty ? [] : [SourceSettings](from: &reader)
            let supplement = try reader.remaining == 0 ? [] : [Supplement](from: &reader)
            for (index, found) in zip(all.indices, supplement) { all[index].supplement = found }
            return all
        }
    }

    package func keep(_ settings: [SourceSettings], for mirror: VolumeStatus) throws(MartletError) {
        func encoded(_ all: [SourceSettings]) -> [UInt8] {
            var writer = ByteWriter()
            if !all.isEmpty { writer.put(all, all.map(\.supplement)) }
            return writer.bytes
        }
        var (settings, what) = (settings, "the source's settings are not stored")
        if encoded(settings).count > VolumeChange.settingsBytes {
            for index in settings.indices { settings[index].supplement.quotas = [] }
            guard encoded(settings).count <= VolumeChange.settingsBytes else {
                return Warnings.report("\(what): it has too many nested volumes")
            }
            Warnings.report("the source has too many quotas of users and groups to store them")
        }
        if try sourceSettings(of: mirror) != settings {
            try perform(.keepSourceSettings(mirror.volume.id, encoded(settings)), what)
        }
    }
}
