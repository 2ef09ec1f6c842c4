// A pass over chains that may need work although they have not changed (V29).
//
// The tree may change between two steps. A sweep finds every chain that exists throughout, because
// it follows keys that never change. `LayerChanges` records the other chains.

import Base

struct LayerSweep: Sendable {
    private enum Position: Sendable {
        case frozen(ChunkID)
        case references(InodeID, index: UInt32)
        case slots(Int)
        case end
    }
    /// A volume of up to this many inodes is listed in one step, so no rename can hide a file.
    private static let listedInodes: UInt64 = 1_024
    /// Skipping this many inodes of other volumes counts as one visit.
    private static let slotsPerVisit = 64

    /// The volumes, including nested ones, of which the sweep visits every file.
    var volumes: Set<VolumeID>
    private var position: Position
    /// The files to visit before `position` advances, and the next chunk index of the last one.
    private var files: [InodeID] = []
    private var index: UInt32 = 0

    /// Scans the inode table for the files of `volumes`. `allLayers` adds every layer of the cell.
    init(scanning volumes: Set<VolumeID>, allLayers: Bool) {
        let first = ChunkID(inode: InodeID(rawValue: 0), index: 0, version: 0)
        self.volumes = volumes
        position = allLayers ? .frozen(first) : .slots(1)
    }

    /// Finds the files of a volume through its directories. Returns nil if the volume is too large,
    /// or if they do not lead to all of its inodes.
    init?(listing id: VolumeID, _ tree: FileTree, _ budget: inout Int) {
        (volumes, position) = ([id], .end)
        budget -= 1
        let count = tree.volumes.used(in: id).files
        guard count > 0 else { return }
        guard count <= Self.listedInodes, let volume = tree.volumes[id], volume.state == .active,
            let root = tree.inodes.find(volume.root)
        else { return nil }
        var (pending, seen, names) = ([root], Set([root]), 0)
        while let directory = pending.popLast() {
            for entry in tree.directory(directory).entries.elements(from: 0) {
                (budget, names) = (budget - 1, names + 1)
                guard names <= 2 * Self.listedInodes else { return nil }
                let slot = tree.known(entry)
                guard seen.insert(slot).inserted else { continue }
                if tree.inodes[slot].kind == .directory { pending.append(slot) }
                if tree.inodes[slot].kind == .file { files.append(entry.inode) }
            }
        }
        guard seen.count == count else { return nil }
    }

    var isFinished: Bool { if case .end = position { files.isEmpty } else { false } }
    var isScanning: Bool { if case .slots = position { true } else { false } }

    /// Makes one visit, and returns the chain that it finds, if any.
    mutating func next(_ tree: FileTree) -> ChainHead? {
        if let file = files.last { return nextChunk(of: file, tree) }
        switch position {
        case .frozen(let key):
            var chunks = tree.layers.frozen.elements(from: key)
            let found = chunks.next()
            position =
                chunks.next().map { .frozen($0.key) } ?? .references(InodeID(rawValue: 0), index: 0)
            if let found, found.parent != nil { return .frozen(found.key) }
        case .references(let file, let index):
            var references = tree.layers.references.elements(
                from: FileReference.Key(through: FileReference.live, file: file, index: index))
            if let key = references.next()?.key, key.through == FileReference.live {
                position = .references(key.file, index: key.index + 1)
                return .live(key.file, key.index)
            }
            position = .slots(1)
        case .slots(let first): scan(from: first, tree)
        case .end: break
        }
        return nil
    }

    private mutating func scan(from first: Int, _ tree: FileTree) {
        guard !volumes.isEmpty, first <= tree.inodes.lastSlot else {
            position = .end
            return
        }
        var (slot, left) = (first, Self.slotsPerVisit)
        var last = (volume: VolumeID.none, isCovered: false)
        while slot <= tree.inodes.lastSlot, left > 0 {
            defer { (slot, left) = (slot + 1, left - 1) }
            guard tree.inodes[slot].kind == .file else { continue }
            let volume = tree.inodes[slot].volume
            if volume != last.volume {
                last = (volume, tree.volumes.isWithin(volumes, volume))
                left -= Self.slotsPerVisit / 8
            }
            guard last.isCovered else { continue }
            left -= Self.slotsPerVisit / 8
            let file = tree.inodes.id(slot)
            if tree.predatesGoal(slot) || tree.layers.isLayered(file) { files.append(file) }
        }
        position = .slots(slot)
    }

    private mutating func nextChunk(of file: InodeID, _ tree: FileTree) -> ChainHead? {
        let current = index
        var places = tree.chunks.places.elements(
            from: ChunkPlace.Key(inode: file, index: index + 1))
        let own = places.next().flatMap { $0.key.inode == file ? $0.key.index : nil }
        let layered = tree.layers.references(of: file, from: index + 1).first { _ in true }
        index = min(own ?? .max, layered?.key.index ?? .max)
        if index == .max {
            files.removeLast()
            index = 0
        }
        return .live(file, current)
    }
}

extension VolumeTable {
    /// Whether a volume is one of `outer`, or nested in one.
    func isWithin(_ outer: Set<VolumeID>, _ volume: VolumeID) -> Bool {
        !outer.isEmpty && chain(volume).contains { outer.contains($0.key) }
    }
}
