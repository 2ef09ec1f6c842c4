// The cached state of an open file, and how it follows replies of the masters, changes by other
// clients and the end of its session.

import Base
import ClientMetadata
import ClientPure
import ClientSessions
import Platform

extension Attributes {
    /// Orders two states of one file. Under a delegation, a new size may keep the ctime.
    func isOlder(than other: Attributes) -> Bool { (changed, size) < (other.changed, other.size) }
    /// Whether two states of one file describe the same content.
    func hasContent(of other: Attributes) -> Bool {
        size == other.size && modified == other.modified
    }
}

/// The state of an `OpenInode`, guarded by its lock.
struct InodeState {
    /// For this long after a change by another client, a local change may hide a further one.
    private static let sharing = Interval.seconds(10)

    /// The session of the file's opens and writes. When it ends, the file resumes in a new one.
    private(set) var session: ClientSession
    private(set) var attributes: Attributes {
        didSet {
            pages.order.noteAttributes(from: oldValue, to: attributes)
            map.noteSize(attributes.size)
        }
    }
    private(set) var map: FileMap
    /// The volume whose write lease the buffered writes need.
    private(set) var label: VolumeLabel
    /// The last barrier for which `map` is known to be thawed (V3).
    private(set) var stamp: BarrierNumber
    /// This client removed the file's last name, so its content is not needed after the last close.
    private(set) var isRemoved = false
    // Each part changes only through its own methods.
    var buffer = WriteBuffer()
    var writes = WriteState()
    var reads = ReadState()
    var handles = HandleCounts()
    var records = FileRecords()
    var validity: CacheValidity
    var pages: PageCacheState

    init(
        _ attributes: Attributes, _ layout: Layout, _ session: ClientSession, epoch: Int
    ) {
        self.session = session
        self.attributes = attributes
        label = VolumeLabel(volume: attributes.volume, epoch: epoch)
        stamp = layout.stamp
        // The replies to create and open contain the first chunk.
        map = FileMap(layout, first: 0, count: 1)
        map.noteSize(attributes.size)
        validity = CacheValidity(attributes, truncation: layout.truncation)
        pages = PageCacheState(size: attributes.size)
    }

    /// Whether the file has buffered writes or can get some.
    var isWritable: Bool { handles.writers > 0 || !buffer.isClean }
    /// Whether the file was created without a name, and has not got one.
    var isNameless: Bool { attributes.flags.contains(.linkable) }
    /// The size, including buffered writes.
    var size: UInt64 { max(attributes.size, buffer.end ?? 0) }
    /// Whether the masters' size covers everything that is acknowledged.
    private var isSizeKnown: Bool {
        let settlement = buffer.settlement(of: attributes.size)
        return !buffer.isStranded && settlement.map { $0.end <= attributes.size } ?? true
    }

    /// The attributes, including buffered writes.
    var shown: Attributes {
        var shown = attributes
        shown.size = size
        if writes.isSparse { shown.flags.insert(.sparse) }
        if let modified = buffer.modified {
            shown.modified =
                attributes.modified == writes.replacedTime
                    || attributes.modified > attributes.changed
                ? modified : max(shown.modified, modified)
            shown.changed = max(shown.changed, modified)
        }
        return shown
    }

    /// Returns the mtime for a write that begins now. The mtime never decreases, except that a
    /// write replaces one that was set into the future, or that precedes a correction (M23).
    mutating func date(_ now: Timestamp) -> Timestamp {
        let last = shown.modified
        let isSet = attributes.modified > attributes.changed
        if last - now > (isSet ? .seconds(1) : Limits.journalDrift) {
            writes.noteReplaced(attributes.modified)
            return now
        }
        // Under a delegation, only a write that is later than the ctime advances the ctime (K38).
        let changed = attributes.changed - now > .seconds(1) ? last : attributes.changed
        return max(now, max(last, changed) + Interval(nanoseconds: 1))
    }

