// Random changes in nested volumes. A model of the chunk servers stores four blocks for each chunk,
// and follows the rules of the client and of the layer worker.

import Base
import FileTree
import MasterState
import Testing

struct VolumeModel {
    /// What a path shows. Blocks that are missing read as zeros.
    struct Object: Equatable {
        var slot: UInt64
        var attributes: Attributes
        var extended: [[UInt8]]
        var target: [UInt8]?
        var blocks: [UInt64: Int]
    }
    typealias Image = [String: Object]
    static let block = UInt64(Limits.chunk / 4)

    var random: SeededRandom
    var cell = Cell()
    var tree: FileTree { cell.metadata.tree }
    private(set) var store: [ChunkID: [UInt64: Int]] = [:]
    /// The expected content of every file that has existed.
    private(set) var contents: [InodeID: [UInt64: Int]] = [:]
    private(set) var images: [BarrierNumber: (root: InodeID, image: Image)] = [:]
    private(set) var reached: Set<String> = []
    private var counter = 0

    init(seed: UInt64) {
        random = SeededRandom(seed: seed)
        cell.expect(
            .done, .raise(format: seed % 3 == 0 ? 3 : Release.current.format))
        let top = cell.create("top", .directory)
        for _ in 0..<40 { changeNames() }
        cell.succeeds(.volume(.create(top)))
    }

    // MARK: Reading

    func list(_ directory: InodeID) -> [DirectoryEntry] {
        var entries: [DirectoryEntry] = []
        while let page = try? tree.readDirectory(
            directory, after: entries.last?.cookie ?? 0, limit: 3, withAttributes: true)
        {
            entries += page.entries
            if page.atEnd { break }
        }
        return entries
    }
    func walk(_ directory: InodeID, _ path: String = "") -> [(
        path: String, parent: InodeID, entry: DirectoryEntry
    )] {
        list(directory).flatMap { entry in
            let own = path + "/" + String(decoding: entry.name, as: UTF8.self)
            #expect((try? tree.lookup(directory, entry.name)) == entry.attributes)
            return [(own, directory, entry)]
                + (entry.kind == .directory ? walk(entry.inode, own) : [])
        }
    }

    private func block(_ block: UInt64, in layers: some Sequence<ChunkLayer>) -> Int? {
        for layer in layers where block * Self.block < layer.bounds.length {
            if let value = store[layer.chunk]?[block] { return value }
        }
        return nil
    }
    func read(_ file: Attributes) -> [UInt64: Int] {
        var blocks: [UInt64: Int] = [:]
        for number in 0..<(file.kind == .file ? file.size / Self.block : 0) {
            let chain = try? tree.chain(of: file.inode, index: UInt32(number / 4))
            blocks[number] = block(number % 4, in: chain?.layers ?? [])
        }
        return blocks
    }

