// The driver's directories in the cell. They are the controller's only durable state.
//
//   volumes/ID            a volume; an extended attribute records its request
//   volumes/ID/data       what pods mount; it appears last, and marks the volume as complete
//   volumes/ID/incoming   a finished clone that no call has reported yet
//   snapshots/ID          a symbolic link to the volume that has this snapshot
//   deleted/ID[+INODE]    a deleted volume, until it is empty and has no snapshots

import Base
import Client
import MartletAdmin
import MartletKit
import Platform
import VolumeTools
import Wire

/// The directory of a volume, which may be incomplete or deleted.
struct VolumeDirectory {
    static let data = Array("data".utf8)
    static let incoming = Array("incoming".utf8)

    let path: RemotePath
    let inode: InodeID
}

struct VolumeStore {
    struct Folder {
        let path: RemotePath
        let inode: InodeID
    }
    private static let recordName = Array("trusted.martlet.csi".utf8)
    private static let conversionWait = Interval.seconds(20)

    let service: VolumeService
    let volumes: Folder
    let snapshots: Folder
    let deleted: Folder
    var fileSystem: FileSystem { service.fileSystem }

    /// Creates the directories that are missing.
    init(_ service: VolumeService, root: RemotePath) throws {
        var top = try service.resolve(RemotePath(names: [])).inode
        for name in root.names { top = try service.ensureDirectory(name, in: top) }
        func folder(_ text: String) throws -> Folder {
            let name = Array(text.utf8)
            return Folder(
                path: root.appending(name), inode: try service.ensureDirectory(name, in: top))
        }
        self.service = service
        (volumes, snapshots, deleted) = try (
            folder("volumes"), folder("snapshots"), folder("deleted")
        )
    }

    // MARK: Queries

    func directory(_ name: [UInt8], in folder: Folder) throws -> VolumeDirectory? {
        guard let found = try fileSystem.find(name, in: folder.inode), found.kind == .directory
        else { return nil }
        return VolumeDirectory(path: folder.path.appending(name), inode: found.inode)
    }

    /// Reads no attributes, because those of `data` would recall it from the mount that uses it.
    func entries(of directory: InodeID, atMost limit: Int = .max) throws -> [[UInt8]] {
        var (names, cookie) = ([[UInt8]](), UInt64(0))
        while names.count < limit {
            let page = try fileSystem.readDirectory(
                directory, after: cookie, limit: min(limit, Limits.directoryPage),
                withAttributes: false)
            names += page.entries.map(\.name)
            guard !page.atEnd, let last = page.entries.last else { break }
            cookie = last.cookie
        }
        return names
    }

    /// Nil while the directory is not a volume.
    func status(of directory: VolumeDirectory) throws -> VolumeStatus? {
        try service.list(at: directory.inode).volumes.first
    }

    /// Nil if the driver has not created the directory, or was killed just after creating it.
    func record(of directory: VolumeDirectory) throws -> String? {
        do throws(FileError) {
            return try fileSystem.extendedAttribute(directory.inode, Self.recordName).text
        } catch {
            guard error == .noAttribute else { throw error }
            return nil
        }
    }

    func isComplete(_ directory: VolumeDirectory) throws -> Bool {
        try entries(of: directory.inode).contains(VolumeDirectory.data)
    }

    /// Whether the directory has content that the driver has not put there.
    func isForeign(_ directory: VolumeDirectory) throws -> Bool {
        // In this order, because another controller writes the record before any content.
        try !entries(of: directory.inode, atMost: 1).isEmpty && record(of: directory) == nil
    }

    /// A complete volume that is not deleted. Throws NOT_FOUND.
    func volume(_ id: ObjectID) throws -> (directory: VolumeDirectory, status: VolumeStatus) {
        guard let directory = try directory(id.bytes, in: volumes),
            try record(of: directory) != nil, try isComplete(directory),
            let status = try status(of: directory)
        else { throw DriverError(.notFound, "the volume \(id) does not exist") }
        return (directory, status)
    }

    /// Throws NOT_FOUND if the volume has been deleted. A snapshot that was taken before this check
    /// is complete, because a volume is emptied only after its deletion.
    func checkPresence(of directory: VolumeDirectory) throws {
        guard try self.directory(directory.path.name, in: volumes)?.inode == directory.inode else {
            throw DriverError(.notFound, "the volume \(directory.path.name.name) was deleted")
        }
    }

