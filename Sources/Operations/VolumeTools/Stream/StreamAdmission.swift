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
        let base = mirror.snapshots.last { $0.identity == header.base }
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
        let base = mirror.snapshots.last { $0.identity == header.base }
        for nested in listing.volumes where nested.volume.parent == volume.id {
            try nested.checkWritable()
            guard try !isPresent(nested, in: base, service) else { continue }
            throw refuse(
                "the nested volume \(nested.path.name) is in no common snapshot. Make it an "
                    + "ordinary directory (martlet volume remove), or use a new volume")
        }
        for enclosing in Dictionary(listing).chain(volume.parent) { try enclosing.checkWritable() }
    }

    private static func isPresent(
        _ volume: VolumeStatus, in snapshot: VolumeSnapshot?, _ service: VolumeService
    )
        throws -> Bool
    {
        guard let snapshot,
            case .images(let found) = try service.ask(
                .images(snapshot.id, [volume.volume.root]), volume.path.name)
        else { return false }
        return found.contains { $0 != nil }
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
        let space = catalog.names.space
        let (known, taken) = (SpillTable<Attributes>(space), SpillTable<Bool>(space))
        try known.set(catalog.header.root, try fileSystem.attributes(root))
        try taken.set(root, true)
        func mismatch(_ place: NamePlace) -> StreamError {
            .invalid("the name '\(place.name.name)' does not match the volume")
        }
        func find(_ places: [NamePlace]) throws -> [Attributes?] {
            let work = try places.map { place in
                guard let parent = try known[place.parent], parent.kind == .directory else {
                    throw mismatch(place)
                }
                return NamePlace(parent: parent.inode, name: place.name)
            }
            try progress.check()
            defer { progress.add(objects: work.count) }
            return try fileSystem.find(work)
        }
        let levels = SpillList<AtDepth<InodeValue<NamePlace>>>(space)
        try catalog.locations.scan { row in
            let location = row.value
            try levels.append(AtDepth(location.depth, InodeValue(row.id, location.value)))
        }
        try levels.scanLevels { (level: [InodeValue<NamePlace>]) in
            for (location, found) in zip(level, try find(level.map { $0.value })) {
                guard let found, try taken.insert(found.inode, true),
                    try catalog.images[location.id]?.kind ?? found.kind == found.kind
                else { throw mismatch(location.value) }
                try known.set(location.id, found)
            }
        }
        let difference = TreeDifference(root: catalog.header.root, names: catalog.names)
        try catalog.images.scan { row in
            var entry = row.value
            entry.old = try known[row.id]
            try difference.entries.set(row.id, entry)
        }
        // A full stream has no old names, and an image of every directory.
        guard catalog.header.base != 0 else { return difference }
        try catalog.names.scanBatches { names in
            let unchecked = try names.filter { name in
                let located = try name.old.flatMap { try catalog.locations[$0]?.value }
                return try located != name.place && catalog.isOld(name.place.parent)
            }
            for (name, found) in zip(unchecked, try find(unchecked.map(\.place))) {
                let expected = try name.old.flatMap { try known[$0]?.inode }
                guard found?.inode == expected else { throw mismatch(name.place) }
            }
            for id in names.map(\.place.parent) + names.compactMap(\.old)
            where try !difference.entries.contains(id) {
                try difference.entries.set(id, Entry(old: try known[id]))
            }
        }
        return difference
    }

    /// The usage of the new state, given that of the old one.
    func usage(after old: VolumeUsage) throws -> VolumeUsage {
        let detached = try places(of: \.old)
        var (added, removed) = (VolumeUsage.zero, VolumeUsage.zero)
        try entries.scan { row in
            guard try row.value.new != nil || detached.contains(row.id) else { return }
            added = added + (row.value.new?.attributes.usage ?? .zero)
            removed = removed + (row.value.old?.usage ?? .zero)
        }
        return old - removed + added
    }
}
