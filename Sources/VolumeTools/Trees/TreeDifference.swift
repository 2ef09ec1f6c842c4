// The difference between two states of a volume, and how it is computed from two snapshots.
//
// Objects are identified by their live inode numbers in the cell that took the snapshots. The
// number of requests and the memory are proportional to the number of changed objects.

import Base
import Client
import Wire

struct TreeDifference: Sendable {
    /// One object in both states; nil where it does not exist.
    struct Entry: Sendable {
        /// Its `inode` is the number of the live inode in this cell.
        var old: Attributes?
        var new: InodeImage?
        /// It is a file in both states, and its content may differ.
        var hasNewContent = false
        var hasNewExtendedAttributes = false

        var kind: FileKind? { old?.kind ?? new?.attributes.kind }
    }

    let root: InodeID
    /// The root, the changed objects, and every object that `names` mentions.
    var entries: [InodeID: Entry] = [:]
    var names: [NameChange] = []

    /// Leaves a directory alone that only the old state has. Its subdirectories must be empty.
    mutating func spare(_ directory: InodeID) {
        func isSpared(_ name: NameChange) -> Bool {
            name.old == directory || name.place.parent == directory
        }
        for id in names.filter(isSpared).compactMap(\.old) { entries[id] = nil }
        names.removeAll(where: isSpared)
    }

    /// The difference that removes everything which this one adds to an empty volume.
    var emptying: TreeDifference {
        var result = TreeDifference(root: root)
        result.names = names.map { NameChange($0.place, old: $0.new, new: nil) }
        result.entries = entries.mapValues { Entry(old: $0.new?.attributes, new: nil) }
        result.entries[root]?.new = entries[root]?.new
        return result
    }
}

/// Reads two snapshots of a volume.
struct DifferenceReader: Sendable {
    private static let batch = 4 * VolumeQuery.page

    let fileSystem: FileSystem
    let root: InodeID
    let pair: SnapshotPair
    let progress: ToolProgress

    func difference() throws -> TreeDifference {
        progress.begin("comparing")
        var result = TreeDifference(root: root)
        let changed = try changedInodes()
        var seen = changed.union([root])
        var waiting = seen.sorted()
        while !waiting.isEmpty {
            try progress.check()
            let inodes = Array(waiting.suffix(Self.batch))
            waiting.removeLast(inodes.count)
            let olds = try pair.old.map { try images(inodes, in: $0) } ?? inodes.map { _ in nil }
            var unsure: [InodeID] = []
            for (inode, (old, new)) in zip(inodes, zip(olds, try images(inodes, in: pair.new))) {
                guard old != nil || new != nil else { continue }
                let entry = TreeDifference.Entry(
                    old: old?.attributes, new: new,
                    hasNewExtendedAttributes: Set(old?.extended ?? []) != Set(new?.extended ?? []))
                result.entries[inode] = entry
                let isInBoth = old != nil && new != nil
                if entry.kind == .directory && !isInBoth || isInBoth && changed.contains(inode) {
                    unsure.append(inode)
                }
            }
            let directories = unsure.filter { result.entries[$0]?.kind == .directory }
            for name in try concurrently(directories, changedNames).joined() {
                result.names.append(name)
                for case let inode? in [name.old, name.new] where seen.insert(inode).inserted {
                    waiting.append(inode)
                }
            }
            let files = unsure.compactMap { inode in
                result.entries[inode].flatMap { $0.kind == .file ? (inode, $0) : nil }
            }
            let differs = try concurrently(files) { inode, entry in
                try entry.old?.size != entry.new?.attributes.size || !changedChunks(inode).isEmpty
            }
            for (file, differs) in zip(files, differs) {
                result.entries[file.0]?.hasNewContent = differs
            }
            progress.add(objects: inodes.count)
        }
        return result
    }

    private func changedInodes() throws -> Set<InodeID> {
        guard pair.old != nil, pair.old != pair.new else { return [] }
        var all = Set<InodeID>()
        var cursor: HistoryCursor?
        repeat {
            try progress.check()
            guard
                case .inodes(let page, let next) = try fileSystem.ask(
                    .changedInodes(pair, from: cursor))
            else { throw FileError.io }
            all.formUnion(page)
            cursor = next
        } while cursor != nil
        return all
    }

    @Sendable private func changedNames(_ directory: InodeID) throws -> [NameChange] {
        var all: [NameChange] = []
        var cursor: UInt64? = 0
        while let last = cursor {
            try progress.check()
            guard
                case .names(let page, let next) = try fileSystem.ask(
                    .changedNames(pair, directory, after: last))
            else { throw FileError.io }
            all += page
            cursor = next
        }
        return all
    }

    /// The indexes of the chunks whose content may differ; all chunks of a file that `isNew`.
    func changedChunks(_ file: InodeID, isNew: Bool = false) throws -> [UInt32] {
        let pair = isNew ? SnapshotPair(old: nil, new: pair.new) : pair
        var all: [UInt32] = []
        var cursor: UInt32? = 0
        while let first = cursor {
            guard
                case .chunks(let page, let next) = try fileSystem.ask(
                    .changedChunks(pair, file, from: first))
            else { throw FileError.io }
            all += page
            cursor = next
        }
        return all
    }

    /// An object without a name is not part of a snapshot's tree.
    private func images(_ inodes: [InodeID], in snapshot: BarrierNumber) throws -> [InodeImage?] {
        var all: [InodeImage?] = []
        while all.count < inodes.count {
            let wanted = Array(inodes[all.count...].prefix(VolumeQuery.page))
            guard case .images(let page) = try fileSystem.ask(.images(snapshot, wanted)),
                (1...wanted.count).contains(page.count)
            else { throw FileError.io }
            for (inode, var image) in zip(wanted, page) {
                image?.attributes.inode = inode
                all.append(image?.attributes.links == 0 ? nil : image)
            }
        }
        return all
    }

    /// One name in a snapshot for each of the inodes and for the directories above them, up to the
    /// volume's root. `known` has names that need no request.
    func places(
        of inodes: some Sequence<InodeID>, in snapshot: BarrierNumber,
        known: [InodeID: NamePlace]
    ) throws -> [InodeID: NamePlace] {
        var found: [InodeID: NamePlace] = [:]
        var level = Set(inodes)
        while true {
            try progress.check()
            let open = level.filter { $0 != root && found[$0] == nil }
            if open.isEmpty { return found }
            for inode in open { found[inode] = known[inode] }
            var rest = open.filter { found[$0] == nil }.sorted()[...]
            while !rest.isEmpty {
                let wanted = Array(rest.prefix(VolumeQuery.page))
                guard case .places(let page) = try fileSystem.ask(.places(snapshot, wanted)),
                    (1...wanted.count).contains(page.count), !page.contains(nil)
                else { throw FileError.io }
                for (inode, place) in zip(wanted, page) { found[inode] = place }
                rest = rest.dropFirst(page.count)
            }
            level = Set(open.compactMap { found[$0]?.parent })
        }
    }
}

extension [NameChange] {
    /// One of the names that each object has on one side.
    func places(of side: (NameChange) -> InodeID?) -> [InodeID: NamePlace] {
        Dictionary(compactMap { name in side(name).map { ($0, name.place) } }) { first, _ in first }
    }
}

extension [InodeID: NamePlace] {
    /// The names from the topmost known directory down to a place. There must be no cycle.
    func way(to place: NamePlace) -> [[UInt8]] {
        sequence(first: place) { self[$0.parent] }.map(\.name).reversed()
    }
}
