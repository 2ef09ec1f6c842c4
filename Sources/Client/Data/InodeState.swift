// How what is known of an open file follows the masters' answers, and what becomes of it when
// somebody else changed the file or its session ended.

import Base
import Caching
import Platform
import Wire

/// What a chunk request says of its file.
struct ChunkContextParts {
    let truncation: UInt32
    let cuts: [Cut]
    let heardAt: Instant
}

/// The state of an `OpenInode`, guarded by its lock.
struct InodeState {
    /// So long after somebody else changed the file, own changes may hide another one of his.
    private static let sharing = Interval.seconds(10)

    /// The session of the file's opens and writes. When it ends, the file resumes in a new one.
    private(set) var session: ClientSession
    private(set) var attributes: Attributes
    private(set) var map: FileMap
    /// This client removed the file's last name, so its content is not needed after the last close.
    private(set) var isRemoved = false
    // Each part changes only through its own methods.
    var buffer = WriteBuffer()
    var writes = WriteState()
    var reads = ReadState()
    var handles = HandleCounts()
    var validity: CacheValidity
    var pages: PageCacheState

    init(
        _ attributes: Attributes, _ layout: Layout, _ session: ClientSession,
        _ invalidations: InvalidationQueue
    ) {
        self.session = session
        self.attributes = attributes
        // The replies to create and open contain the first chunk.
        map = FileMap(layout, first: 0, count: 1)
        validity = CacheValidity(attributes, truncation: layout.truncation)
        pages = PageCacheState(of: attributes.inode, invalidations)
    }

    /// Whether the file has buffered writes or can get some.
    var isWritable: Bool { handles.writers > 0 || !buffer.isClean }
    /// The size with what was written here.
    var size: UInt64 { max(attributes.size, buffer.end ?? 0) }
    /// Whether the masters' size covers everything that is acknowledged.
    var isSizeKnown: Bool {
        let settlement = buffer.settlement(of: attributes.size)
        return !buffer.isStranded && settlement.map { $0.end <= attributes.size } ?? true
    }

    /// The attributes with what was written here.
    var shown: Attributes {
        var shown = attributes
        shown.size = size
        if writes.isSparse { shown.flags.insert(.sparse) }
        if let modified = buffer.modified {
            shown.modified =
                attributes.modified == writes.replacedTime
                ? modified : max(shown.modified, modified)
            shown.changed = max(shown.changed, modified)
        }
        return shown
    }

    /// The time of a write that begins now. Times never go back, but a write replaces one that
    /// somebody set into the future.
    mutating func date(_ now: Timestamp) -> Timestamp {
        let last = shown.modified
        if last - now > .seconds(1) {
            writes.noteReplaced(attributes.modified)
            return now
        }
        return max(now, last + Interval(nanoseconds: 1))
    }

    func context(of block: FileBlock) -> ChunkContextParts {
        ChunkContextParts(
            truncation: map.truncation, cuts: map.cuts(of: block.chunk), heardAt: validity.heardAt)
    }

    /// The number of chunks to allocate, starting at `chunk`.
    mutating func allocation(at chunk: UInt32) -> UInt32 { map.allocation(at: chunk) }
    mutating func markRemoved() { isRemoved = true }

    /// Takes an answer of the masters that has attributes alone. `end`: to a change made here,
    /// after which the file is at least so long.
    mutating func adopt(_ new: Attributes, own end: UInt64? = nil) {
        guard new.changed >= attributes.changed else { return }
        let isSame = isContent(of: new) && new.changed == attributes.changed
        let isOwn =
            end.map { new.size == max(attributes.size, $0) }
            ?? writes.explains(new, after: attributes.size)
        let isShared = validity.changes > 0 && BootClock.now() - validity.changedAt < Self.sharing
        attributes = new
        if isSame { return }
        if !isOwn {
            validity.noteRemoteChange()
            validity.noteLayout(isConsistent: false)
        }
        if !isOwn || isShared { invalidate() }
    }

    /// Takes attributes and a layout that came in one answer.
    mutating func adopt(_ new: Attributes, _ layout: Layout, first: UInt32, count: UInt32) {
        let isNews = new.changed >= attributes.changed && layout.truncation >= map.truncation
        if layout.truncation == map.truncation {
            adopt(new)
        } else if isNews {
            attributes = new
        }
        learn(layout, first: first, count: count)
        if isNews { validity.noteLayout(isConsistent: true) }
    }

