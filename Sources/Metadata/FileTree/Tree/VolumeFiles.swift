// The inode slots of the regular files with each volume label, as sparse bitmaps (V33).
//
// This index is derived, and a checkpoint omits it. No rule of the state machine reads it.

import Base

struct VolumeFiles: Sendable {
    /// The files among 64 consecutive slots.
    struct Word: Keyed, Sendable {
        /// The first slot, divided by 64.
        let key: Int
        private(set) var bits: UInt64

        fileprivate init(slot: Int) { (key, bits) = (slot / 64, 1 << UInt64(slot % 64)) }
        fileprivate mutating func formUnion(_ other: Word) { bits |= other.bits }
        fileprivate mutating func subtract(_ other: Word) { bits &= ~other.bits }

        /// Removes the lowest slot. The word must not be empty.
        mutating func removeFirst() -> Int {
            defer { bits &= bits - 1 }
            return key * 64 + bits.trailingZeroBitCount
        }
    }

    /// No table and no word is empty. Files outside volumes have no entry.
    private var tables: [VolumeID: OrderedTable<Word>] = [:]

    mutating func insert(_ slot: Int, into volume: VolumeID) {
        guard volume != .none else { return }
        let new = Word(slot: slot)
        let updated: Void? = tables[volume]?.update(new.key) { $0.formUnion(new) }
        if updated == nil { tables[volume, default: OrderedTable()].insert(new) }
    }

    mutating func remove(_ slot: Int, from volume: VolumeID) {
        guard volume != .none else { return }
        let old = Word(slot: slot)
        let left = tables[volume]?.update(old.key) { word -> UInt64 in
            word.subtract(old)
            return word.bits
        }
        assert(left != nil, "every file of a volume is indexed")
        guard left == 0 else { return }
        tables[volume]?.remove(old.key)
        if tables[volume]?.isEmpty == true { tables[volume] = nil }
    }

    /// The next words of these volumes from key `first` on, merged and in ascending order. A page
    /// costs a lookup for each volume, so it spans as many keys as there are volumes.
    func page(of volumes: Set<VolumeID>, from first: Int) -> [Word] {
        let rests = volumes.compactMap { tables[$0]?.elements(from: first) }
        guard let start = rests.compactMap({ rest in rest.first { _ in true }?.key }).min() else {
            return []
        }
        var page = [Word?](repeating: nil, count: volumes.count)
        for rest in rests {
            for var word in rest {
                guard word.key - start < page.count else { break }
                if let other = page[word.key - start] { word.formUnion(other) }
                page[word.key - start] = word
            }
        }
        return page.compactMap { $0 }
    }
}
