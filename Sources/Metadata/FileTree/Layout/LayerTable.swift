// Frozen chunks, and the references to them from live files, content rows and higher layers.
//
// Invariants:
//  1. A frozen chunk's count is the number of references to it. The last one releases the chunk.
//  2. A live file's writable chunk, if it has one at an index, lies on its reference at that index.
//  3. A partial tree has only a placeholder for each file with layers, and no frozen chunks.
//  4. Every change that can give a chain a job is recorded in `changes` (V29).

import Base

/// The first `length` bytes of a frozen chunk, including those that it inherits.
struct LayerReference: Equatable, Coded {
    var chunk: ChunkID
    var length: UInt32

    init(chunk: ChunkID, length: UInt32) { (self.chunk, self.length) = (chunk, length) }
    func encode(into writer: inout ByteWriter) { writer.put(chunk, length) }
    init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(chunk: reader.get(), length: reader.get())
    }
}

struct FrozenChunk: Keyed, Coded {
    var key: ChunkID
    /// The replica set, or the group of a stripe.
    var set: SetID
    /// The chunk's own encoding omits `stripe` and `stamp`, which log format 5 added.
    var stripe = StripeID.none
    /// The truncation number and the visible length when the chunk was frozen.
    var truncation: UInt32
    var length: UInt32
    var parent: LayerReference?
    /// The chunk has content: it is an overlay, or part of a file without holes.
    var isWritten: Bool
    /// All references, and those from frozen chunks. A checkpoint omits these and the referrers.
    private(set) var references: UInt32 = 0
    private(set) var children: UInt32 = 0
    /// The references from other files than the chunk's own.
    private(set) var cloneReferences: UInt32 = 0
    /// The stamp of its file when the chunk was frozen in a cell with codes, until it is encoded.
    var stamp = BarrierNumber.none
    /// The XOR of all referrers, which identifies the last one. All have the chunk's own index.
    private var referrerVersions: UInt32 = 0
    private var referrerInodes: UInt64 = 0

    var stripeKey: StripeEntry.Key? {
        stripe == .none ? nil : StripeEntry.Key(group: set, stripe: stripe)
    }

    /// The chain that has the only reference. A content row counts as its file.
    var soleReferrer: ChainHead? {
        guard references == 1 else { return nil }
        let file = InodeID(rawValue: referrerInodes)
        return children == 0
            ? .live(file, key.index)
            : .frozen(ChunkID(inode: file, index: key.index, version: referrerVersions))
    }
    fileprivate mutating func count(_ referrer: ChainHead, _ apply: (UInt32, UInt32) -> UInt32) {
        references = apply(references, 1)
        if referrer.file != key.inode { cloneReferences = apply(cloneReferences, 1) }
        switch referrer {
        case .live(let file, _): referrerInodes ^= file.rawValue
        case .frozen(let child):
            children = apply(children, 1)
            referrerInodes ^= child.inode.rawValue
            referrerVersions ^= child.version
        }
    }

    init(_ place: LayoutChunk, truncation: UInt32, length: UInt32, isWritten: Bool) {
        (key, set) = (place.chunk, place.set)
        (self.truncation, self.length, self.isWritten) = (truncation, length, isWritten)
    }
    func encode(into writer: inout ByteWriter) {
        writer.put(key, set, truncation, length, isWritten, parent)
    }
    init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            LayoutChunk(chunk: reader.get(), set: reader.get()), truncation: reader.get(),
            length: reader.get(), isWritten: reader.get())
        parent = try reader.get()
    }
}

/// The reference of a live file, or of one of its content rows, at a chunk index.
struct FileReference: Keyed, Coded {
    /// As `through`: the live file.
    static let live = BarrierNumber.none

    struct Key: Comparable, Sendable {
        var through: BarrierNumber
        var file: InodeID
        var index: UInt32
        static func < (left: Key, right: Key) -> Bool {
            if left.through != right.through { return left.through < right.through }
            return left.file != right.file ? left.file < right.file : left.index < right.index
        }
    }
    var key: Key
    var target: LayerReference
    fileprivate var head: ChainHead { .live(key.file, key.index) }