    /// Takes what a truncation made here answered; returns what is to be shown.
    mutating func adopt(_ new: Attributes, _ layout: Layout, cutAt size: UInt64) -> Attributes {
        let seen = validity.changedAt
        writes.noteTruncation()
        // The kernel drops by itself what it had of a file that it empties.
        if size == 0 { pages.markEmptied() }
        if layout.truncation == map.truncation {
            adopt(new, own: size)
        } else {
            adopt(new, layout, first: 0, count: 1)
            // Nobody else changed it.
            validity.disregardChanges(since: seen)
        }
        return shown
    }

    /// Takes a layout that came alone.
    mutating func learn(_ layout: Layout, first: UInt32, count: UInt32) {
        let before = map.truncation
        map.learn(layout, first: first, count: count)
        guard map.truncation != before else { return }
        buffer.overtake()
        writes.noteTruncation()
        validity.noteRemoteChange()
        validity.noteLayout(isConsistent: false)
        invalidate()
    }

    /// Takes the answer to a question of `asked` that named a truncation number.
    mutating func adopt(_ outcome: FileEndOutcome, truncation: UInt32, asked: Instant) {
        switch outcome {
        case .done(let new):
            guard truncation == map.truncation else { return }
            let isNews = new.changed >= attributes.changed
            adopt(new)
            if isNews { validity.noteLayout(isConsistent: true) }
            validity.confirm(change: new.changed)
        case .outdated(let new, let layout):
            adopt(new, layout, first: 0, count: 0)
            // A change of this client has hidden an earlier write of another one.
            if validity.validatedChange < new.changed {
                validity.noteRemoteChange()
                invalidate()
            }
        case .failed: return
        }
        validity.confirm(asked: asked)
    }

    var hasUnreportedLoss: Bool { writes.reportedFailures < buffer.failures }
    /// The error that no handle has reported yet, unless the file is removed.
    var unreportedLoss: FileError? { hasUnreportedLoss && !isRemoved ? buffer.lastFailure : nil }
    /// How many errors there were, and the last one, for who reports them.
    mutating func reportFailures() -> (UInt64, FileError?) {
        writes.noteReported(buffer.failures)
        return (buffer.failures, buffer.lastFailure)
    }
    /// All that was written is waited for: up to which tick, and the blocks to be sent.
    mutating func demandAll() -> (last: UInt64, blocks: [FileBlock]) {
        let last = buffer.tick
        return (last, buffer.demand(through: last))
    }
    /// Whether its set can say where the file ends, and the mtime matters only as the last change.
    var hasPlainEnd: Bool { writes.hasPlainEnd(size: size, known: attributes.size) }
    /// What the masters are to be told of acknowledged bytes, and of a file that is to be longer;
    /// nil: they know it all.
    mutating func nextEnd(
        of inode: InodeID, atLeast least: UInt64 = 0, _ now: Timestamp = .zero
    ) -> (Settlement, FileEnd)? {
        var settlement = buffer.settlement(of: attributes.size)
        if settlement == nil, least > 0 {
            settlement = Settlement(ofNothingAt: date(now))
        }
        guard let settlement else { return nil }
        let end = FileEnd(
            inode: inode, end: max(settlement.end, least), truncation: map.truncation,
            modified: settlement.modified, isSparse: writes.isSparse)
        writes.noteCommit(end)
        return (settlement, end)
    }
    /// They were, and answered with these attributes.
    mutating func settle(_ settlement: Settlement, _ end: FileEnd, _ attributes: Attributes) {
        adopt(attributes, own: end.end)
        buffer.settle(settlement)
    }

    /// Whether these are the attributes of the content that is known.
    private func isContent(of new: Attributes) -> Bool {
        new.size == attributes.size && new.modified == attributes.modified
    }

    /// Nothing read so far is used any more, here or in the kernel.
    private mutating func invalidate() {
        validity.retag(attributes, truncation: map.truncation)
        map.forgetAbsent()
        reads.poisonAll()
        pages.invalidate()
    }

    /// Goes on in a new session, in which the file was just opened; false if it does already.
    /// What was written and is not safe goes on too, unless others could have changed the file
    /// since the old session was last known to live, or it needed a right that ended with it.
    mutating func resume(
        in new: ClientSession, _ attributes: Attributes, _ layout: Layout, neededRight: Bool
    ) -> Bool {
        guard session.isDead else { return false }
        let isChanged =
            layout.truncation != map.truncation || validity.changedAt > session.aliveAt
            || !(isContent(of: attributes)
                || writes.explains(attributes, after: self.attributes.size))
        session = new
        handles.takeOpens()
        handles.countOpen()
        if isChanged || neededRight { buffer.abandon(.io) }
        adopt(attributes, layout, first: 0, count: 1)
        buffer.overtake()
        return true
    }
}
