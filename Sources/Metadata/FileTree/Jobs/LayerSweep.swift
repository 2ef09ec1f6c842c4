// A pass over chains that may need work although they have not changed (V29, V33).
//
// The tree may change between two steps. A sweep finds every chain that exists throughout, because
// it follows keys that never change. `LayerChanges` records the other chains.

import Base

struct LayerSweep: Sendable {
    private enum Position: Sendable {
        case frozen(ChunkID)
        case references(InodeID, index: UInt32)
        /// A key of `VolumeFiles`.
        case words(Int)
        case end
    }
    /// Skipping this many files that cannot need work counts as one visit.
    private static let filesPerVisit = 8

    /// The volumes, including nested ones, of which the sweep visits every file.
    let volumes: Set<VolumeID>
    /// Limits the sweep to the cold files with at least this stamp, and omits nested volumes.
    let firstStamp: BarrierNumber?
    private var position: Position
    /// The slots to examine before `position` advances, in descending order.
    private var words: [VolumeFiles.Word] = []
    /// The file that is being visited, and its next chunk index.
    private var file: InodeID?
    private var index: UInt32 = 0

    /// `allLayers` adds every layer of the cell.
    init(of volumes: Set<VolumeID>, allLayers: Bool, coldFrom stamp: BarrierNumber? = nil) {
        let first = ChunkID(inode: InodeID(rawValue: 0), index: 0, version: 0)
        (self.volumes, firstStamp) = (volumes, stamp)
        position = allLayers ? .frozen(first) : .words(0)
    }

    var isFinished: Bool { if case .end = position { true } else { false } }

    /// Makes one visit, and returns the chain that it finds, if any. Subtracts any further lookups
    /// from `budget`.
    mutating func next(_ tree: FileTree, _ budget: inout Int) -> ChainHead? {
        if file == nil { file = nextFile(tree) }
        if let file { return nextChunk(of: file, tree) }
        guard words.isEmpty else { return nil }
        switch position {
        case .frozen(let key):
            var chunks = tree.layers.frozen.elements(from: key)
            let found = chunks.next()
            position =
                chunks.next().map { .frozen($0.key) } ?? .references(InodeID(rawValue: 0), index: 0)
            if let found, found.parent != nil || tree.hasCodes { return .frozen(found.key) }
        case .references(let file, let index):
            var references = tree.layers.references.elements(
                from: FileReference.Key(through: FileReference.live, file: file, index: index))
            if let key = references.next()?.key, key.through == FileReference.live {
                position = .references(key.file, index: key.index + 1)
                return .live(key.file, key.index)
            }
            position = .words(0)
        case .words(let first):
            // Nested volumes share one cursor, because a conversion moves files between them.
            let covered =
                firstStamp == nil ? Set(volumes.flatMap(tree.volumes.covered(by:))) : volumes
            budget -= covered.count
            words = tree.volumeFiles.page(of: covered, from: first).reversed()
            position = words.first.map { .words($0.key + 1) } ?? .end
        case .end: break
        }
        return nil
    }

    private mutating func nextFile(_ tree: FileTree) -> InodeID? {
        for _ in 0..<Self.filesPerVisit {
            guard var word = words.popLast() else { break }
            let slot = word.removeFirst()
            if word.bits != 0 { words.append(word) }
            guard tree.inodes[slot].kind == .file else { continue }
            let file = tree.inodes.id(slot)
            if tree.isCold(slot), tree.history[slot].content >= firstStamp ?? .none { return file }
            guard firstStamp == nil else { continue }
            if tree.predatesGoal(slot) || tree.layers.isLayered(file) { return file }
        }
        return nil
    }

    private mutating func nextChunk(of file: InodeID, _ tree: FileTree) -> ChainHead? {
        let current = index
        var places = tree.chunks.places.elements(
            from: ChunkPlace.Key(inode: file, index: index + 1))
        let own = places.next().flatMap { $0.key.inode == file ? $0.key.index : nil }
        let layered = tree.layers.references(of: file, from: index + 1).first { _ in true }
        index = min(own ?? .max, layered?.key.index ?? .max)
        if index == .max { (self.file, index) = (nil, 0) }
        return .live(file, current)
    }
}

extension VolumeTable {
    /// Whether a volume is one of `outer`, or nested in one.
    func isWithin(_ outer: Set<VolumeID>, _ volume: VolumeID) -> Bool {
        !outer.isEmpty && chain(volume).contains { outer.contains($0.key) }
    }
}