    /// The read of `count` blocks. A frozen layer is read under its own truncation number.
    func read(of first: FileBlock, count: Int, at place: BlockPlace) -> BlockRead {
        BlockRead(
            set: place.set, chunk: place.chunk,
            truncation: place.bounds?.truncation ?? map.truncation,
            cuts: place.bounds == nil ? map.cuts(of: first.chunk) : [], block: first.blockInChunk,
            count: count, heardAt: validity.heardAt, stripe: place.stripe)
    }
    /// A read restarts if this number changes, because it may have used an outdated layout.
    var contentVersion: Int { validity.changes + Int(map.truncation) }

    /// The inherited bytes that the dirty bytes of a block would hide if they were sent now (V4).
    func hiddenContent(of block: FileBlock) -> FileLayers.Inheritance {
        guard map.isLayered, let covered = buffer.sealedPrefix(of: block), covered < Limits.block
        else { return .nothing }
        let found = map.inheritance(of: block)
        guard case .from(let layer) = found else { return found }
        return covered < layer.visibleBytes(of: Int(block.blockInChunk)) ? found : .nothing
    }
    mutating func noteWritten(_ block: FileBlock, truncation: UInt32) {
        map.noteWritten(block, truncation: truncation)
    }
    /// Applies a chain that was queried while the map's layers had `version`.
    mutating func learn(_ chain: ChainMap, _ layout: Layout, of chunk: UInt32, version: UInt64?) {
        learn(layout, first: chunk, count: 1)
        map.learn(chain, of: chunk, truncation: layout.truncation, version: version)
        // A backup must have the blocks that a merge has copied.
        validity.noteChain()
    }
    /// Applies the chain that came with a new top layer.
    mutating func learn(unsurveyed chain: ChunkChain, of chunk: UInt32) {
        learn(chain.layout, first: chunk, count: 1)
        map.learn(unsurveyed: chain, of: chunk)
        validity.noteChain()
    }
    mutating func forgetChain(of chunk: UInt32) {
        map.forgetChain(of: chunk)
        reads.poisonAll()
    }
    /// A removed volume may have frozen the file under a barrier that no lease names, so the label
    /// comes with a layout that is at least as recent (E3).
    mutating func relabel(_ new: VolumeLabel, _ file: Attributes, _ layout: Layout) {
        label = new
        if layout.truncation > map.truncation { adoptThaw(file, layout) }
    }

    /// Applies the reply to a thaw. A thaw changes no content, so the caches stay valid.
    mutating func adoptThaw(_ new: Attributes, _ layout: Layout) {
        if buffer.isClean, isContent(of: new), new.changed == attributes.changed {
            map.learn(layout, first: 0, count: 1)
            reads.poisonAll()
        } else {
            adopt(new, layout, chunks: 1)
        }
        stamp = max(stamp, layout.stamp)
    }

    /// The number of chunks to allocate, starting at `chunk`.
    mutating func allocation(at chunk: UInt32) -> UInt32 { map.allocation(at: chunk) }
    mutating func markRemoved() { isRemoved = true }

    /// Applies attributes that came without a layout. `end` is given if they answer a local change,
    /// and is the minimum size after that change.
    mutating func adopt(_ new: Attributes, own end: UInt64? = nil) {
        guard !new.isOlder(than: attributes) else { return }
        let isSame = isContent(of: new) && new.changed == attributes.changed
        let isOwn =
            end.map { new.size == max(attributes.size, $0) }
            ?? writes.explains(new, after: attributes.size)
        let isShared = validity.changes > 0 && BootClock.now() - validity.changedAt < Self.sharing
        if !isOwn, new.size > size { pages.order.noteGrowth() }
        attributes = new
        if isSame { return }
        if !isOwn {
            validity.noteRemoteChange()
            validity.noteLayout(isConsistent: false)
        }
        if !isOwn || isShared { invalidate() }
    }

    /// Applies attributes, and a layout of the first `chunks` chunks from the same reply.
    mutating func adopt(_ new: Attributes, _ layout: Layout, chunks: UInt32) {
        let isCurrent = new.changed >= attributes.changed && layout.truncation >= map.truncation
        if layout.truncation == map.truncation {
            adopt(new)
        } else if isCurrent {
            if new.size > size { pages.order.noteGrowth() }
            attributes = new
        }
        learn(layout, first: 0, count: chunks)
        if isCurrent { validity.noteLayout(isConsistent: true) }
    }

