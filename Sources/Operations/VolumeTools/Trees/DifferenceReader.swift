// Computes the difference between two snapshots of a volume. The number of requests is proportional
// to the number of changed objects. The order of the result does not depend on the memory budget.

import Base
import Client
import ClientSessions
import Wire

struct DifferenceReader: Sendable {
    private static let batch = 4 * VolumeQuery.page
    /// The directories whose first pages are read together.
    private static let width = 128

    let service: VolumeService
    let root: InodeID
    let pair: SnapshotPair
    let progress: ToolProgress

    private var fileSystem: FileSystem { service.fileSystem }

    /// The result also has entries for the inodes of `extra`, even if they are unchanged.
    func difference(including extra: [InodeID] = []) throws -> TreeDifference {
        progress.begin("comparing")
        let result = TreeDifference(root: root, names: SpillList(service.spill))
        // The value tells whether the masters have reported the inode as changed.
        let seen = try changedInodes()
        for inode in [root] + extra { try seen.insert(inode, false) }
        let waiting = SpillList<InodeID>(service.spill)
        try seen.scan { try waiting.append($0.id) }
        while waiting.count > 0 {
            try progress.check()
            let inodes = try waiting.takeLast(Self.batch)
            let directories = try compare(inodes, into: result) { try seen[$0] == true }
            try scanChangedNames(of: directories) { name in
                try result.names.append(name)
                for case let inode? in [name.old, name.new] where try seen.insert(inode, false) {
                    try waiting.append(inode)
                }
            }
            progress.add(objects: inodes.count)
        }
        return result
    }

    /// Adds the entries of the inodes. Returns the directories whose names may differ.
    private func compare(
        _ inodes: [InodeID], into result: TreeDifference, isChanged: (InodeID) throws -> Bool
    ) throws -> [InodeID] {
        let (nextOld, nextNew) = (images(inodes, in: pair.old), images(inodes, in: pair.new))
        var (directories, files) = ([InodeID](), [InodeID]())
        for inode in inodes {
            let (old, new) = (try nextOld(), try nextNew())
            guard old != nil || new != nil else { continue }
            var entry = TreeDifference.Entry(
                old: old?.attributes, new: new,
                hasNewExtendedAttributes: Set(old?.extended ?? []) != Set(new?.extended ?? []))
            let isInBoth = old != nil && new != nil
            if entry.kind == .directory, try !isInBoth || isChanged(inode) {
                directories.append(inode)
            } else if entry.kind == .file, isInBoth, try isChanged(inode) {
                entry.hasNewContent = old?.attributes.size != new?.attributes.size
                if !entry.hasNewContent { files.append(inode) }
            }
            try result.entries.set(inode, entry)
        }
        let chunks = try changedChunks(of: files.map { ($0, false) })
        for (file, changed) in zip(files, chunks) where !changed.isEmpty {
            guard var entry = try result.entries[file] else { continue }
            entry.hasNewContent = true
            try result.entries.set(file, entry)
        }
        return directories
    }

    private func changedInodes() throws -> SpillTable<Bool> {
        let all = SpillTable<Bool>(service.spill)
        guard pair.old != nil, pair.old != pair.new else { return all }
        var cursor: HistoryCursor?
        repeat {
            try progress.check()
            guard
                case .inodes(let page, let next) = try fileSystem.ask(
                    .changedInodes(pair, from: cursor))
            else { throw FileError.io }
            for inode in page { try all.set(inode, true) }
            cursor = next
        } while cursor != nil
        return all
    }

    /// Passes the names in the order of the directories.
    private func scanChangedNames(of directories: [InodeID], _ body: (NameChange) throws -> Void)
        throws
    {
        for batch in directories.batches(of: Self.width) {
            try progress.check()
            let firsts = try service.ask(
                batch.map { Query.volume(.changedNames(pair, $0, after: 0)) })
            for (directory, var reply) in zip(batch, firsts) {
                while true {
                    guard case .names(let page, let next) = reply else { throw FileError.io }
                    for name in page { try body(name) }
                    guard let next else { break }
                    try progress.check()
                    reply = try fileSystem.ask(.changedNames(pair, directory, after: next))
                }
            }
        }
    }

