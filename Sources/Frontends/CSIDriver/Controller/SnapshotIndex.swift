// Finds snapshots by their ID alone, as CSI requires.
//
// A snapshot has the name of its ID in its volume. The link `snapshots/ID` is created before it and
// removed after it, so every snapshot has a link. A link without a snapshot means nothing.

package import Base
import Client
import MartletKit
import VolumeTools
import Wire

package struct SnapshotInfo: Hashable, Sendable {
    package let id: ObjectID
    package let volume: ObjectID
    /// The smallest size of a volume that can hold its content.
    package let bytes: UInt64
    package let time: Timestamp
}

/// It remembers the volumes that it has read, so it serves only one call.
struct SnapshotIndex {
    struct Entry {
        let info: SnapshotInfo
        let barrier: BarrierNumber
        let directory: VolumeDirectory
        /// The path of the content that pods saw.
        let data: RemotePath
    }
    private static let linkPrefix = Array("../volumes/".utf8)

    private let store: VolumeStore
    private var known: [InodeID: [ObjectID: Entry]] = [:]
    private var fileSystem: FileSystem { store.fileSystem }

    init(_ store: VolumeStore) { self.store = store }

    var ids: [ObjectID] {
        get throws { try store.entries(of: store.snapshots.inode).compactMap(ObjectID.init) }
    }

    /// The volume that the link names.
    func volume(of id: ObjectID) throws -> ObjectID? {
        guard let link = try fileSystem.find(id.bytes, in: store.snapshots.inode),
            link.kind == .symlink
        else { return nil }
        do throws(FileError) {
            return ObjectID(entry: try fileSystem.readLink(link.inode).lastPart)
        } catch {
            guard error == .stale else { throw error }
            return nil
        }
    }

    mutating func find(_ id: ObjectID) throws -> Entry? {
        guard let volume = try volume(of: id) else { return nil }
        // A concurrent deletion moves the volume in the direction of this search.
        for folder in [store.volumes, store.deleted] {
            if let entry = try snapshots(of: volume, named: volume.bytes, in: folder)[id] {
                return entry
            }
        }
        let prefix = volume.bytes + "+".utf8
        for name in try store.entries(of: store.deleted.inode) where name.starts(with: prefix) {
            if let entry = try snapshots(of: volume, named: name, in: store.deleted)[id] {
                return entry
            }
        }
        return nil
    }

    private mutating func snapshots(
        of volume: ObjectID, named name: [UInt8], in folder: VolumeStore.Folder
    ) throws -> [ObjectID: Entry] {
        guard let directory = try store.directory(name, in: folder) else { return [:] }
        if let entries = known[directory.inode] { return entries }
        var entries: [ObjectID: Entry] = [:]
        if let status = try store.status(of: directory), status.snapshots > 0 {
            let list = directory.path.appending(status.snapshotDirectory)
            for snapshot in try store.service.snapshots(of: status) {
                guard let id = ObjectID(entry: Array(snapshot.name.utf8)) else { continue }
                entries[id] = Entry(
                    info: SnapshotInfo(id, of: volume, snapshot), barrier: snapshot.id,
                    directory: directory,
                    data: list.appending(id.bytes).appending(VolumeDirectory.data))
            }
        }
        known[directory.inode] = entries
        return entries
    }

    /// Links an ID that has no snapshot to a volume.
    func link(_ id: ObjectID, to volume: ObjectID) throws {
        if try self.volume(of: id) == volume { return }
        try unlink(id)
        _ = try fileSystem.makeSymlink(
            store.snapshots.inode, id.bytes, target: Self.linkPrefix + volume.bytes, user: 0,
            group: 0)
    }

    func unlink(_ id: ObjectID) throws {
        do throws(FileError) {
            try fileSystem.unlink(store.snapshots.inode, id.bytes)
        } catch {
            guard error == .notFound else { throw error }
        }
    }
}

extension SnapshotInfo {
    init(_ id: ObjectID, of volume: ObjectID, _ snapshot: VolumeSnapshot) {
        self.init(id: id, volume: volume, bytes: snapshot.usage.bytes, time: snapshot.taken)
    }
}
