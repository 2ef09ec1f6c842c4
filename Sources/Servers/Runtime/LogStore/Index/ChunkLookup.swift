// Maps chunk IDs to the slots of a disk's chunk table, with 9 to 18 bytes for each chunk.
//
// Invariants:
//  1. The lookup is never iterated (T2).
//  2. A change rehashes at most one shard.

package import Base

/// Sharded hash tables with linear probing, each at most 7/8 full. The IDs are stored in the slots.
package struct ChunkLookup: Sendable {
    private struct Shard: Sendable {
        /// The count is a power of two. A cell has 32 bits of the hash above slot + 1; 0 is empty.
        var cells: [UInt64] = []
        var count = 0

        static func cell(_ hash: UInt64, _ slot: Int) -> UInt64 { hash << 32 | UInt64(slot + 1) }
        static func slot(_ cell: UInt64) -> Int { Int(cell & 0xFFFF_FFFF) - 1 }

        /// The first cell to probe for a hash.
        func home(_ hash: UInt64) -> Int { Int(hash & 0xFFFF_FFFF) & (cells.count - 1) }
        func next(_ cell: Int) -> Int { (cell + 1) & (cells.count - 1) }

        func find(_ hash: UInt64, _ isThere: (Int) -> Bool) -> Int? {
            if count == 0 { return nil }
            var place = home(hash)
            while cells[place] != 0 {
                let slot = Self.slot(cells[place])
                if cells[place] >> 32 == hash & 0xFFFF_FFFF, isThere(slot) { return slot }
                place = next(place)
            }
            return nil
        }
        /// Allocates the cells of an empty shard.
        mutating func reserve(_ count: Int) {
            if count == 0 { return }
            var size = 8
            while size / 8 * 7 < count { size *= 2 }
            cells = Array(repeating: 0, count: size)
        }
        /// Adds a cell at a temporary position. `arrange` must follow.
        mutating func gather(_ cell: UInt64) {
            cells[count] = cell
            count += 1
        }
        /// Moves the gathered cells to their positions. Returns false if it finds a duplicate.
        mutating func arrange(_ areSame: (UInt64, UInt64) -> Bool) -> Bool {
            let all = Array(cells[..<count])
            for place in all.indices { cells[place] = 0 }
            for cell in all {
                var place = home(cell >> 32)
                while cells[place] != 0 {
                    if areSame(cells[place], cell) { return false }
                    place = next(place)
                }
                cells[place] = cell
            }
            return true
        }
        mutating func insert(_ hash: UInt64, _ slot: Int) {
            if count >= cells.count / 8 * 7 { grow() }
            count += 1
            put(Self.cell(hash, slot))
        }
        private mutating func put(_ cell: UInt64) {
            var place = home(cell >> 32)
            while cells[place] != 0 { place = next(place) }
            cells[place] = cell
        }
        private mutating func grow() {
            let old = cells
            cells = Array(repeating: 0, count: max(8, old.count * 2))
            for cell in old where cell != 0 { put(cell) }
        }
        mutating func remove(_ hash: UInt64, _ slot: Int) {
            var gap = home(hash)
            let cell = Self.cell(hash, slot)
            while cells[gap] != cell {
                precondition(cells[gap] != 0, "a chunk is removed once")
                gap = next(gap)
            }
            count -= 1
            // Backward-shift deletion: a later cell fills the gap, unless its home follows the gap.
            var place = next(gap)
            while cells[place] != 0 {
                let distance = (place - home(cells[place] >> 32)) & (cells.count - 1)
                if distance >= (place - gap) & (cells.count - 1) {
                    cells[gap] = cells[place]
                    gap = place
                }
                place = next(place)
            }
            cells[gap] = 0
        }
    }
    private static let shardBits = 8
    private var shards = Array(repeating: Shard(), count: 1 << shardBits)

    package init() {}

    /// Builds the lookup from the hash of each slot's chunk, with 0 for a free slot. Returns nil if
    /// `areSame` finds one chunk in two slots.
    package init?(_ hashes: [UInt64], _ areSame: (Int, Int) -> Bool) {
        // Fills one shard at a time, so that the shard stays in the CPU cache.
        var counts = Array(repeating: 0, count: shards.count)
        for hash in hashes where hash != 0 { counts[Self.shard(hash)] += 1 }
        for shard in shards.indices { shards[shard].reserve(counts[shard]) }
        for (slot, hash) in hashes.enumerated() where hash != 0 {
            shards[Self.shard(hash)].gather(Shard.cell(hash, slot))
        }
        for shard in shards.indices {
            let areAll = shards[shard].arrange { left, right in
                left >> 32 == right >> 32 && areSame(Shard.slot(left), Shard.slot(right))
            }
            if !areAll { return nil }
        }
    }

    /// The hash is the same in every process (T1), and is never 0.
    package static func hash(_ chunk: ChunkID) -> UInt64 {
        var mixed = chunk.inode.rawValue &* 0x9E37_79B9_7F4A_7C15
        mixed ^= UInt64(chunk.index) << 32 | UInt64(chunk.version)
        mixed = (mixed ^ mixed >> 30) &* 0xBF58_476D_1CE4_E5B9
        mixed = (mixed ^ mixed >> 27) &* 0x94D0_49BB_1331_11EB
        return max(1, mixed ^ mixed >> 31)
    }
    private static func shard(_ hash: UInt64) -> Int { Int(hash >> (64 - shardBits)) }

    /// Returns the slot of a chunk. `isThere` checks whether a candidate slot has the chunk.
    package func find(_ chunk: ChunkID, _ isThere: (Int) -> Bool) -> Int? {
        let hash = Self.hash(chunk)
        return shards[Self.shard(hash)].find(hash, isThere)
    }
    /// The chunk must be absent.
    package mutating func insert(_ chunk: ChunkID, _ slot: Int) {
        precondition(slot < Int(UInt32.max), "too many chunks")
        let hash = Self.hash(chunk)
        shards[Self.shard(hash)].insert(hash, slot)
    }
    /// The chunk must be present in this slot.
    package mutating func remove(_ chunk: ChunkID, _ slot: Int) {
        let hash = Self.hash(chunk)
        shards[Self.shard(hash)].remove(hash, slot)
    }
}