    func image(of root: InodeID) -> Image {
        let inodes = [("", root)] + walk(root).map { ($0.path, $0.entry.inode) }
        return Image(
            uniqueKeysWithValues: inodes.compactMap { path, inode in
                guard var attributes = cell.attributes(inode) else { return nil }
                let names = (try? tree.extendedAttributes(inode)) ?? []
                let blocks = read(attributes)
                if !inode.isHistorical { #expect(blocks == contents[inode] ?? [:], "\(path)") }
                (attributes.inode, attributes.accessed, attributes.volume) = (.root, .zero, .none)
                let object = Object(
                    slot: inode.liveSlot, attributes: attributes,
                    extended: names.map { $0 + ((try? tree.extendedAttribute(inode, $0)) ?? []) },
                    target: try? tree.readLink(inode), blocks: blocks)
                return (path, object)
            })
    }

    // MARK: Changing

    private mutating func pick<Item>(_ items: [Item]) -> Item? {
        items.isEmpty ? nil : items[random.below(items.count)]
    }
    private mutating func anyPlace() -> NamePlace {
        let directories = walk(.root).filter { $0.entry.kind == .directory }.map(\.entry.inode)
        return NamePlace(parent: pick(directories) ?? .root, name: [UInt8(97 + random.below(5))])
    }
    private mutating func anyFile() -> Attributes? {
        pick(walk(.root).filter { $0.entry.kind == .file })?.entry.attributes
    }
    private mutating func next() -> Int {
        counter += 1
        return counter
    }

    mutating func step() {
        let isCurrent = cell.metadata.format >= 4
        switch random.below(isCurrent ? 25 : 20) {
        case 23...: share()
        case 20...: publish()
        case 0..<8: changeNames()
        case 8..<13: changeContent()
        case 13..<15: manageSnapshots()
        case 15: manageVolumes()
        case 16: clone()
        case 17: undelete()
        case 18: work()
        default: maintain()
        }
    }

    private mutating func changeNames() {
        let (new, old) = (anyPlace(), pick(walk(.root).filter { $0.path != "/top" }))
        let holders = random.chance(1, of: 6) ? [cell.session] : []
        let kind = [FileKind.file, .file, .directory, .symlink][random.below(4)]
        var change = Change.create(
            Creation(
                parent: new.parent, name: new.name, kind: kind, mode: 0o755,
                target: kind == .symlink ? new.name : [], set: cell.sets[0]))
        if let (_, parent, entry) = old {
            switch random.below(11) {
            case 0: change = .link(entry.inode, parent: new.parent, name: new.name)
            case 1, 2:
                change =
                    entry.kind == .directory
                    ? .removeDirectory(parent: parent, name: entry.name)
                    : .unlink(parent: parent, name: entry.name, holders: holders)
            case 3, 4, 5:
                change = .rename(
                    parent: parent, name: entry.name, newParent: new.parent, newName: new.name,
                    flags: random.chance(1, of: 4) ? .exchange : [], holders: holders)
            case 6:
                change = .setExtendedAttribute(
                    entry.inode, name: new.name, value: Array("\(next())".utf8), flags: [])
            case 7:
                var owners = AttributeChanges()
                (owners.user, owners.group) = (UInt32(next() % 3), UInt32(next() % 4))
                change = .setAttributes(entry.inode, owners)
            default: break
            }
        }
        if cell.change(change) == .failed(.crossDevice) { reached.insert("boundary") }
        if random.chance(1, of: 8) {
            cell.succeeds(.releaseOrphans(cell.metadata.orphans(of: cell.session)))
        }
    }

    private mutating func changeContent() {
        guard let file = anyFile()?.inode else { return }
        let number = UInt64(random.below(10))
        guard random.chance(3, of: 4) else {
            cell.succeeds(.truncate(file, size: number * Self.block))
            contents[file] = contents[file]?.filter { $0.key < number }
            return confirmOrders()
        }
        guard let (top, truncation) = writableChunk(of: file, UInt32(number / 4)) else { return }
        let value = next()
        store[top, default: [:]][number % 4] = value
        contents[file, default: [:]][number] = value
        cell.extend(file, to: (number + 1) * Self.block, truncation: truncation)
    }

    /// Like a client, this goes by the stamp and keeps the layout that it read before.
    private mutating func writableChunk(of file: InodeID, _ index: UInt32) -> (ChunkID, UInt32)? {
        var layout = try? tree.layout(file, first: index, count: 1)
        if layout?.stamp ?? .none < tree.volumes.barrier(of: tree.volume(of: file)) {
            cell.succeeds(.volume(.thaw(file)))
            layout = try? tree.layout(file, first: index, count: 1)
        }
        if layout?.chunks.isEmpty == true { layout = cell.allocate(file, index, [cell.sets[1]]) }
        return layout.flatMap { layout in layout.chunks.first.map { ($0.chunk, layout.truncation) }
        }
    }

    private mutating func manageSnapshots() {
        if images.count > 5 || random.chance(1, of: 4), let id = pick(images.keys.sorted()) {
            images[id] = nil
            #expect(cell.change(.volume(.removeSnapshot(id))) == .done)
        } else if let volume = pick(tree.volumes.all), volume.state == .active {
            let name = "s\(next())"
            #expect(
                cell.change(.volume(.snapshot(volume.id, name: name, .manual, identity: 1)))
                    == .done)
            guard let id = tree.snapshots.all(of: volume.id).last?.id else { return }
            images[id] = (volume.root, image(of: volume.root))
        }
    }