    /// For each file, the indexes of the chunks whose content may differ; all if it `isNew`.
    func changedChunks(of files: [(inode: InodeID, isNew: Bool)]) throws -> [[UInt32]] {
        func query(_ file: (inode: InodeID, isNew: Bool), from first: UInt32) -> VolumeQuery {
            .changedChunks(
                file.isNew ? SnapshotPair(old: nil, new: pair.new) : pair, file.inode, from: first)
        }
        let firsts = try service.ask(files.map { Query.volume(query($0, from: 0)) })
        return try zip(files, firsts).map { file, first -> [UInt32] in
            var (all, reply) = ([UInt32](), first)
            while true {
                guard case .chunks(let page, let next) = reply else { throw FileError.io }
                all += page
                guard let next else { return all }
                reply = try fileSystem.ask(query(file, from: next))
            }
        }
    }

    /// A function that returns the image of each inode in turn, and holds one reply at a time. An
    /// object without a name is not part of a snapshot's tree, and has none.
    private func images(_ inodes: [InodeID], in snapshot: BarrierNumber?)
        -> () throws -> InodeImage?
    {
        guard let snapshot else { return { nil } }
        var (rest, fetched) = (inodes[...], ArraySlice<InodeImage?>())
        return {
            if fetched.isEmpty {
                let wanted = Array(rest.prefix(VolumeQuery.page))
                guard case .images(let page) = try fileSystem.ask(.images(snapshot, wanted)),
                    (1...wanted.count).contains(page.count)
                else { throw FileError.io }
                fetched = page[...]
            }
            let inode = rest.removeFirst()
            var image = fetched.removeFirst()
            image?.attributes.inode = inode
            return image?.attributes.links == 0 ? nil : image
        }
    }

    /// One name in a snapshot for each of the inodes and for the directories above them, up to the
    /// volume's root. `known` has names that need no request.
    func ancestry(
        of inodes: SpillTable<Bool>, in snapshot: BarrierNumber, known: SpillTable<NamePlace>
    ) throws -> Ancestry {
        let search = NameSearch(below: root, page: VolumeQuery.page, progress) { wanted in
            guard case .places(let page) = try fileSystem.ask(.places(snapshot, wanted)),
                page.count == wanted.count, !page.contains(nil)
            else { throw FileError.io }
            return page.compactMap { $0 }
        } list: { directory, body in
            try list([directory], in: snapshot, body)
        }
        return Ancestry(try search.places(of: inodes, known: known))
    }

    /// The objects of the newer snapshot at these paths below the root, as far as they exist.
    func inodes(at paths: [[[UInt8]]]) throws -> [InodeID] {
        var (found, open) = (Set<InodeID>(), paths.map { (inode: root, rest: $0[...]) })
        while !open.isEmpty {
            found.formUnion(open.filter(\.rest.isEmpty).map(\.inode))
            var wanted: [NamePlace: [ArraySlice<[UInt8]>]] = [:]
            for (parent, rest) in open {
                guard let name = rest.first else { continue }
                wanted[NamePlace(parent: parent, name: name), default: []].append(rest.dropFirst())
            }
            open = []
            try list(Set(wanted.keys.map(\.parent)).sorted(), in: pair.new) { inode, place in
                open += wanted[place, default: []].map { (inode, $0) }
            }
        }
        return found.sorted()
    }

    private func list(
        _ directories: [InodeID], in snapshot: BarrierNumber,
        _ body: (InodeID, NamePlace) throws -> Void
    ) throws {
        let whole = DifferenceReader(
            service: service, root: root, pair: SnapshotPair(old: nil, new: snapshot),
            progress: progress)
        try whole.scanChangedNames(of: directories) { name in
            if let inode = name.new { try body(inode, name.place) }
        }
    }

    /// Passes all names that the files have in the newer snapshot. It lists each directory with
    /// such a name once.
    func scanNames(of files: SpillTable<Bool>, _ body: (InodeID, NamePlace) throws -> Void) throws {
        let directories = SpillTable<Bool>(service.spill)
        try files.scanBatches { rows in
            for batch in rows.map(\.id).batches(of: VolumeQuery.page) {
                for directory in try parents(of: batch) { try directories.insert(directory, true) }
            }
        }
        try directories.scanBatches { rows in
            try list(rows.map(\.id), in: pair.new) { inode, place in
                if try files.contains(inode) { try body(inode, place) }
            }
        }
    }

    private func parents(of files: [InodeID]) throws -> [InodeID] {
        var all: [InodeID] = []
        while true {
            let query = VolumeQuery.parents(
                pair.new, files, after: all.last ?? InodeID(rawValue: 0))
            guard case .inodes(let page, _) = try fileSystem.ask(query) else { throw FileError.io }
            all += page
            if page.count < VolumeQuery.page { return all }
        }
    }
}
