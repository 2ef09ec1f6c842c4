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
    /// No running member has the block, so reading it fails.
    var isLost = false
    /// The members that are down and may have the block.
    var absent: [DiskID] = []
    /// Nil if the file was not found or has been unlinked.
    var path: String?

    /// Identifies the block, regardless of the server that reported it.
    var text: String {
        let file = path ?? "inode \(place.chunk.inode)"
        return "\(file), \(Limits.block) bytes from \(place.offset)"
    }
    var json: JSON {
        JSON([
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
                // `StripeFindings` covers damaged shards.
                for place in disk.scrub.places where !place.chunk.isShard {
                    let damage = DamagedFile(
                        place: place, disk: disk.disk, server: overview.name(of: server))
                    if let located = try damage.located(admin) { found.append(located) }
                }
            }
        }
        let sets = Set(found.compactMap(\.set)).sorted()
        let overview = try overview.loading(.named(sets), from: admin)
        for index in found.indices { found[index].judge(overview) }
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

    /// Determines whether another replica has the block.
    private mutating func judge(_ overview: CellOverview) {
        guard let set = set.flatMap(overview.set) else { return }
        let members = set.configuration.members
        absent = members.filter { overview.server(of: $0)?.isUp != true }
        isLost = !members.contains { !absent.contains($0) && overview.mayHave(place, $0, of: set) }
    }
}

extension CellOverview {
    /// Whether a running disk may have a block that is damaged elsewhere: it has no damage in the
    /// set, or it listed all of its damage and the block is not in the list.
    fileprivate func mayHave(_ place: DamagedPlace, _ disk: DiskID, of set: SetStatus) -> Bool {
        guard set.copies.first(where: { $0.disk == disk })?.hasRot == true else { return true }
        let scrub = server(of: disk)?.disks.first { $0.disk == disk }?.scrub
        guard let scrub, scrub.damaged <= scrub.places.count else { return false }
        return !scrub.places.contains(place)
    }
}
