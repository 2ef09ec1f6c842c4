// The directories that are delegated to a client (K1), with their files. The client answers queries
// about them and applies changes to them locally, and journals the changes for the masters.
//
//   a directory   event                                            next
//   (none)        created locally, or delegated by the masters     held: served locally
//   held          recalled, idle, or a change reaches beyond it    returning: the masters serve it
//   returning     its journal entries and file data are durable,   (none)
//                 and the delegation is returned
//   any           the session ends                                 (none): unsent changes are lost
//
// Invariants:
//  1. The partial tree applies the masters' rules, so the masters reach the same results.
//  2. A call that waits for a returning directory waits only for the masters: no call waits while
//     it pins the directory (`enter`).

package import Base
import FileTree

/// The result of an attempt to handle a call locally.
package enum Local<Value: Sendable>: Sendable {
    case done(Value)
    /// The masters must handle the call, after all earlier journal entries.
    case masters
    /// Retry soon: the journal is full, or another call is at the masters for this directory.
    case later
}

/// The delegations of one session. The cache is empty until `begin`.
package struct DelegatedTree: Sendable {
    /// The number of consecutive new files that begin in one set, so that their writes batch.
    private static let filesPerSet: UInt64 = 16
    /// More inodes are reserved when fewer than this are left.
    private static let fewInodes = Limits.reservedInodes / 2

    /// The kernel cache TTL for the names and attributes of a delegated directory. A recall waits
    /// for the TTL, so for `recallMemory` after a recall the TTL is just enough for `ls -l` or a
    /// path walk.
    private static let ttl = Interval.seconds(1)
    private static let briefTTL = Interval.milliseconds(30)
    private static let recallMemory = Interval.seconds(60)
    /// The kernel rounds a TTL up to its ticks, which last at most 10 ms.
    private static let tick = Interval.milliseconds(10)

    struct Delegation {
        var used: Instant
        /// The number of calls that pin the directory.
        var users = 0
        /// The time at which the kernel's cache of the replies to those calls expires.
        var cachedUntil = Instant.zero
    }
    package private(set) var session = SessionID.none
    var tree = FileTree.partial
    var delegations: [InodeID: Delegation] = [:]
    private var returning: Set<InodeID> = []
    /// The time of the last recall.
    private var recalledAt: Instant?
    var opens: [InodeID: Int] = [:]
    /// Directories and unlinked files for which a call is at the masters.
    var closed: Set<InodeID> = []
    /// Files whose names or homes are about to change. Their ends must not be opened.
    var moving: [InodeID: Int] = [:]
    /// Files that existed before their delegation, which other clients may have changed.
    private var preexisting: Set<InodeID> = []
    /// The requests to the masters about a directory since a time. A future time is a back-off.
    private struct Interest {
        var uses = 0
        var since: Instant
        /// When the client last asked to cache the directory, and its number of entries.
        var copied: Instant?
        var names: UInt64 = 0
        var isWorthNames: Bool { UInt64(uses * DelegatedTree.entriesPerQuery) >= names }
    }
    private var interests: [InodeID: Interest] = [:]
    private static let worth = 4
    /// Sending this many entries costs the masters as much as one query.
    fileprivate static let entriesPerQuery = 64
    private static let memory = Interval.seconds(5)
    private static let backoff = Interval.seconds(30)
    private static let idle = Interval.seconds(1)
    /// The idle time for neighbours of a recalled directory, which the other client will likely
    /// need next.
    private static let idleAround = Interval.milliseconds(100)
    private static let mostInterests = 16_384
    private var sets: [SetID] = []
    private var isPlacedByGrants = false
    /// The cell requires every change to be durable before the reply.
    package private(set) var isOff = false
    private var isReserving = false
    private var journal = ChangeJournal()
    /// The time of the last change. No change is older than the inodes that it changes.
    private(set) var lastTime = Timestamp.zero

    /// Creates a cache without a session.
    package init() {}

    /// Starts a new session. Unconfirmed changes of the previous session are lost.
    package mutating func begin(_ session: SessionID) {
        let numbers = made
        self = DelegatedTree()
        self.session = session
        tree = FileTree.partial
        journal = ChangeJournal(after: numbers)
    }

    // MARK: Delegations

    /// Whether the cache serves an inode.
    package func serves(_ inode: InodeID) -> Bool {
        guard session != .none, tree.isHeld(inode, by: session) else { return false }
        guard let home = tree.home(of: inode) else { return true }
        return !returning.contains(home)
    }
    /// The number of the inode's last unconfirmed change, or 0.
    package func lastChange(of inode: InodeID) -> UInt64 { journal.changes[inode] ?? 0 }
    /// The number of the unconfirmed change that makes a file known to the masters, or 0.
    package func birth(of inode: InodeID) -> UInt64 { journal.births[inode] ?? 0 }
    package func knows(_ inode: InodeID) -> Bool { tree.knows(inode) }
    /// Whether a file may be newer than the masters know; with `isLonger`, also longer.
    package func isEndOpen(of inode: InodeID, isLonger: Bool) -> Bool {
        moving[inode] == nil && tree.isEndOpen(inode, by: session, isLonger: isLonger)
    }
    /// Records a layout that the masters allocated.
    package mutating func learn(_ layout: Layout) { tree.learn(layout) }
    /// The directory whose delegation covers an inode.
    package func home(of inode: InodeID) -> InodeID? { tree.home(of: inode) }
    /// The number of delegations, and of those that are being returned.
    package var counts: (held: Int, leaving: Int) { (delegations.count, returning.count) }

    /// Adds a directory that the masters created with a delegation. They grant none if the
    /// directory inherited ACLs.
    package mutating func granted(_ directory: Attributes, now: Instant) {
        guard !directory.flags.contains(.accessList) else { return }
        tree.take(directory, for: session)
        delegations[directory.inode] = Delegation(used: now)
    }
    /// Adds an existing directory, with its content at the time of the delegation.
    package mutating func granted(
        _ directory: Attributes, _ content: DirectoryContent, now: Instant
    ) {
        tree.take(directory, content, for: session)
        let times = content.names.compactMap(\.entry.attributes?.changed)
        lastTime = times.reduce(max(lastTime, directory.changed), max)
        delegations[directory.inode] = Delegation(used: now)
        preexisting.formUnion(content.names.lazy.map(\.entry.inode))
    }
    /// Whether no other client can have changed a file since its creation.
    package func isAlone(_ inode: InodeID) -> Bool { serves(inode) && !preexisting.contains(inode) }

    /// Counts requests about a directory, and returns true once they justify a delegation. After
    /// that it returns false for `backoff`, whether or not the delegation was granted.
    package mutating func isWorthHaving(
        _ directory: InodeID, uses: Int, now: Instant
    ) -> Bool {
        guard session != .none, delegations[directory] == nil else { return false }
        if interests.count >= Self.mostInterests { interests = [:] }
        var interest = interests[directory] ?? Interest(since: now)
        guard interest.since <= now else { return false }
        if now - interest.since > Self.memory { interest = Interest(since: now) }
        interest.uses += uses
        let isWorth = interest.uses >= Self.worth
        interests[directory] = isWorth ? Interest(since: now + Self.backoff) : interest
        return isWorth && mayHoldMore && directory != .root
            && tree.inodeCount < Limits.heldInodes / 2
    }
    /// Whether to cache a directory that could not be delegated; true at most once a second.
    package mutating func isWorthCopying(_ directory: InodeID, now: Instant) -> Bool {
        guard var interest = interests[directory], interest.since > now else { return false }
        defer { interests[directory] = interest }
        interest.uses += 1
        guard interest.copied.map({ now - $0 >= Self.idle }) ?? true, interest.isWorthNames
        else { return false }
        interest.copied = now
        return true
    }
    /// Whether the requests so far justify caching a directory with this many entries.
    package mutating func isWorthCopying(_ directory: InodeID, names: UInt64) -> Bool {
        guard var interest = interests[directory] else { return true }
        interest.names = names
        if !interest.isWorthNames { interest.copied = nil }
        interests[directory] = interest
        return interest.isWorthNames
    }
    /// The directory whose delegation to request before a change goes to the masters, if any. A
    /// delegation is always worthwhile if the change would otherwise force others to be returned.
    package mutating func wish(for change: Change, now: Instant) -> InodeID? {
        let touched = tree.touched(by: change)
        let missing = touched.filter { !serves($0) }
        if missing.count == 1, touched.count > 1, tree.home(of: missing[0]) == missing[0] {
            return isWorthHaving(missing[0], uses: Self.worth, now: now) ? missing[0] : nil
        }
        guard let directory = change.directory else { return nil }
        return isWorthHaving(directory, uses: 2, now: now) ? directory : nil
    }
    /// Whether the session can accept another delegation.
    package var mayHoldMore: Bool {
        session != .none && !isOff && delegations.count < Limits.rights
    }

    /// Pins the directory that covers an inode, and returns it for `leave`. Returns nil if the call
    /// must go to the masters.
    package mutating func enter(_ inode: InodeID) -> InodeID? {
        guard serves(inode), let home = tree.home(of: inode), !closed.contains(home) else {
            return nil
        }
        delegations[home]?.users += 1
        return home
    }
    /// Unpins a directory. `belief` is the TTL of the reply that the call gave to the kernel.
    package mutating func leave(
        _ directory: InodeID, now: Instant, belief: Interval = .zero
    ) {
        delegations[directory]?.users -= 1
        guard belief > .zero, let cachedUntil = delegations[directory]?.cachedUntil else { return }
        delegations[directory]?.cachedUntil = max(cachedUntil, now + belief + Self.tick)
    }
    /// The current kernel cache TTL.
    package func belief(now: Instant) -> Interval {
        let isWanted = recalledAt.map { now - $0 < Self.recallMemory } ?? false
        return isWanted ? Self.briefTTL : Self.ttl
    }

    /// The unit in which an inode is delegated: its home, or the inode itself if it has none.
    func delegationUnit(over inode: InodeID) -> InodeID { tree.home(of: inode) ?? inode }

    /// Routes queries about an inode to the masters until `open`. Returns nil if another call has
    /// already done so, and false if the cache does not serve the inode.
    package mutating func close(_ inode: InodeID) -> Bool? {
        guard serves(inode) else { return false }
        return closed.insert(delegationUnit(over: inode)).inserted ? true : nil
    }
    package mutating func open(
        _ inode: InodeID, learning attributes: Attributes?, _ layout: Layout?
    ) {
        closed.remove(delegationUnit(over: inode))
        if let attributes {
            tree.learn(attributes)
            lastTime = max(lastTime, attributes.changed)
        }
        if let layout { tree.learn(layout) }
    }

    /// Starts to return recalled directories, and all idle ones too, so that a client that walks
    /// the tree does not wait for each. Returns the directories that are not delegated here, except
    /// those whose removal is still in the journal.
    package mutating func recall(_ directories: [InodeID], now: Instant) -> [InodeID] {
        guard !directories.isEmpty else { return [] }
        recalledAt = now
        returning.formUnion(directories.filter { delegations[$0] != nil })
        let parents = Set(directories + directories.compactMap { try? tree.parent(of: $0) })
        for (directory, delegation) in delegations where delegation.users == 0 {
            let isNear = (try? tree.parent(of: directory)).map(parents.contains) ?? false
            if now - delegation.used > (isNear ? Self.idleAround : Self.idle) {
                returning.insert(directory)
            }
        }
        return directories.filter { delegations[$0] == nil && journal.changes[$0] == nil }
    }
    /// Starts to return the directories unused since `time`; all of them if the cache is over
    /// `count` inodes.
    package mutating func dismiss(
        unusedSince time: Instant, atMost count: Int = Limits.heldInodes
    ) {
        let isFull = tree.inodeCount > count
        for (directory, delegation) in delegations where delegation.users == 0 {
            if isFull || delegation.used < time { returning.insert(directory) }
        }
    }
    /// Starts to return the delegations that a change touches, if it cannot be applied locally.
    package mutating func giveWay(to change: Change) -> Bool {
        let homes = tree.touched(by: change).compactMap { tree.home(of: $0) }
        var isHere = false
        for home in homes where delegations[home] != nil {
            returning.insert(home)
            isHere = true
        }
        return isHere
    }

    /// The returning directories that neither a call nor the kernel's cache relies on any longer.
    package func leaving(now: Instant) -> [InodeID] {
        returning.isEmpty
            ? []
            : returning.filter { directory in
                guard let delegation = delegations[directory] else { return false }
                return delegation.users == 0 && !closed.contains(directory)
                    && delegation.cachedUntil <= now
            }.sorted()
    }
    /// Forgets directories whose delegations have been returned.
    package mutating func gave(_ directories: [InodeID]) {
        for directory in directories where returning.remove(directory) != nil {
            delegations[directory] = nil
            tree.forget(directory, of: session)
            if delegations.isEmpty { preexisting = [] }
        }
    }

    // MARK: Changes

    /// Applies a change locally, if the delegations cover it. `isRecoverable`: the masters would
    /// reconstruct its effect if the session ended.
    package mutating func make(
        _ change: Change, at time: Timestamp, now: Instant, isRecoverable: Bool = false
    ) -> Local<Outcome> {
        guard session != .none, !isRefused, change.isForJournals else { return .masters }
        let touched = tree.touched(by: change)
        guard !touched.isEmpty, tree.mayExecute(change, by: session) else { return .masters }
        // The partial tree knows only the first chunk of a file.
        if case .allocate(_, let first, let chosen) = change,
            first > 0 || chosen.count > 1 || sets.isEmpty
        {
            return .masters
        }
        if tree.mayClose(change, by: session) { return .masters }
        // The sets may hold data beyond the end that an earlier client never reported.
        if case .lock(let wish, _) = change, wish.flavour == .end,
            moving[wish.inode] != nil || wish.isExclusive && preexisting.contains(wish.inode)
        {
            return .masters
        }
        // These are loops because a closure would copy the whole cache.
        for inode in touched where !serves(inode) { return .masters }
        for inode in touched where !use(inode, now) { return .later }
        guard journal.count < Limits.journalLength else { return .later }
        if case .lock(let wish, _) = change, let held = tree.obstacle(to: wish, of: session) {
            // Linux releases an flock before it requests the other mode.
            if wish.flavour == .flock, tree.locks.hasLock(like: wish, session) {
                write(.unlock([wish]), at: time)
            }
            return .done(.held(held.session, held.lock))
        }
        guard let whole = complete(change) else { return isOff ? .masters : .later }
        let outcome = write(whole, at: time, isRecoverable: isRecoverable)
        guard case .created(let attributes, _) = outcome, case .create(let creation) = whole else {
            return .done(outcome)
        }
        if creation.isHeld { delegations[attributes.inode] = Delegation(used: now) }
        if case .create(let asked) = change, asked.isOpen { opens[attributes.inode] = 1 }
        return .done(outcome)
    }

    /// Adds the choices that the leader would make. Returns nil if no reserved inode is left.
    private func complete(_ change: Change) -> Change? {
        func holders(_ parent: InodeID, _ name: [UInt8], _ asked: [SessionID]) -> [SessionID] {
            guard let inode = tree.child(parent, name) else { return [] }
            return opens[inode] == nil && asked.isEmpty ? [] : [session]
        }
        switch change {
        case .create(var creation):
            guard let inode = tree.delegations.reservations.next else { return nil }
            creation.inode = inode
            creation.isOpen = false
            creation.isHeld = creation.kind == .directory && delegations.count < Limits.rights
            if creation.kind == .file, !sets.isEmpty { creation.set = nextSet }
            return .create(creation)
        case .allocate(let inode, _, _): return .allocate(inode, first: 0, sets: [nextSet])
        case .unlink(let parent, let name, let own):
            return .unlink(parent: parent, name: name, holders: holders(parent, name, own))
        case .rename(
            let parent, let name, let newParent, let newName, let flags, let own, var left):
            if left != nil {
                guard let inode = tree.delegations.reservations.next else { return nil }
                left?.inode = inode
            }
            return .rename(
                parent: parent, name: name, newParent: newParent, newName: newName, flags: flags,
                holders: holders(newParent, newName, own), whiteout: left)
        default: return change
        }
    }

    /// Replaces the replica sets in which new files begin.
    package mutating func placeNewFiles(in sets: [SetID]) {
        if !sets.isEmpty { (self.sets, isPlacedByGrants) = (sets, true) }
    }

    /// The replica set for the first chunk of the next file.
    private var nextSet: SetID { sets[Int(made / Self.filesPerSet % UInt64(sets.count))] }

    @discardableResult mutating func write(
        _ change: Change, at time: Timestamp, isRecoverable: Bool = false
    ) -> Outcome {
        lastTime = max(lastTime + Interval(nanoseconds: 1), time)
        let entry = JournalEntry(time: lastTime, change: change)
        let touched = tree.touched(by: change)
        let outcome = tree.execute(entry, by: session)
        guard outcome.isSuccess else { return outcome }
        for gone in touched where delegations[gone] != nil && !tree.knows(gone) {
            delegations[gone] = nil
            returning.remove(gone)
        }
        journal.append(entry, touched, outcome, isRecoverable: isRecoverable)
        return outcome
    }

    // MARK: Sending the journal

    /// The number of changes ever journalled, and of those that the masters have confirmed.
    package var made: UInt64 { journal.made }
    package var told: UInt64 { journal.confirmed }
    /// Whether the masters refused the last batch because their disks were full.
    package var isRefused: Bool { journal.isRefused }
    /// Notes that a caller waits for all changes so far.
    package mutating func hurry() { journal.hurry() }
    /// Whether a caller waits for an unconfirmed change, or a batch is full.
    package var isUrgent: Bool { journal.isUrgent }
    /// The number of changes that the masters have not confirmed.
    package var untold: Int { journal.count }
    /// The inodes that would lose a change if the session ended now. A file that was created and
    /// removed again loses nothing.
    package var unconfirmed: [InodeID] {
        journal.affectedInodes.filter { inode in
            let isRemoved = ((try? tree.attributes(of: inode))?.links ?? 0) == 0
            return !isRemoved || journal.births[inode] == nil
        }.sorted()
    }
    private var needsInodes: Bool {
        !isOff && !isReserving && tree.delegations.reservations.count < Self.fewInodes
    }

    /// The next journal batch or inode reservation. The caller must pass its outcome to `answered`.
    package mutating func nextRequest() -> Change? {
        guard session != .none else { return nil }
        if needsInodes {
            isReserving = true
            return .reserve(UInt32(Limits.reservedInodes - tree.delegations.reservations.count))
        }
        return journal.hasBatch ? .journal(journal.takeBatch()) : nil
    }

    /// Applies the outcome of a request. Returns false if the session has ended.
    package mutating func answered(_ request: Change, _ outcome: Outcome) -> Bool {
        switch (request, outcome) {
        case (.reserve, .reserved(let reservation)):
            isReserving = false
            tree.take(reservation, for: session)
            isOff = tree.delegations.reservations.count == 0
            // Later sets come with the space grants, which account for the servers this client can
            // reach.
            if !isPlacedByGrants { sets = reservation.sets.map(\.configuration.set) }
        case (.journal, .done): journal.confirmBatch()
        case (.reserve, .failed): isReserving = false
        case (.journal, .failed(let error)): journal.failBatch(error)
        default: return false
        }
        return true
    }
}

extension Change {
    /// The directory whose entries the change modifies, if there is exactly one.
    fileprivate var directory: InodeID? {
        switch self {
        case .create(let creation): creation.parent
        case .unlink(let parent, _, _), .removeDirectory(let parent, _): parent
        case .rename(let parent, _, let newParent, _, _, _, _) where parent == newParent: parent
        default: nil
        }
    }
}