    init(_ file: InodeID, _ index: UInt32, through: BarrierNumber = live, to target: LayerReference)
    {
        key = Key(through: through, file: file, index: index)
        self.target = target
    }
    func encode(into writer: inout ByteWriter) {
        writer.put(key.file, key.index, key.through, target)
    }
    init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(reader.get(), reader.get(), through: reader.get(), to: reader.get())
    }
}

/// An entry of the index from frozen chunks to the chains of their clones.
private struct CloneLink: Keyed, Sendable {
    struct Key: Comparable, Sendable {
        let chunk: ChunkID
        let referrer: ChainHead

        static func < (left: Key, right: Key) -> Bool {
            (left.chunk, left.referrer) < (right.chunk, right.referrer)
        }
    }

    let key: Key
    /// A file and its content rows count as the same chain.
    let count: UInt32
}

package struct LayerTable: Sendable {
    private var clones = OrderedTable<CloneLink>()
    private(set) var frozen = OrderedTable<FrozenChunk>()
    private(set) var references = OrderedTable<FileReference>()
    private(set) var changes = LayerChanges()
    @Indirect var stripes = StripeTable()

    package var changeCount: Int { changes.count }
    package var frozenCount: Int { frozen.count }

    // MARK: Queries

    func references(
        of file: InodeID, through: BarrierNumber = FileReference.live, from index: UInt32 = 0
    ) -> some Sequence<FileReference> {
        references.elements(from: FileReference.Key(through: through, file: file, index: index))
            .lazy.prefix { $0.key.file == file && $0.key.through == through }
    }
    func reference(of file: InodeID, _ index: UInt32, through: BarrierNumber = FileReference.live)
        -> LayerReference?
    {
        references[FileReference.Key(through: through, file: file, index: index)]?.target
    }
    /// One of the chains of other files that refer to a chunk.
    func firstClone(of chunk: ChunkID) -> ChainHead? {
        let first = CloneLink.Key(chunk: chunk, referrer: .live(InodeID(rawValue: 0), 0))
        var links = clones.elements(from: first)
        return links.next().flatMap { $0.key.chunk == chunk ? $0.key.referrer : nil }
    }

    func isLayered(_ file: InodeID) -> Bool {
        !references.isEmpty && references(of: file).contains { _ in true }
    }

    /// The layers from a reference down, each with the length that is visible through it.
    func chain(from first: LayerReference?) -> some Sequence<(chunk: FrozenChunk, length: UInt32)> {
        // The count bounds the walk even if a damaged checkpoint contained a cycle.
        sequence(state: (frozen, first)) { state -> (chunk: FrozenChunk, length: UInt32)? in
            guard let link = state.1, let chunk = state.0[link.chunk] else { return nil }
            state.1 = chunk.parent
            state.1?.length = min(link.length, chunk.parent?.length ?? 0)
            return (chunk, link.length)
        }.prefix(frozen.count)
    }

    // MARK: Changes

    private mutating func note(_ head: ChainHead) { changes.append(.chain(head)) }
    /// Records that a file has a new volume or is visible again.
    mutating func noteChains(of file: InodeID) {
        for reference in references(of: file) { note(reference.head) }
    }
    mutating func noteTop(of file: InodeID, _ index: UInt32) {
        if !frozen.isEmpty, reference(of: file, index) != nil { note(.live(file, index)) }
    }
    mutating func noteGoal(of volume: VolumeID, _ barrier: BarrierNumber) {
        changes.append(.goal(volume, barrier))
    }

    mutating func noteCold(in volume: VolumeID, from stamp: BarrierNumber) {
        changes.append(.cold(volume, from: stamp))
    }

    /// Adds a reference where there is none. Returns false if the chunk is not frozen.
    @discardableResult mutating func add(_ reference: FileReference) -> Bool {
        guard !references.contains(reference.key),
            retain(reference.target.chunk, by: reference.head)
        else {
            return false
        }
        references.insert(reference)
        note(reference.head)
        return true
    }
    private mutating func retain(_ chunk: ChunkID, by referrer: ChainHead) -> Bool {
        count(chunk, referrer, +) != nil
    }

    /// Returns the changed chunk, or nil if it is not frozen.
    @discardableResult private mutating func count(
        _ id: ChunkID, _ referrer: ChainHead, _ apply: (UInt32, UInt32) -> UInt32
    ) -> FrozenChunk? {
        let changed = frozen.update(id) { chunk in
            chunk.count(referrer, apply)
            return chunk
        }
        guard changed != nil, referrer.file != id.inode else { return changed }
        let key = CloneLink.Key(chunk: id, referrer: referrer)
        let count = apply(clones.remove(key)?.count ?? 0, 1)
        if count > 0 { clones.insert(CloneLink(key: key, count: count)) }
        return changed
    }

    private mutating func release(
        _ first: ChunkID, by referrer: ChainHead, _ chunks: inout ChunkMap
    ) {
        var (next, referrer) = (ChunkID?.some(first), referrer)
        note(referrer)
        while let id = next {
            guard let chunk = count(id, referrer, -) else { return }
            guard chunk.references == 0 else {
                // The chunk may now be merged, or another volume decides its code.
                let hasLeftFile =
                    referrer.file == id.inode && chunk.references == chunk.cloneReferences
                if chunk.references == 1 || hasLeftFile { note(.frozen(id)) }
                return
            }
            frozen.remove(id)
            if stripes.settings != nil {
                stripes.cancelEncoding(of: id, &chunks)
                note(.frozen(id))
            }
            releaseCopy(of: chunk, &chunks)
            (next, referrer) = (chunk.parent?.chunk, .frozen(id))
        }
    }

    /// Queues the replicas or the shards of a chunk for deletion.
    mutating func releaseCopy(of chunk: FrozenChunk, _ chunks: inout ChunkMap) {
        if let key = chunk.stripeKey { return stripes.release(key, &chunks) }
        chunks.release(LayoutChunk(chunk: chunk.key, set: chunk.set))
    }

    mutating func place(_ id: ChunkID, as stripe: StripeID, in group: SetID) {
        frozen.update(id) { ($0.set, $0.stripe, $0.stamp) = (group, stripe, .none) }
        note(.frozen(id))
    }

    /// Reports the stripes of a file's own layers under another volume.
    mutating func moveStripes(of file: InodeID, to volume: VolumeID) {
        guard stripes.count > 0 else { return }
        for chunk in frozen.elements(from: ChunkID(inode: file, index: 0, version: 0)) {
            guard chunk.key.inode == file else { break }
            guard var entry = chunk.stripeKey.flatMap({ stripes.remove($0) }) else { continue }
            entry.volume = volume
            stripes.add(entry)
        }
    }

    /// Turns a file's writable chunk into its topmost frozen layer.
    mutating func freeze(_ chunk: FrozenChunk) {
        var chunk = chunk
        let (file, index) = (chunk.key.inode, chunk.key.index)
        chunk.parent = reference(of: file, index)
        chunk.count(.live(file, index), +)
        if let parent = chunk.parent {
            chunk.isWritten = true
            count(parent.chunk, .live(file, index), -)
            count(parent.chunk, .frozen(chunk.key), +)
        }
        if chunk.parent != nil || stripes.settings != nil { note(.frozen(chunk.key)) }
        frozen.insert(chunk)
        references.insert(
            FileReference(file, index, to: LayerReference(chunk: chunk.key, length: chunk.length)))
        note(.live(file, index))
    }

    /// Shortens or removes the references of a file or a row, so that nothing shows from `size` on.
    mutating func truncate(
        _ file: InodeID, through: BarrierNumber = FileReference.live, to size: UInt64,
        _ chunks: inout ChunkMap
    ) {
        guard !references.isEmpty else { return }
        let first = UInt32(size / UInt64(Limits.chunk))
        for reference in Array(references(of: file, through: through, from: first)) {
            let length = min(reference.target.length, chunkLength(reference.key.index, size: size))
            if length > 0 {
                references.update(reference.key) { $0.target.length = length }
                if length < reference.target.length { note(reference.head) }
            } else {
                references.remove(reference.key)
                release(reference.target.chunk, by: reference.head, &chunks)
            }
        }
    }

    /// Applies the compare-and-set (V6). `isLive`: the target is a file's writable chunk.
    mutating func apply(_ bypass: LayerBypass, isLive: Bool, _ chunks: inout ChunkMap) -> Bool {
        let (file, index) = (bypass.target.inode, bypass.target.index)
        let head = isLive ? ChainHead.live(file, index) : .frozen(bypass.target)
        let link = isLive ? reference(of: file, index) : frozen[bypass.target]?.parent
        let below = Array(chain(from: link).prefix(bypass.skipped.count + 1))
        guard let link,
            below.map({ $0.chunk.key }) == bypass.skipped + (bypass.next.map { [$0] } ?? [])
        else { return false }
        // The worker may have read or filled the deleted replicas of a layer that is now a stripe
        // (E12).
        if !isLive, let target = frozen[bypass.target], target.stripe != .none,
            target.set != bypass.number.set
        {
            return false
        }
        // A worker skips nothing to learn whether the target still exists.
        guard !bypass.skipped.isEmpty else { return true }
        guard StripeID.sum(below.prefix(bypass.skipped.count).map(\.chunk.stripe)) == bypass.stripe
        else { return false }
        // An encoding that has begun would lack the copied blocks (E20).
        stripes.cancelEncoding(of: bypass.target, &chunks)
        let next = bypass.next.map { LayerReference(chunk: $0, length: below.last?.length ?? 0) }
        if let next { _ = retain(next.chunk, by: head) }
        if !isLive {
            frozen.update(bypass.target) { $0.parent = next }
        } else if let next {
            references.insert(FileReference(file, index, to: next))
        } else {
            references.remove(
                FileReference.Key(through: FileReference.live, file: file, index: index))
        }
        release(link.chunk, by: head, &chunks)
        return true
    }

    /// Records in a partial tree whether a file has layers.
    mutating func setLayered(_ file: InodeID, _ isLayered: Bool) {
        guard isLayered != self.isLayered(file) else { return }
        let none = LayerReference(chunk: ChunkID(inode: file, index: 0, version: 0), length: 1)
        let placeholder = FileReference(file, 0, to: none)
        if isLayered { references.insert(placeholder) } else { references.remove(placeholder.key) }
    }

    // MARK: Checkpoints and restores

    mutating func restore(_ chunk: FrozenChunk) -> Bool { frozen.append(chunk) }
    mutating func restore(_ stamp: BarrierNumber, of id: ChunkID) -> Bool {
        frozen.update(id) { $0.stamp = stamp } != nil
    }
    mutating func restore(_ entry: StripeEntry) -> Bool {
        guard let chunk = frozen[entry.layer], chunk.stripe == .none,
            chunk.set == entry.key.group, stripes[chunk.set] != nil, entry.key.stripe != .none,
            !stripes.entries.contains(entry.key), entry.length == chunk.length
        else { return false }
        frozen.update(entry.layer) { $0.stripe = entry.key.stripe }
        stripes.add(entry)
        return true
    }
    /// Counts the references between frozen chunks. Returns false if a count is wrong.
    mutating func finishRestore() -> Bool {
        let links = frozen.compactMap { child in child.parent.map { (child.key, $0.chunk) } }
        for (child, parent) in links where !retain(parent, by: .frozen(child)) {
            return false
        }
        return frozen.allSatisfy { $0.references > 0 } && stripes.isConsistent
    }
    /// Returns false if a number would overflow.
    mutating func raiseTruncations(by count: UInt32) -> Bool {
        for chunk in frozen {
            guard chunk.truncation <= .max - count else { return false }
            frozen.update(chunk.key) { $0.truncation += count }
        }
        return true
    }
}

extension InodeRecord {
    /// A file without a birth time predates the flag.
    var mayHaveHoles: Bool { flags.contains(.sparse) || born == .zero }

    /// One of the file's writable chunks, as it would be frozen now.
    func freezing(_ place: LayoutChunk) -> FrozenChunk {
        FrozenChunk(
            place, truncation: truncation, length: chunkLength(place.chunk.index, size: size),
            isWritten: !mayHaveHoles)
    }
}

/// The number of bytes that a file of this size has in a chunk.
func chunkLength(_ index: UInt32, size: UInt64) -> UInt32 {
    let start = UInt64(index) * UInt64(Limits.chunk)
    return UInt32(min(size - min(size, start), UInt64(Limits.chunk)))
}
