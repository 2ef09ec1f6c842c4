// Unrepaired damage, by file and offset. Paths are found by a bounded walk of the tree.

import Base
import ClientAdmin
import MartletKit
import Wire

/// One damaged block on one disk.
struct DamagedFile {
    /// The maximum number of directory entries that the search for paths reads.
    private static let names = 1_000_000

    var place: DamagedPlace
    var disk: DiskID
    var server: String
    /// The set of the chunk; nil if the chunk is newer than the overview.
    var set: SetID?
    /// Nil if the file was not found or has been unlinked.
    var path: String?

    func json(_ losses: LostFiles) -> JSON {
        let isLost = losses.files.contains { file in
            file.inode == place.chunk.inode
                && file.spans.contains { $0.kind == .lost && $0.bytes.contains(place.offset) }
        }
        return JSON([
            "id": "\(place.chunk.inode)/\(place.offset)", "path": path, "offset": place.offset,
            "length": Limits.block, "chunkserver": server, "set": set.map { $0.rawValue },
            "lost": isLost,
        ])
    }

    /// The damage that the servers report now. Repairable damage is listed only briefly.
    static func all(
        _ overview: CellOverview, _ admin: Admin, withPaths: Bool = true
    ) throws(MartletError) -> [DamagedFile] {
        var found: [DamagedFile] = []
        for server in overview.servers {
            for disk in server.disks {
                // A shard does not name its file.
                for place in disk.scrub.places where !place.chunk.isShard {
                    let damage = DamagedFile(
                        place: place, disk: disk.disk, server: overview.name(of: server))
                    if let located = try damage.located(admin) { found.append(located) }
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
                    try admin.fileSystem.forEachEntry(
                        of: next, atMost: names - count, admin.cancellation
                    ) { entry in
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
                    // The directory may have been removed in the meantime.
                    if error != .notFound && error != .stale { throw error }
                }
            }
        }
        for index in found.indices { found[index].path = paths[found[index].place.chunk.inode] }
        return found
    }

    /// Adds the set. Returns nil if the file no longer exists.
    private func located(_ admin: Admin) throws(MartletError) -> DamagedFile? {
        let end = (UInt64(place.chunk.index) + 1) * UInt64(Limits.chunk)
        let chunks = try admin.request("health") { () throws(FileError) -> [LayoutChunk]? in
            do throws(FileError) {
                return try admin.fileSystem.admin.places(
                    of: place.chunk.inode, size: end, admin.cancellation)
            } catch {
                if error == .notFound || error == .stale { return nil }
                throw error
            }
        }
        guard let chunk = chunks?.first(where: { $0.chunk == place.chunk }) else { return nil }
        var located = self
        located.set = chunk.set
        return located
    }

}
