// Divides the free space of a file system among the disks on it, so that it is counted only once.

import Base
import MasterState
import Wire

struct FileSystemShares: Sendable {
    private struct Place: Hashable, Sendable {
        var machine: String
        var fileSystem: UInt64

        init?(_ disk: DiskReport, _ server: ServerState) {
            (machine, fileSystem) = (server.record?.address.machine ?? "", disk.space.fileSystem)
            if machine.isEmpty || fileSystem == 0 { return nil }
        }
    }

    /// For each file system: the most free space that its disks report, and their number. A disk
    /// with a quota, such as a ZFS dataset, can report less, which limits only that disk.
    private var shares: [Place: (free: UInt64, disks: UInt64)] = [:]

    init(_ servers: [ServerState] = []) {
        for server in servers where server.isUp {
            for disk in server.present where !disk.hasFailed {
                guard let place = Place(disk, server) else { continue }
                let known = shares[place] ?? (0, 0)
                shares[place] = (max(known.free, disk.space.free), known.disks + 1)
            }
        }
    }

    /// Limits a disk's capacity to its allocated space plus its share of the free space.
    func limiting(_ disk: DiskReport, of server: ServerState) -> DiskReport {
        guard let place = Place(disk, server), let share = shares[place] else { return disk }
        // The free space must also hold the reserve of each disk (C20).
        let part = min(share.free / share.disks, disk.space.free)
        let free = part / 100 * UInt64(100 - Limits.reservePercent)
        var disk = disk
        disk.capacity = min(disk.capacity, disk.used + disk.space.spare + free)
        return disk
    }
}
