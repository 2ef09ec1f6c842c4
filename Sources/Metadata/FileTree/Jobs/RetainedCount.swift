// Counts the length of the chunk versions that snapshots keep and the live files have replaced.
//
// The figures are only displayed. After the first pass over the history, the count therefore
// advances at a low rate, which rises with the number of changes.

import Base

struct RetainedCount: Sendable {
    private static let visitsPerSecond = 1_024
    private static let visitsPerChange = 16

    /// The result of the last complete pass.
    private(set) var bytes: [VolumeID: UInt64] = [:]
    private var partial: [VolumeID: UInt64] = [:]
    /// The next reference of the current pass; nil between passes.
    private var position: FileReference.Key?
    /// The visits that may be made without waiting.
    private var credit = Int.max / 2
    private var nextGrant = Instant.zero
    /// The number of layer changes at the last grant, and at the start of the last pass.
    private var granted = 0
    private var began = -1

    var hasWork: Bool { position != nil && credit > 0 }

    func isGrantDue(changes: Int, now: Instant) -> Bool {
        now >= nextGrant && (position != nil || began != changes)
    }

    mutating func step(_ tree: FileTree, _ budget: inout Int, now: Instant) {
        let changes = tree.layers.changeCount
        if isGrantDue(changes: changes, now: now) {
            credit += Self.visitsPerSecond + (changes - granted) * Self.visitsPerChange
            (granted, nextGrant) = (changes, now + .seconds(1))
            if position == nil {
                began = changes
                position = FileReference.Key(
                    through: BarrierNumber(rawValue: 1), file: InodeID(rawValue: 0), index: 0)
            }
        }
        guard hasWork, let first = position else { return }
        for reference in tree.layers.references.elements(from: first) {
            guard budget > 0, credit > 0 else {
                position = reference.key
                return
            }
            (budget, credit) = (budget - 1, credit - 1)
            count(reference, tree)
        }
        bytes = exchange(&partial, with: [:])
        (position, credit) = (nil, 0)
    }

    /// Snapshots and clones that share a chunk each account for an equal part of it.
    private mutating func count(_ reference: FileReference, _ tree: FileTree) {
        let (file, index) = (reference.key.file, reference.key.index)
        guard let row = tree.history.content(of: file, in: reference.key.through),
            let chunk = tree.layers.frozen[reference.target.chunk]
        else { return }
        var (length, sharers) = (reference.target.length, chunk.references - chunk.children)
        if let live = tree.layers.reference(of: file, index), live.chunk == chunk.key {
            sharers -= 1
            if tree.top(of: file, index) == nil { length -= min(length, live.length) }
        }
        partial[row.volume, default: 0] += UInt64(length / max(1, sharers))
    }
}
