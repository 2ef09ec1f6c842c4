// Finds the incomplete volumes that no call asks for any more, such as the clone of a claim that
// was deleted before it was bound.
//
// Each CreateVolume updates the ctime of an incomplete volume. The sweep compares ctimes only with
// each other, so it needs no synchronized clocks.

import Base
import Client
import MartletKit
import Platform
import VolumeTools
import Wire

struct StraySweep {
    /// The ctime of an incomplete volume, and when the sweep first saw that value.
    private typealias Sighting = (changed: Timestamp, since: Instant)
    private static let cloneNames = [
        VolumeDirectory.incoming, TreeClone.temporaryName(for: VolumeDirectory.incoming),
    ]

    private let age: Interval
    private var seen: [ObjectID: Sighting] = [:]

    init(age: Interval) { self.age = age }

    /// The volumes that have been incomplete and untouched for `age`.
    mutating func candidates(in store: VolumeStore) throws -> [ObjectID] {
        var current: [ObjectID: Sighting] = [:]
        for id in try store.entries(of: store.volumes.inode).compactMap(ObjectID.init) {
            do {
                guard let changed = try Self.ctime(ifIncomplete: id, store) else { continue }
                current[id] = seen[id]?.changed == changed ? seen[id] : (changed, BootClock.now())
            } catch {
                // One directory may wait for a hung client. This throws if the cell is down.
                _ = try store.entries(of: store.volumes.inode, atMost: 1)
                Warnings.report("cannot inspect the volume \(id): \(DriverError(error))")
            }
        }
        seen = current
        return seen.filter { BootClock.now() - $1.since >= age }.keys.sorted()
    }

    /// Checks a candidate again. The caller excludes other operations on it.
    func isStray(_ id: ObjectID, in store: VolumeStore) throws -> Bool {
        try Self.ctime(ifIncomplete: id, store).map { $0 == seen[id]?.changed } ?? false
    }

    /// Whether a directory has nothing but a clone that was never reported. A missing `data` does
    /// not prove that, because an operator may have renamed or removed it.
    static func holdsNothing(_ directory: VolumeDirectory, _ store: VolumeStore) throws -> Bool {
        guard try store.entries(of: directory.inode, atMost: 3).allSatisfy(cloneNames.contains)
        else { return false }
        guard let status = try store.status(of: directory) else { return true }
        return try status.deleted.files == 0 && store.service.snapshots(of: status).isEmpty
    }

    private static func ctime(ifIncomplete id: ObjectID, _ store: VolumeStore) throws -> Timestamp?
    {
        guard let directory = try store.directory(id.bytes, in: store.volumes),
            try holdsNothing(directory, store), try store.record(of: directory) != nil
        else { return nil }
        return try store.fileSystem.attributes(directory.inode).changed
    }
}