    // MARK: Changes

    /// Creates the directory with its record. For an existing one, this only updates the ctime,
    /// which tells `StraySweep` that the volume is still wanted.
    func register(_ request: VolumeRequest) throws -> VolumeDirectory {
        let directory = VolumeDirectory(
            path: volumes.path.appending(request.id.bytes),
            inode: try service.ensureDirectory(request.id.bytes, in: volumes.inode))
        try fileSystem.setExtendedAttribute(
            directory.inode, Self.recordName, Array(request.record.utf8), flags: [])
        return directory
    }

    /// Makes the directory a volume with these settings.
    func convert(
        _ directory: VolumeDirectory, _ settings: VolumeSettings, _ storage: StorageOptions
    )
        throws
    {
        if try status(of: directory)?.volume.state != .active {
            try finish(VolumeConversion(creating: directory.path, service, as: .process), directory)
        }
        let status = try service.volume(at: directory.path)
        try service.configure(status) { $0 = settings }
        if storage != StorageOptions() { try setStorage(storage, of: status) }
    }

    func setStorage(_ options: StorageOptions, of status: VolumeStatus) throws {
        let (id, outer) = (status.volume.id, status.volume.parent)
        let report = try service.storage(of: [id, outer])
        let old = report[id]?.options ?? StorageOptions()
        guard old != options else { return }
        let goal = Redundancy(stored: try service.status(of: id)?.goal ?? status.goal)
        try report.check(options, replacing: old, in: outer, goal: goal)?
            .check(key: service.fileSystem.ownKey)
        try service.perform(.setStorage(id, options), status.path.name)
    }

    /// Waits for the end of a conversion, or throws ABORTED.
    func finish(_ conversion: VolumeConversion, _ directory: VolumeDirectory) throws {
        let start = BootClock.now()
        while case let progress = try conversion.progress(), !progress.isDone {
            let waited = BootClock.now() - start
            guard waited < Self.conversionWait else {
                throw DriverError(
                    .aborted,
                    "the conversion of \(directory.path.text) is waiting for "
                        + (progress.blocker ?? "the masters"))
            }
            BootClock.sleep(min(waited + .milliseconds(5), .milliseconds(500)))
        }
    }

    /// Renames a finished clone to `data`. Returns false if there is none.
    func adoptClone(in directory: VolumeDirectory) throws -> Bool {
        let (parent, name) = (directory.inode, VolumeDirectory.incoming)
        guard let clone = try fileSystem.find(name, in: parent) else { return false }
        // An immutable directory cannot be renamed.
        try service.clearFlags(of: [clone])
        try fileSystem.rename(parent, name, parent, VolumeDirectory.data, flags: .noReplace)
        return true
    }

    /// Moves a volume to `deleted`, and returns its name there.
    func moveToDeleted(_ directory: VolumeDirectory) throws -> [UInt8] {
        var name = directory.path.name
        // An earlier volume of this name may still be there, for the sake of its snapshots.
        if try fileSystem.find(name, in: deleted.inode) != nil {
            name += "+\(directory.inode.rawValue)".utf8
        }
        try fileSystem.rename(
            volumes.inode, directory.path.name, deleted.inode, name, flags: .noReplace)
        return name
    }
}

extension VolumeService {
    /// The directory of this name, which is created for root if it is missing.
    @discardableResult
    func ensureDirectory(_ name: [UInt8], in parent: InodeID, mode: UInt16 = 0o755)
        throws(MartletError) -> InodeID
    {
        try attempt("the directory \(name.name)") { () throws(FileError) in
            var found = try fileSystem.find(name, in: parent)
            if found == nil {
                do throws(FileError) {
                    found = try fileSystem.makeNode(
                        parent, name, kind: .directory, mode: mode, user: 0, group: 0, device: 0)
                } catch {
                    guard error == .exists else { throw error }
                    found = try fileSystem.find(name, in: parent)
                }
            }
            guard let found, found.kind == .directory else { throw .notDirectory }
            return found.inode
        }
    }
}