    /// Applies the reply to a local truncation. Returns the attributes to show.
    mutating func applyTruncation(
        _ new: Attributes, _ layout: Layout, to size: UInt64, knownChunks: UInt32 = 1
    ) -> Attributes {
        let seen = validity.changedAt
        stamp = max(stamp, layout.stamp)
        writes.noteTruncation()
        if size == 0 { pages.markEmptied() }
        let uncached = pages.isCached ? nil : pages
        if layout.truncation == map.truncation {
            adopt(new, own: size)
        } else {
            adopt(new, layout, chunks: knownChunks)
            // The truncation was not a change by another client.
            validity.disregardChanges(since: seen)
        }
        // The kernel applies its own truncation, so only cached pages need an invalidation.
        if let uncached { pages = uncached }
        pages.order.noteTruncation(to: self.size)
        return shown
    }

    /// Whether no call has reported data in this chunk or a later one as stored (K60).
    func isNew(chunk: UInt32) -> Bool {
        writes.precedence == nil
            && max(attributes.size, buffer.arrivedEnd) <= FileBlock(chunk: chunk, block: 0).offset
    }
    /// Applies the reply to a reallocation. The buffered writes stay what they were.
    mutating func adoptMove(_ new: Attributes, _ layout: Layout) {
        let (seen, kept) = (validity.changedAt, writes)
        let isSame = isContent(of: new)
        adopt(new, layout, chunks: 1)
        guard isSame else { return }
        validity.disregardChanges(since: seen)
        writes = kept
        if buffer.isStranded { writes.noteMove() }
    }

    /// Applies a layout that came without attributes.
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

