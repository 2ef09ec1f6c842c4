// The names under which each volume shows its snapshots. No cached directory lists those entries,
// so a lookup that misses in a cache must go to the masters if it has such a name.

import Base
import ClientSessions
import Platform

final class SnapshotDirectories: Sendable {
    /// A change of the name takes this long to reach a client.
    private static let lifetime = Interval.seconds(1)

    private let masters: MasterSession
    private let names = Locked<[VolumeID: (name: [UInt8], expiry: Instant)]>([:])

    init(masters: MasterSession) { self.masters = masters }

    /// Whether the name is known to be hidden in some volume.
    func contains(_ name: [UInt8]) -> Bool {
        name == VolumeSettings.defaultSnapshotDirectory || name == VolumeSnapshot.directoryByTime
            || names.withLock { $0.values.contains { $0.name == name } }
    }

    /// Errors: interrupted and timedOut, unless an older name is known.
    func hides(_ name: [UInt8], in volume: VolumeID, _ deadline: Deadline) throws(FileError) -> Bool
    {
        if name == VolumeSnapshot.directoryByTime { return true }
        return try self.name(in: volume, deadline) == name
    }

    private func name(in volume: VolumeID, _ deadline: Deadline) throws(FileError) -> [UInt8] {
        let known = names.withLock { $0[volume] }
        if let known, BootClock.now() < known.expiry { return known.name }
        var name = known?.name ?? VolumeSettings.defaultSnapshotDirectory
        do throws(FileError) {
            // Delegated directories remain usable while the masters elect a leader.
            let limit = known == nil ? deadline : Deadline(MasterSession.briefTimeout)
            name = try masters.ask(.snapshotDirectory(volume), limit)
        } catch {
            if known == nil, error == .interrupted || error == .timedOut { throw error }
        }
        note(name, in: volume)
        return name
    }

    func note(_ name: [UInt8], in volume: VolumeID) {
        let expiry = BootClock.now() + Self.lifetime
        names.withLock { names in
            if names.count >= Limits.volumes { names = [:] }
            names[volume] = (name, expiry)
        }
    }
}