    private mutating func manageVolumes() {
        guard let volume = pick(tree.volumes.all) else { return }
        var settings = volume.settings
        switch random.below(4) {
        case 0: _ = cell.change(.volume(.create(anyPlace().parent)))
        case 1 where volume.id.rawValue > 1:
            if cell.change(.volume(.remove(volume.id))) == .done { reached.insert("removal") }
        default:
            settings.keepDeletedSeconds = random.chance(1, of: 2) ? 0 : nil
            _ = cell.change(.volume(.configure(volume.id, settings)))
        }
    }

    private mutating func clone() {
        guard let id = pick(images.keys.sorted()), let (root, image) = images[id],
            let source = pick(walk(root.inSnapshot(id)).filter { $0.entry.kind == .file })
        else { return }
        let place = anyPlace()
        var item = CloneItem(source.entry.inode, .create, place.parent, name: place.name)
        if random.chance(1, of: 3), let file = anyFile() {
            item = CloneItem(item.source, .copyContent, file.inode)
        }
        guard case .cloned(let inodes) = cell.change(.volume(.clone([item]))) else { return }
        contents[inodes[0]] = image[source.path]?.blocks
        reached.insert("clone")
    }

    /// Appends chunks of a live file, or of one in a snapshot, to another file.
    private mutating func share() {
        let snapshot = random.chance(1, of: 4) ? pick(images.keys.sorted()) : nil
        let top = snapshot.flatMap { images[$0]?.root.inSnapshot($0) } ?? .root
        guard let source = pick(walk(top).filter { $0.entry.kind == .file })?.entry.attributes,
            let target = anyFile()
        else { return }
        let (blocks, first) = (read(source), UInt32(random.below(2)))
        var request = ChunkShare(
            source: source.inode, truncation: 0, target: target.inode, first: first,
            end: UInt64(4 + random.below(9)) * Self.block)
        if case .opened(_, let layout) = cell.change(.volume(.freezeSource(request))) {
            request.truncation = layout.truncation
        }
        guard case .opened(let new, _) = cell.change(.volume(.share(request))) else { return }
        #expect(target.size <= request.start && new.size > request.start && new.size <= request.end)
        for (block, value) in blocks where (request.start..<new.size).contains(block * Self.block) {
            contents[target.inode, default: [:]][block] = value
            reached.insert("share")
        }
    }

    /// Publishes a staged file, or a clone of any file.
    private mutating func publish() {
        guard let (_, parent, entry) = pick(walk(.root).filter { $0.entry.kind == .file }),
            let old = entry.attributes, let layout = try? tree.layout(old.inode, first: 0, count: 0)
        else { return }
        let place = random.chance(1, of: 2) ? anyPlace() : NamePlace(parent: parent, name: [102])
        var new = Publication(
            parent: place.parent, user: 1, group: 1, name: place.name,
            attribute: [UInt8](name: "user.tag"), size: old.size, modified: cell.now,
            freezes: random.chance(3, of: 4))
        var file = old.inode
        if random.chance(1, of: 2) {
            new.staged = NamePlace(parent: parent, name: entry.name)
        } else {
            file = cell.create("", in: place.parent, set: cell.sets[0])
            let source = FileEnd(
                inode: old.inode, end: old.size, truncation: layout.truncation,
                modified: old.modified)
            guard cell.change(.volume(.cloneContent(source, into: file))).isSuccess else { return }
            contents[file] = contents[old.inode]
            if contents[file]?.isEmpty == false { reached.insert("live-clone") }
        }
        if new.size > 0, random.chance(1, of: 3) { new.size -= Self.block }
        let end = FileEnd(inode: file, end: 0, truncation: 0, modified: .zero)
        guard cell.change(.publish(Publishing(new, file: end))).isSuccess else { return }
        contents[file] = contents[file]?.filter { $0.key * Self.block < new.size }
        confirmOrders()
    }

