// Damage that nothing has repaired, by file and offset: its inode is looked up by a walk through
// the names of the cell, as far as `names` goes.

import Base
import Client
import MartletKit
import Wire

/// See the head of this file.
struct DamagedFile {
    /// Names that are looked at.
    private static let names = 1_000_000

    var place: DamagedPlace
    var disk: DiskID
    var server: String
    /// The set that its chunk is in; nil: the map of the cell is older than the chunk.
    var set: SetID?
    /// No member that is up can give the block: reading it is an error.
    var isLost = false
    /// Members that are down, and may have it.
    var absent: [DiskID] = []
    /// Nil: it was not found, or has no name any more.
    var path: String?

    /// The block, whichever server it was found on.
    var text: String {
        let file = path ?? "inode \(place.chunk.inode)"
        return "\(file), \(Limits.block) bytes from \(place.offset)"
    }
    var json: JSON {
        JSON([
            "id": "\(place.chunk.inode)/\(place.offset)",
            "path": path, "offset": place.offset,
            "length": Limits.block, "chunkserver": server,
            "set": set.map { $0.rawValue }, "lost": isLost,
        ])
    }

    /// What servers say is damaged now. What other copies repair is so for a moment only.
    static func all(
        _ picture: CellPicture, _ admin: Admin, withPaths: Bool = true
    ) throws(MartletError) -> [DamagedFile] {
        var found: [DamagedFile] = []
        for server in picture.servers {
            for disk in server.disks {
                for place in disk.scrub.places {
                    let damage = DamagedFile(
                        place: place, disk: disk.disk, server: picture.name(of: server))
                    if let judged = try damage.judged(picture, admin) { found.append(judged) }
                }
            }
        }
        guard withPaths else { return found }
        var wanted = Set(found.map(\.place.chunk.inode))
        var paths: [InodeID: String] = [:]
        var directories: [(InodeID, String)] = [(.root, "/")]
        var count = 0
        while !wanted.isEmpty, count < names, let (next, prefix) = directories.popLast() {
            try admin.request(prefix) { () throws(FileError) in
                do throws(FileError) {
                    try admin.fileSystem.forEachEntry(of: next, admin.cancellation) { entry in
                        count += 1
                        guard let attributes = entry.attributes else { return }
                        let path = prefix + entry.name.name
                        if wanted.remove(attributes.inode) != nil {
                            paths[attributes.inode] = path
                        }
                        if attributes.kind == .directory {
                            directories.append((attributes.inode, path + "/"))
                        }
                    }
                } catch {
                    // It may have been removed meanwhile.
                    if error != .notFound && error != .stale { throw error }
                }
            }
        }
        for index in found.indices { found[index].path = paths[found[index].place.chunk.inode] }
        return found
    }

    /// With its set, and whether another copy has the block; nil: the file is gone, and its
    /// damage goes with it.
    private func judged(
        _ picture: CellPicture, _ admin: Admin
    ) throws(MartletError) -> DamagedFile? {
        let end = (UInt64(place.chunk.index) + 1) * UInt64(Limits.chunk)
        let chunks = try admin.request("health") { () throws(FileError) -> [LayoutChunk]? in
            do throws(FileError) {
                return try admin.fileSystem.places(
                    of: place.chunk.inode, size: end, admin.cancellation)
            } catch {
                if error == .notFound || error == .stale { return nil }
                throw error
            }
        }
        guard let chunk = chunks?.first(where: { $0.chunk == place.chunk }) else { return nil }
        var judged = self
        judged.set = chunk.set
        guard let set = picture.sets.first(where: { $0.id == chunk.set }) else { return judged }
        let members = set.configuration.members
        judged.absent = members.filter { picture.server(of: $0)?.isUp != true }
        judged.isLost = !members.contains { member in
            guard !judged.absent.contains(member) else { return false }
            return picture.mayHave(place, member, of: set)
        }
        return judged
    }
}

extension CellPicture {
    /// Whether a disk that is up may have a block that is damaged elsewhere: it has no damage in
    /// the set, or said where all of its damage is, and that is in other places.
    fileprivate func mayHave(_ place: DamagedPlace, _ disk: DiskID, of set: SetStatus) -> Bool {
        guard set.copies.first(where: { $0.disk == disk })?.hasRot == true else { return true }
        let scrub = server(of: disk)?.disks.first { $0.disk == disk }?.scrub
        guard let scrub, scrub.damaged <= scrub.places.count else { return false }
        return !scrub.places.contains(place)
    }
}
