// Finds the disks that lack room because other files have filled their file systems.
//
// The leader knows only the free space. The metrics of a disk have the rest, so `health` asks the
// disks of a file system that is nearly full.

package import Base
import ClientSessions
import Placement
import Platform
package import Wire

extension CellOverview {
    /// The most file systems whose disks one check asks.
    private static let askedFileSystems = 16

    /// The running servers of each file system whose lack of space limits a nearly full disk.
    private var shortFileSystems: [[ServerStatus]] {
        var groups: [[ServerStatus]] = []
        var positions: [String: Int] = [:]
        for server in servers where server.isUp {
            guard let number = server.disks.first?.space.fileSystem, number != 0 else { continue }
            let key = "\(number) \(server.address.machine)"
            let position = positions[key] ?? groups.count
            if position == groups.count { groups.append([]) }
            positions[key] = position
            groups[position].append(server)
        }
        return groups.filter { group in
            group.flatMap(\.disks).contains { Self.isShort($0, sharers: group.count) }
        }
    }

    /// A disk beside much free space is limited by its `--capacity` or its index instead.
    private static func isShort(_ disk: DiskReport, sharers: Int) -> Bool {
        let threshold: UInt64 = disk.capacity / 100 * UInt64(Limits.nearlyFullPercent)
        let free: UInt64 = disk.space.free / UInt64(sharers)
        // Such a disk has only the room in its existing segments, however empty those are.
        if free < disk.capacity / 20 { return true }
        return disk.used >= threshold && free <= max(disk.capacity / 2, UInt64(Limits.segment))
    }

    /// The value of `otherFiles`. A healthy cell costs no connection.
    func findOtherFiles(in target: CellTarget) -> [DiskID: UInt64] {
        guard !shortFileSystems.isEmpty, let reader = try? MeasureReader(of: target) else {
            return [:]
        }
        defer { reader.close() }
        return findOtherFiles { reader.read($0) }
    }

    /// `read` returns the metrics of a server, or nil if it does not answer.
    package func findOtherFiles(_ read: @escaping @Sendable (PeerAddress) -> [Measure]?)
        -> [DiskID: UInt64]
    {
        let groups = Array(shortFileSystems.prefix(Self.askedFileSystems))
        let amounts: [UInt64] = inParallel(groups, threads: groups.count) {
            Self.otherBytes(beside: $0, read)
        }
        var found: [DiskID: UInt64] = [:]
        for (group, bytes) in zip(groups, amounts) where bytes > 0 {
            for disk in group.flatMap(\.disks) { found[disk.disk] = bytes }
        }
        return found
    }

    /// Returns 0 if that is unknown, or at most a tenth of the file system: checkpoints and the
    /// file system's own data can take that much.
    private static func otherBytes(
        beside group: [ServerStatus], _ read: (PeerAddress) -> [Measure]?
    ) -> UInt64 {
        var used: UInt64 = 0
        var own: UInt64 = 0
        for server in group {
            let measures: [Measure] = read(server.address) ?? []
            func value(_ name: MeasureName) -> UInt64? {
                measures.first { $0.name == name.rawValue }?.values.first
            }
            guard let all = value(.fileSystemUsed), let segments = value(.diskAllocated) else {
                return 0
            }
            used = max(used, all)
            own += segments
        }
        let other: UInt64 = used - min(used, own)
        let free: UInt64 = group.first?.disks.first?.space.free ?? 0
        return other > (used + free) / 10 ? other : 0
    }

    /// What other files add to the cause of a finding, and the remedy that precedes the others.
    func otherFilesText(for finding: HealthFinding) -> (cause: String, next: String) {
        let codes: [HealthFinding.Code] = [.writesFail, .diskFull, .diskNearlyFull]
        guard codes.contains(finding.code) else { return ("", "") }
        let causes: [String] = finding.disks.compactMap { disk in
            otherFiles[disk].map { "\(Amounts.human($0)) of the file system of \(name(of: disk))" }
        }
        guard !causes.isEmpty else { return ("", "") }
        return (
            "; other files use " + abridged(causes),
            "find the other files with du -x on that host, and remove or move them; otherwise "
        )
    }
}
