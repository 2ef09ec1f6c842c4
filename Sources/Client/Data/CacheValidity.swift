// How current the cached attributes, layout and content of one open file are (K2).

import Base
import ClientPure
import Platform

struct CacheValidity {
    /// Blocks in the cache are valid only under this tag.
    private(set) var tag: CacheTag
    /// The attributes and the layout came in different replies, and may not match.
    private(set) var isInconsistent = false
    /// The number of changes by other clients, and when the last one was seen.
    private(set) var changes = 0
    private(set) var changedAt = Instant.zero
    /// The last known change happened no later. A replica must be that current to serve a read.
    private(set) var heardAt = BootClock.now()
    /// A query that was sent at this time confirmed the layout.
    private var provenAt = BootClock.now()
    /// The cached size and content were current at this time.
    private(set) var validatedAt = BootClock.now()
    /// The caches reflect all writes of other clients up to this change time.
    private(set) var validatedChange: Timestamp
    /// When a replica last had no data for a block of an allocated chunk.
    private var missedAt = Instant.zero
    /// The file is known to have no `security.capability` attribute.
    private(set) var lacksCapability = false

    init(_ attributes: Attributes, truncation: UInt32) {
        tag = CacheTag(truncation: truncation, attributes: attributes)
        validatedChange = attributes.changed
    }

    /// Whether the leader has confirmed the layout since the last missing block.
    var isLayoutProven: Bool { missedAt < provenAt }

    /// Records a reply for `count` blocks. A block without data is a hole, or the file was
    /// truncated and its chunk deleted.
    mutating func noteReply(_ pieces: [Piece], of count: Int) {
        let found = pieces.reduce(into: 0 as UInt64) { $0 |= 1 << UInt64($1.extent.block % 64) }
        if found.nonzeroBitCount < count { missedAt = BootClock.now() }
    }

    mutating func noteRemoteChange() {
        changes += 1
        lacksCapability = false
        changedAt = BootClock.now()
        heardAt = changedAt
    }
    mutating func noteChain() { heardAt = BootClock.now() }
    /// The changes since `time` were this client's own.
    mutating func disregardChanges(since time: Instant) { changedAt = time }
    mutating func noteLayout(isConsistent: Bool) { isInconsistent = !isConsistent }
    mutating func noteCapability(isAbsent: Bool) { lacksCapability = isAbsent }

    /// Invalidates all cached blocks.
    mutating func retag(_ attributes: Attributes, truncation: UInt32) {
        tag = CacheTag(truncation: truncation, attributes: attributes)
        validatedChange = attributes.changed
    }
    mutating func confirm(change: Timestamp) { validatedChange = max(validatedChange, change) }
    /// The leader has answered a revalidation that was sent at `asked`.
    mutating func confirm(asked: Instant) {
        provenAt = max(provenAt, asked)
        validatedAt = max(validatedAt, asked)
    }
    /// A delegation shows that the caches are current.
    mutating func renew(at now: Instant) { validatedAt = now }
    /// Makes the next call revalidate the file.
    mutating func expire() { validatedAt = .zero }
}
