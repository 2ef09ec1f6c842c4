// Decides whether a volume accepts a stream (V13). Nothing here changes the volume.

import Base
import Client
import MartletKit
import Wire

struct StreamAdmission {
    /// The volume's copy of the snapshot that the stream is based on.
    let base: VolumeSnapshot?
    /// The volume gives up another state for the stream, which a new snapshot must keep.
    let needsSafety: Bool

    /// `isContinued`: the staged data belongs to this stream, which was admitted before.
    init(
        _ header: StreamHeader, to mirror: Mirror, isForced: Bool, isContinued: Bool,
        _ service: VolumeService
    ) throws {
        let (state, volume) = (mirror.state, mirror.volume.volume)
        try Self.checkNames(header, mirror, service)
        let base = mirror.snapshots.first { $0.identity == header.base }
        let last = mirror.base.map { "; it last received '\($0.name)', so send --from \($0.name)" }
        if header.base != 0, base == nil {
            throw refuse("the volume lacks the snapshot that the stream is based on" + (last ?? ""))
        }
        guard header.start <= (isContinued ? state.position : .start) else {
            throw refuse(
                "the stream omits data that the volume lacks, or has from another sender; send it "
                    + (isContinued ? "with --resume \(state.position.token)" : "without --resume"))
        }
        let isRollback: Bool
        if let base {
            isRollback = volume.mirror == nil || state.base != base.id
            guard isForced || isContinued || !isRollback else {
                throw refuse(
                    "the stream is based on '\(base.name)', and the volume "
                        + (last.map { "is in a later state\($0)" } ?? "may have changed since")
                        + ". With --force it returns to '\(base.name)' first, and a snapshot keeps "
                        + "its present state")
            }
        } else {
            let page = try service.fileSystem.readDirectory(
                volume.root, after: 0, limit: 2, withAttributes: false)
            isRollback =
                page.entries.contains { $0.name != StreamCatalog.stagingName }
                && (state.base != .none || state.incoming == 0)
            guard isForced && volume.mirror != nil || isContinued || !isRollback else {
                throw refuse(
                    "a full stream needs an empty volume, or a mirror and --force" + (last ?? ""))
            }
        }
        self.base = base
        needsSafety = isRollback && (state.incoming != header.identity || mirror.base == nil)
        let count = mirror.snapshots.count { $0.name != Mirror.stagedSnapshot }
        guard count + (needsSafety ? 2 : 1) <= Limits.snapshots else {
            throw refuse("\(Refusal(.tooManySnapshots, 0))")
        }
    }

    /// Checks the names of the snapshots and of the staging directory, and the other volumes.
    private static func checkNames(
        _ header: StreamHeader, _ mirror: Mirror, _ service: VolumeService
    )
        throws
    {
        let (volume, listing) = (mirror.volume.volume, try service.list())
        if let same = mirror.snapshots.first(where: { $0.identity == header.identity }) {
            throw refuse("the volume already has this snapshot, named '\(same.name)'")
        }
        if mirror.snapshots.contains(where: { $0.name == header.name }) {
            throw refuse(
                "the volume has another snapshot named '\(header.name)'; remove it first, or send "
                    + "a snapshot with a new name")
        }
        if mirror.state.incoming == 0,
            try mirror.staged != nil
                || service.fileSystem.find(StreamCatalog.stagingName, in: volume.root) != nil
        {
            throw refuse(
                "the volume has a file or a snapshot with the reserved name "
                    + "\(Mirror.stagedSnapshot); remove it first")
        }
        if let nested = listing.volumes.first(where: { $0.volume.parent == volume.id }) {
            throw refuse(
                "a volume with nested volumes cannot receive; it has \(nested.path.name). "
                    + "Make that an ordinary directory (martlet volume remove), or use a new volume"
            )
        }
        for enclosing in Dictionary(listing).chain(volume.parent) { try enclosing.checkWritable() }
    }
}

private func refuse(_ reason: String) -> MartletError { MartletError(.refusedAsUnsafe, reason) }

extension TreeDifference {
    /// Finds the stream's objects below a live or historical root, and checks that its old names
    /// are there. No symbolic link is followed.
    static func matching(
        _ catalog: StreamCatalog, below root: InodeID, _ fileSystem: FileSystem,
        _ progress: ToolProgress
    ) throws -> TreeDifference {
        progress.begin("locating objects")
        var known = [catalog.header.root: try fileSystem.attributes(root)]
        var taken: Set = [root]
        func mismatch(_ place: NamePlace) -> StreamError {
            .invalid("the name '\(place.name.name)' does not match the volume")
        }
        func find(_ places: [NamePlace]) throws -> [Attributes?] {
            let work = try places.map { place in
                guard let parent = known[place.parent], parent.kind == .directory else {
                    throw mismatch(place)
                }
                return NamePlace(parent: parent.inode, name: place.name)
            }
            return try concurrently(work) { place in
                try progress.check()
                progress.add(objects: 1)
                return try fileSystem.find(place.name, in: place.parent)
            }
        }
        for level in catalog.locations.ordered.grouped(by: \.value.depth) {
            for ((id, location), found) in zip(level, try find(level.map(\.value.place))) {
                guard let found, taken.insert(found.inode).inserted,
                    catalog.images[id].map({ $0.attributes.kind == found.kind }) ?? true
                else { throw mismatch(location.place) }
                known[id] = found
            }
        }
        let unchecked = catalog.names.filter { name in
            catalog.header.base != 0 && catalog.isOld(name.place.parent)
                && name.old.flatMap { catalog.locations[$0]?.place } != name.place
        }
        for (name, found) in zip(unchecked, try find(unchecked.map(\.place)))
        where found?.inode != name.old.flatMap({ known[$0]?.inode }) {
            throw mismatch(name.place)
        }
        var difference = TreeDifference(root: catalog.header.root, names: catalog.names)
        for id in catalog.names.flatMap({ [$0.place.parent, $0.old] })
            + catalog.images.keys.map({ $0 })
        {
            guard let id else { continue }
            difference.entries[id] = TreeDifference.Entry(
                old: known[id], new: catalog.images[id],
                hasNewContent: catalog.rewritten.contains(id))
        }
        return difference
    }

    /// The usage of the new state, given that of the old one.
    func usage(after old: VolumeUsage) -> VolumeUsage {
        let detached = Set(names.compactMap(\.old))
        var (added, removed) = (VolumeUsage.zero, VolumeUsage.zero)
        for (id, entry) in entries where entry.new != nil || detached.contains(id) {
            added = added + (entry.new?.attributes.usage ?? .zero)
            removed = removed + (entry.old?.usage ?? .zero)
        }
        return old - removed + added
    }
}