    /// Applies the reply to a revalidation that was sent at `asked` with this truncation number.
    mutating func applyRevalidation(_ outcome: FileEndOutcome, truncation: UInt32, asked: Instant) {
        switch outcome {
        case .done(let new):
            guard truncation == map.truncation else { return }
            let isCurrent = new.changed >= attributes.changed
            adopt(new)
            if isCurrent { validity.noteLayout(isConsistent: true) }
            validity.confirm(change: new.changed)
        case .outdated(let new, let layout):
            adopt(new, layout, chunks: 0)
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
    var unreportedLoss: FileError? {
        hasUnreportedLoss && !isRemoved ? buffer.lastFailure : nil
    }
    /// Marks all errors as reported. Returns their number and the last one.
    mutating func reportFailures() -> (UInt64, FileError?) {
        writes.noteReported(buffer.failures)
        buffer.forgetGaps()
        return (buffer.failures, buffer.lastFailure)
    }
    /// Requests a flush of all writes. Returns the tick of the last one, and the blocks to send.
    mutating func demandAll() -> (last: UInt64, blocks: [FileBlock]) {
        let last = buffer.tick
        return (last, buffer.demand(through: last))
    }
    /// What this file contributes to the decision of a sync.
    func facts(for call: SyncCall, at stage: SyncFacts.Stage) -> SyncFacts {
        // Once the data is stored, later writes of other threads do not concern the call.
        let isLonger = stage == .stored ? !isSizeKnown : size > attributes.size
        var facts = SyncFacts(call, stage, end: nil)
        if writes.tail.isPlain(to: size, known: attributes.size) {
            if !writes.isDated {
                facts.end = .plain(isLonger: isLonger)
            } else if size > attributes.size {
                facts.end = .dated(size: size)
            }
        }
        (facts.hasWrites, facts.isStranded) = (buffer.modified != nil, buffer.isStranded)
        (facts.hasLoss, facts.isTailClean) = (buffer.failures > 0, writes.tailCheckedAt != nil)
        return facts
    }
    /// The end under which the masters could recover all writes of a closed file, if they are sent
    /// and need nothing more from the masters.
    var sentEnd: RecoverableEnd? {
        guard buffer.isDeferred, buffer.isSent, buffer.failures == 0, !writes.isWriting,
            size > attributes.size, !needsAnnouncement, !map.isLayered, !session.isDead
        else { return nil }
        return facts(for: .fsync, at: .unsent).end
    }
    /// Follows each change of the buffer. Returns whether the data that the journal waits for is
    /// stored, once that is decided. A repeated write would need the masters, so it counts as lost.
    mutating func advancePrecedence() -> Bool? {
        guard let precedence = writes.precedence else { return nil }
        let isLost = buffer.failures > 0 || buffer.isStranded
        if !isLost, precedence == .inFlight, buffer.isPending(through: buffer.tick) { return nil }
        if isRemoved, handles.users == 0, label.volume == .none { buffer.abandon(nil) }
        writes.precedence = isLost || buffer.isClean ? nil : .stored
        return precedence == .inFlight ? !isLost : nil
    }
    /// Whether a crash could leave new content under the mtime that others know (K50).
    var needsAnnouncement: Bool {
        writes.overwrites(known: attributes.size) && !isRemoved && !isNameless
    }
    /// The writes for which `close` has returned, and which are not durable; nil if there are none.
    var closedWrites: UnconfirmedWrites? {
        guard buffer.isDeferred, !isRemoved else { return nil }
        return UnconfirmedWrites(
            before: attributes, after: shown, truncation: map.truncation, layers: buffer.content)
    }
    /// Returns the size and mtime to commit for acknowledged data, or for an extension to `least`.
    /// Returns nil if the masters are up to date.
    mutating func nextEnd(
        of inode: InodeID, atLeast least: UInt64 = 0, _ now: Timestamp = .zero
    ) -> (Settlement, FileEnd)? {
        // The commit of a part would close the end that stands for the whole (K63).
        guard writes.precedence != .inFlight else { return nil }
        var settlement = buffer.settlement(of: attributes.size)
        if settlement == nil, least > 0 {
            settlement = Settlement(ofNothingAt: date(now))
        }
        guard let settlement else { return nil }
        var end = FileEnd(
            inode: inode, end: max(settlement.end, least), truncation: map.truncation,
            modified: settlement.modified, isSparse: writes.isSparse)
        end.writer = writes.author
        writes.noteCommit(end)
        return (settlement, end)
    }
    /// Applies the reply to a commit from `nextEnd`.
    mutating func settle(_ settlement: Settlement, _ end: FileEnd, _ attributes: Attributes) {
        adopt(attributes, own: end.end)
        buffer.settle(settlement)
    }

    /// Whether these attributes describe the cached content.
    private func isContent(of new: Attributes) -> Bool { new.hasContent(of: attributes) }

    /// A lost client may have written to the file without changing its attributes (K11).
    mutating func discardContent() {
        let seen = validity.changedAt
        validity.noteRemoteChange()
        // A suspicion must not cost buffered writes when the session ends (K14).
        validity.disregardChanges(since: seen)
        invalidate()
    }

    /// Invalidates everything that was read, in the client and in the kernel.
    private mutating func invalidate() {
        validity.retag(attributes, truncation: map.truncation)
        map.forgetAbsent()
        reads.poisonAll()
        pages.invalidate()
    }

    /// Moves the file to a new session, in which it was just opened. Returns false if another
    /// thread has done so. Unsettled writes are kept, unless another client could have changed the
    /// file since the old session was last known to be alive, or they depended on a lock.
    mutating func resume(
        in new: ClientSession, _ attributes: Attributes, _ layout: Layout, epoch: Int,
        neededRight: Bool
    ) -> Bool {
        guard session.isDead else { return false }
        let isChanged =
            layout.truncation != map.truncation || validity.changedAt > session.aliveAt
            || !(isContent(of: attributes)
                || writes.explains(attributes, after: self.attributes.size))
        (session, writes.precedence) = (new, nil)
        (label, stamp) = (VolumeLabel(volume: attributes.volume, epoch: epoch), layout.stamp)
        handles.takeOpens()
        handles.countOpen()
        if isChanged || neededRight { buffer.abandon(.io) }
        adopt(attributes, layout, chunks: 1)
        buffer.overtake()
        return true
    }
}