    var deletedFiles: [DeletedFile] {
        var (files, next) = ([DeletedFile](), DeletedKey?.some(.first))
        while let first = next {
            let page = TreeAccess(tree, rules: cell.metadata.rules).entries(
                at: [], from: first)
            (files, next) = (
                files + page.entries.filter { $0.state != .restored }.map(\.file), page.next
            )
        }
        return files
    }
    private mutating func undelete() {
        guard let file = pick(deletedFiles) else { return }
        let place = anyPlace()
        if case .entry = cell.change(
            .volume(.undelete(file.key, parent: place.parent, name: place.name)))
        {
            reached.insert("undelete")
        }
    }

    // MARK: Background work

    private mutating func work() {
        switch pick(JobLeader.allJobs(in: tree)) {
        case .merge(let layers, let next):
            merge(layers, next: next)
            reached.insert("merge")
        case .flatten(let file, let index):
            guard writableChunk(of: file, index) != nil,
                let chain = try? tree.chain(of: file, index: index)
            else { return }
            merge(chain.layers, next: nil)
            reached.insert("flatten")
        case .freeze, .encode, .rebuild: preconditionFailure("the model's volumes have no code")
        case nil: break
        }
    }
    private mutating func merge(_ layers: [ChunkLayer], next: ChunkID?) {
        let target = layers[0]
        for number in 0..<4 as Range<UInt64> where store[target.chunk]?[number] == nil {
            let value = block(number, in: layers.dropFirst())
            store[target.chunk, default: [:]][number] = value
        }
        let bypass = LayerBypass(
            target: target.chunk, skipped: layers.dropFirst().map(\.chunk), next: next,
            number: SetNumber(set: target.set, number: RecordNumber(rawValue: 1)))
        #expect(cell.change(.volume(.bypass(bypass))) == .done)
    }

    mutating func maintain() {
        cell.expect(.done, .maintainVolumes(isShortOfSpace: false))
        for conversion in tree.conversions.awaiting(cell.session) {
            cell.succeeds(.volume(.refreshed(conversion.number)))
        }
        if tree.volumes.conflict != nil { reached.insert("conflict") }
        confirmOrders()
    }

    private mutating func confirmOrders() {
        cell.expect(.done, .begin(round: 1, leader: MasterID(rawValue: 1)))
        cell.expect(.done, .tick)
        let cuts = cell.metadata.pendingCuts(limit: .max) { _ in true }
        for cut in cuts {
            store[cut.chunk] = store[cut.chunk]?.filter { $0.key * Self.block < cut.from }
        }
        let drops = cell.metadata.pendingDrops(limit: .max) { _ in true }
        for chunk in drops.flatMap(\.chunks) { store[chunk] = nil }
        cell.expect(.done, .confirmCuts(cuts))
        cell.expect(.done, .confirmDrops(drops.map(\.order)))
    }

    /// Removes all snapshots, files and deleted files.
    mutating func removeEverything() {
        for id in images.keys.sorted() { cell.succeeds(.volume(.removeSnapshot(id))) }
        images = [:]
        for (_, parent, entry) in walk(.root) where entry.kind != .directory {
            cell.succeeds(.unlink(parent: parent, name: entry.name))
        }
        cell.succeeds(.releaseOrphans(cell.metadata.orphans(of: cell.session)))
        cell.now = cell.now + .seconds(2 * 86_400)
        repeat {
            maintain()
        } while tree.hasSteps || cell.hasExpired()
    }
}
