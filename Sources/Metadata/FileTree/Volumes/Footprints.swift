// The *footprint* of a volume: the replica sets that have writable chunks of its files (V23).
// Nested volumes have their own footprints. The files outside volumes count as volume `.none`.
//
// This index is derived, and a checkpoint omits it. No rule of the state machine reads it.

package import Base

package struct Footprints: Sendable {
    private struct Entry: Keyed, Sendable {
        struct Key: Comparable, Sendable {
            var volume: UInt32
            var set: UInt64
            static func < (left: Key, right: Key) -> Bool {
                left.volume != right.volume ? left.volume < right.volume : left.set < right.set
            }
        }
        var set: UInt64
        var volume: UInt32
        var chunks: UInt32
        var key: Key { Key(volume: volume, set: set) }
    }
    /// Files have changed their volume, by a conversion or an undeletion.
    package struct Move: Sendable {
        package let from: VolumeID
        package let to: VolumeID
        package let time: Timestamp
    }
    /// After this time, no server accepts a permit, even if the server's clock lags.
    package static let memory = Limits.permitTime * 2

    private var entries = OrderedTable<Entry>()
    /// The last move between each pair of volumes, oldest first. It is kept for at least `memory`.
    package private(set) var moves: [Move] = []

    /// The sets of a footprint from `first` on, in ascending order.
    package func sets(of volume: VolumeID, from first: SetID = .none) -> some Sequence<SetID> {
        entries.elements(from: Entry.Key(volume: volume.rawValue, set: first.rawValue))
            .lazy.prefix { $0.volume == volume.rawValue }.map { SetID(rawValue: $0.set) }
    }

    mutating func add(_ set: SetID, to volume: VolumeID) {
        let first = Entry(set: set.rawValue, volume: volume.rawValue, chunks: 1)
        if entries.update(first.key, { $0.chunks += 1 }) == nil { entries.insert(first) }
    }

    mutating func remove(_ set: SetID, from volume: VolumeID) {
        let key = Entry.Key(volume: volume.rawValue, set: set.rawValue)
        let left = entries.update(key) { entry -> UInt32 in
            entry.chunks -= 1
            return entry.chunks
        }
        assert(left != nil, "every writable chunk is counted")
        if left == 0 { entries.remove(key) }
    }

    fileprivate mutating func record(_ move: Move) {
        if let last = moves.last, (last.from, last.to, last.time) == (move.from, move.to, move.time)
        {
            return
        }
        moves.removeAll {
            ($0.from, $0.to) == (move.from, move.to) || $0.time + Self.memory < move.time
        }
        moves.append(move)
    }
}

extension FileTree {
    /// Changes the volume of an inode, and moves its writable chunks to that volume's footprint.
    mutating func setVolume(_ slot: Int, to volume: VolumeID) {
        let old = inodes[slot]
        self[slot].volume = volume
        guard old.kind == .file, old.volume != volume, !inodes.isPartial else { return }
        for place in chunks.layout(of: inodes.id(slot), old, first: 0, count: .max).chunks {
            chunks.footprints.remove(place.set, from: old.volume)
            chunks.footprints.add(place.set, to: volume)
        }
        chunks.indexCuts(of: inodes.id(slot), old, under: volume)
        layers.moveStripes(of: inodes.id(slot), to: volume)
        noteWarm(slot)
        let time = calendar.logTime(of: context.time)
        chunks.footprints.record(Footprints.Move(from: old.volume, to: volume, time: time))
    }

    /// Builds the footprints and the index of truncations after a checkpoint was read.
    mutating func countFootprints() {
        var footprints = Footprints()
        for slot in 1...inodes.lastSlot {
            if let set = inodes[slot].firstSet { footprints.add(set, to: inodes[slot].volume) }
        }
        for place in chunks.places { footprints.add(place.set, to: volume(of: place.key.inode)) }
        chunks.footprints = footprints
        for file in chunks.cuts {
            guard let slot = inodes.find(file.inode) else { continue }
            chunks.indexCuts(of: file.inode, inodes[slot], under: inodes[slot].volume)
        }
    }
}
