// How what is known of an open file follows the masters' answers, and what becomes of it when
// somebody else changed the file or its session ended.

import Base
import Caching
import Platform
import Wire

extension OpenInode.State {
    /// So long after somebody else changed the file, own changes may hide another one of his.
    private static let sharing = Interval.seconds(10)

    /// Takes an answer of the masters that has attributes alone. `end`: to a change made here,
    /// after which the file is at least so long.
    mutating func adopt(_ new: Attributes, own end: UInt64? = nil) {
        guard new.changed >= attributes.changed else { return }
        let isSame = isContent(of: new) && new.changed == attributes.changed
        let isOwn = end.map { new.size == max(attributes.size, $0) } ?? isExplained(new)
        let isShared = changes > 0 && BootClock.now() - changedAt < Self.sharing
        attributes = new
        if isSame { return }
        if !isOwn {
            noteChange()
            isInconsistent = true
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
        if isNews { isInconsistent = false }
    }

    /// Takes what a truncation made here answered; returns what is to be shown.
    mutating func adopt(_ new: Attributes, _ layout: Layout, cutAt size: UInt64) -> Attributes {
        let seen = changedAt
        tail = FileTail()
        // The kernel drops by itself what it had of a file that it empties.
        if size == 0 { isKept = false }
        if layout.truncation == map.truncation {
            adopt(new, own: size)
        } else {
            adopt(new, layout, first: 0, count: 1)
            // Nobody else changed it.
            changedAt = seen
        }
        return shown
    }

    /// Takes a layout that came alone.
    mutating func learn(_ layout: Layout, first: UInt32, count: UInt32) {
        let before = map.truncation
        map.learn(layout, first: first, count: count)
        guard map.truncation != before else { return }
        buffer.overtake()
        tail = FileTail()
        noteChange()
        isInconsistent = true
        invalidate()
    }

    /// Takes the answer to a question of `asked` that named a truncation number.
    mutating func adopt(_ outcome: FileEndOutcome, truncation: UInt32, asked: Instant) {
        switch outcome {
        case .done(let new):
            guard truncation == map.truncation else { return }
            let isNews = new.changed >= attributes.changed
            adopt(new)
            if isNews { isInconsistent = false }
            validatedChange = max(validatedChange, new.changed)
        case .outdated(let new, let layout):
            adopt(new, layout, first: 0, count: 0)
            // A change of this client has hidden an earlier write of another one.
            if validatedChange < new.changed {
                noteChange()
                invalidate()
            }
        case .failed: return
        }
        provenAt = max(provenAt, asked)
        validatedAt = max(validatedAt, asked)
    }

    var hasUnreportedLoss: Bool { heard < buffer.failures }
    /// The error that no handle has reported yet, unless the file is removed.
    var unreportedLoss: FileError? { hasUnreportedLoss && !isRemoved ? buffer.lastFailure : nil }
    /// How many errors there were, and the last one, for who reports them.
    mutating func reportFailures() -> (UInt64, FileError?) {
        heard = buffer.failures
        return (heard, buffer.lastFailure)
    }
    /// All that was written is waited for: up to which tick, and the blocks to be sent.
    mutating func demandAll() -> (last: UInt64, blocks: [FileBlock]) {
        let last = buffer.tick
        return (last, buffer.demand(through: last))
    }
    /// Whether its set can say where the file ends, and the mtime matters only as the last change.
    var hasPlainEnd: Bool { !isDated && tail.isPlain(to: size, known: attributes.size) }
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
            modified: settlement.modified, isSparse: tail.isSparse || isPunched)
        told = end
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
    /// Whether what the masters were told from here explains new attributes.
    private func isExplained(_ new: Attributes) -> Bool {
        guard let told else { return false }
        return new.modified == told.modified && new.size == max(attributes.size, told.end)
    }

    private mutating func noteChange() {
        changes += 1
        isPlain = false
        changedAt = BootClock.now()
        heardAt = changedAt
    }

    /// Nothing read so far is used any more, here or in the kernel.
    private mutating func invalidate() {
        tag = CacheTag(truncation: map.truncation, attributes: attributes)
        validatedChange = attributes.changed
        map.forgetAbsent()
        for index in fetches.indices { fetches[index].poisoned = .max }
        invalidateKernel()
    }

    /// Makes the kernel drop its pages of the file.
    mutating func invalidateKernel() {
        if isKept { newsSince = newsSince ?? BootClock.now() }
        isKept = false
        deliverInvalidation()
    }
    /// A kernel that hears of a change while it reads takes a short answer for an old one, and
    /// leaves the file as long as it was, with zeros: it hears between its reads, or when there was
    /// no such moment for long.
    mutating func deliverInvalidation() {
        guard let since = newsSince,
            kernelReads == 0 || BootClock.now() - since > DataPath.revalidationInterval
        else { return }
        newsSince = nil
        news.add(attributes.inode)
    }
    /// A block is about to change: what was fetched of it is old.
    mutating func poison(_ block: FileBlock) {
        for index in fetches.indices {
            if let bit = fetches[index].bit(of: block) { fetches[index].poisoned |= bit }
        }
    }

    /// Goes on in a new session, in which the file was just opened; false if it does already.
    /// What was written and is not safe goes on too, unless others could have changed the file
    /// since the old session was last known to live, or it needed a right that ended with it.
    mutating func goOn(
        in new: ClientSession, _ attributes: Attributes, _ layout: Layout, neededRight: Bool
    ) -> Bool {
        guard session.isDead else { return false }
        let isChanged =
            layout.truncation != map.truncation || changedAt > session.aliveAt
            || !(isContent(of: attributes) || isExplained(attributes))
        session = new
        opens = 0
        if isChanged || neededRight { buffer.abandon(.io) }
        adopt(attributes, layout, first: 0, count: 1)
        buffer.overtake()
        return true
    }
}
