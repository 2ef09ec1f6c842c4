// The directories that are delegated to a client (K1), with their files. The client answers queries
// about them and applies changes to them locally, and journals the changes for the masters.
//
//   a directory   event                                            next
//   (none)        created locally, or delegated by the masters     held: served locally
//   held          recalled or idle                                 recalled: still served
//   recalled      its files are settled                            returning: the masters serve it
//   held          a change exceeds it, and is no write-through     returning
//   returning     its journal entries and file data are durable,   (none)
//                 and the delegation is returned
//   any           the session ends                                 (none): unsent changes are lost
//
// Invariants:
//  1. The partial tree applies the masters' rules, so the masters reach the same results.
//  2. A call that waits for a returning directory waits only for the masters: no call waits while
//     it pins the directory (`enter`).
//  3. While the journal has entries, a batch is confirmed between any two requests for inodes. The
//     masters count an inode as reserved until they have its creation, so only a batch makes room.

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

    /// An idle delegation is returned, so that no other client has to wait for it.
    static let idle = Interval.seconds(60)
    /// The same for one that came with a batch and was never used.
    private static let unusedIdle = Interval.milliseconds(750)
    /// The kernel rounds a TTL up to its ticks, which last at most 10 ms.
    private static let tick = Interval.milliseconds(10)

    struct Delegation {
        let granted: Instant
        /// When it is returned unless a call uses it.
        var expiry: Instant
        /// The number of calls that pin the directory.
        var users = 0
        /// The time at which the kernel's cache of the replies to those calls expires.
        var cachedUntil = Instant.zero

        init(now: Instant, idle: Interval = DelegatedTree.idle) {
            (granted, expiry) = (now, now + idle)
        }
    }
    package private(set) var session = SessionID.none
    var tree = FileTree.partial
    var delegations: [InodeID: Delegation] = [:]
    private var returning: Set<InodeID> = []
    private var recalled: Set<InodeID> = []
    /// The times until which the kernel may cache directories that have been returned.
    private var kernelLeases: [InodeID: Instant] = [:]
    var partial = PartialDirectories()
    /// The uses of a file that the leader would not keep it for.
    struct Opens: Equatable {
        var local = 0
        /// The file was open before its delegation. This outlasts all its handles (K66).
        var isAdopted = false
    }
    var opens: [InodeID: Opens] = [:]
    /// Directories and unlinked files for which a call is at the masters.
    var closed: Set<InodeID> = []
    /// Directories with a change at the masters whose result the tree will take (K64).
    var writingThrough: Set<InodeID> = []
    /// When a name last moved from each of these directories to a shared one.
    var exports: [InodeID: Instant] = [:]
    private var predictor = RecallPredictor()
    /// Files whose names or homes are about to change. Their ends must not be opened.
    var moving: [InodeID: Int] = [:]
    /// Files that existed before their delegation, which other clients may have changed.
    var preexisting: Set<InodeID> = []
    /// Some directory in a volume was delegated in this session.
    private(set) var hasVolumes = false
    /// Files in volumes whose ends may be open, and the count at which closed ones are removed.
    var volumeEnds = (files: Set<InodeID>(), bound: 0)
    private var sets: [SetID] = []
    private var isPlacedByReports = false
    /// Whether the cell allows placements, and whether each `close` sends its data at once (K47).
    package var placing = (isAllowed: false, isCertain: false)
    private var placements = Placements()
    /// The cell requires every change to be durable before the reply.
    package private(set) var isOff = false
    private var isReserving = false
    /// The value of `told` at the last request for inodes.
    private var lastReservation: UInt64?
    private var journal = ChangeJournal()
    /// The chunks that are being moved. A move follows the journal, so no dependency may begin.
    package var chunkMoves = 0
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

    package func serves(_ inode: InodeID) -> Bool {
        guard session != .none, tree.isHeld(inode, by: session) else { return false }
        guard !returning.isEmpty, let home = tree.home(of: inode) else { return true }
        return !returning.contains(home)
    }
    /// The number of the inode's last unconfirmed change, or 0.
    package func lastChange(of inode: InodeID) -> UInt64 { journal.changes[inode] ?? 0 }
    /// The number of the unconfirmed change that creates an inode, or 0.
    package func birth(of inode: InodeID) -> UInt64 { journal.births[inode] ?? 0 }
    /// Precedes the sending of a file's data. Returns the number of the unconfirmed change that
    /// makes its first chunk known to the masters, or 0.
    package mutating func prepareData(of file: InodeID, now: @autoclosure () -> Instant) -> UInt64 {
        guard let number = journal.births[file] else { return 0 }
        let isPlaced = journal.placedBirths.contains(number)
        placements.noteEarlyData(isPlaced: isPlaced, now: now())
        return isPlaced ? 0 : number
    }
    package func knows(_ inode: InodeID) -> Bool { tree.knows(inode) }
    /// Whether the journal has a change of the inode, or can still get one. A released orphan has
    /// left the tree, but its last changes may be unconfirmed.
    package func mayHaveJournaled(_ inode: InodeID) -> Bool {
        knows(inode) || lastChange(of: inode) != 0
    }
    /// Whether a file may be newer than the masters know; with `isLonger`, also longer.
    package func isEndOpen(of inode: InodeID, isLonger: Bool) -> Bool {
        moving[inode] == nil && tree.isEndOpen(inode, by: session, isLonger: isLonger)
    }
    /// Whether the masters would recover a file of this size with its mtime.
    package func isEndDated(of inode: InodeID, at size: UInt64) -> Bool {
        moving[inode] == nil && tree.isEndDated(inode, at: size, by: session)
    }
    /// Records a layout that the masters allocated.
    package mutating func learn(_ layout: Layout) { tree.learn(layout) }
    /// The directory whose delegation covers an inode.
    package func home(of inode: InodeID) -> InodeID? { tree.home(of: inode) }
    /// The number of delegations, and of those that are being returned.
    package var counts: (held: Int, leaving: Int) {
        (delegations.count, recalled.count + returning.count)
    }
    /// Whether the session holds the directory's delegation, even if it is returning it.
    package func holds(_ directory: InodeID) -> Bool { delegations[directory] != nil }
    var unconfirmedInodes: Set<InodeID> { Set(journal.changes.keys) }
    mutating func noteTime(_ time: Timestamp) { lastTime = max(lastTime, time) }

    /// Adds a directory that the masters created with a delegation. They grant none if the
    /// directory inherited ACLs.
    package mutating func granted(_ directory: Attributes, now: Instant) {
        guard !directory.flags.contains(.accessList) else { return }
        if directory.volume != .none { hasVolumes = true }
        tree.take(directory, for: session)
        delegations[directory.inode] = Delegation(now: now)
    }
    /// Adds an existing directory, with its content at the time of the delegation. A large one
    /// has a `filter` instead of entries. `isExtra`: it came along with the requested directory.
    package mutating func granted(
        _ directory: Attributes, _ content: DirectoryContent, filter: NameFilter? = nil,
        isExtra: Bool = false, now: Instant
    ) {
        if directory.volume != .none { hasVolumes = true }
        partial.filters[directory.inode] = filter
        tree.take(directory, content, for: session)
        let times = content.names.compactMap(\.entry.attributes?.changed)
        lastTime = times.reduce(max(lastTime, directory.changed), max)
        delegations[directory.inode] = Delegation(
            now: now, idle: isExtra ? Self.unusedIdle : Self.idle)
        preexisting.formUnion(content.names.lazy.map(\.entry.inode))
    }
    /// Whether no other client can have changed a file since its creation.
    package func isAlone(_ inode: InodeID) -> Bool { serves(inode) && !preexisting.contains(inode) }

    /// The only directory that keeps a change from being local. Without its delegation, the change
    /// would force the return of others. `source` is the directory of the file to link, if known.
    package func missingDirectory(for change: Change, source: InodeID? = nil) -> InodeID? {
        let touched = tree.touched(by: change)
        let missing = touched.filter { !serves($0) }
        guard missing.count == 1, touched.count > 1 else { return nil }
        if case .link(missing[0], _, _) = change { return source }
        return tree.home(of: missing[0]) == missing[0] ? missing[0] : nil
    }
    /// Whether there is room for the content of more directories.
    package var mayAcquire: Bool { mayHoldMore && tree.inodeCount < Limits.heldInodes * 7 / 8 }
    /// Whether the session can accept another delegation.
    package var mayHoldMore: Bool {
        session != .none && !isOff && delegations.count < Limits.rights
    }

    /// Pins the directory that covers an inode, and returns it for `leave`. Returns nil if the call
    /// must go to the masters.
    package mutating func enter(_ inode: InodeID) -> InodeID? {
        guard serves(inode), let home = tree.home(of: inode), !closed.contains(home),
            !abandonWriteThrough(of: home)
        else { return nil }
        updateDelegation(home) { $0.users += 1 }
        return home
    }
    /// Unpins a directory. `ttl` is the TTL of the reply that the call gave to the kernel.
    package mutating func leave(
        _ directory: InodeID, now: Instant, ttl: Interval = .zero
    ) {
        updateDelegation(directory) { $0.users -= 1 }
        if ttl > .zero { extendCache(of: directory, to: now + ttl + Self.tick) }
    }
    private mutating func extendCache(of directory: InodeID, to end: Instant) {
        updateDelegation(directory) { $0.cachedUntil = max($0.cachedUntil, end) }
    }
    /// An update through the dictionary's subscript would allocate coroutine frames.
    mutating func updateDelegation(_ directory: InodeID, _ change: (inout Delegation) -> Void) {
        guard var delegation = delegations[directory] else { return }
        change(&delegation)
        delegations.updateValue(delegation, forKey: directory)
    }
    /// The kernel cache TTL: an eighth of the delegation's age, which bounds the share of time
    /// that a writer on another client can lose to it. Nil if that is less than a tick.
    package func kernelTTL(in directory: InodeID, now: Instant) -> Interval? {
        guard let granted = delegations[directory]?.granted, !recalled.contains(directory),
            !isExporting(directory, now: now)
        else { return nil }
        let ttl = min((now - granted) / 8, Limits.kernelTTL)
        return ttl < Self.tick ? nil : ttl
    }

    /// When the kernel's cache of the names that a rename moves to another directory expires. A
    /// moved name keeps its TTL, which only its old directory's delegation or kernel lease covers.
    package func cacheEnd(ofNamesMovedBy change: Change, now: Instant) -> Instant {
        guard case .rename(let parent, _, let newParent, _, let flags, _, _, _) = change,
            parent != newParent
        else { return .zero }
        let end = cacheEnd(of: parent, now: now)
        return flags.contains(.exchange) ? max(end, cacheEnd(of: newParent, now: now)) : end
    }
    private func cacheEnd(of directory: InodeID, now: Instant) -> Instant {
        let earlier = kernelLeases[directory] ?? .zero
        guard let held = delegations[directory] else { return earlier }
        // A call that pins the directory may be about to reply with a TTL.
        let next = held.users > 0 ? kernelTTL(in: directory, now: now) : nil
        return max(earlier, held.cachedUntil, next.map { now + $0 + Self.tick } ?? .zero)
    }

    /// The unit in which an inode is delegated: its home, or the inode itself if it has none.
    func delegationUnit(over inode: InodeID) -> InodeID { tree.home(of: inode) ?? inode }

    /// Routes queries about an inode to the masters until `open`. Returns nil if another call has
    /// already done so, and false if the cache does not serve the inode.
    package mutating func close(_ inode: InodeID) -> Bool? {
        guard serves(inode), !abandonWriteThrough(of: delegationUnit(over: inode)) else {
            return false
        }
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

    /// Marks the recalled directories that are delegated here.
    package mutating func recall(_ directories: [InodeID]) {
        for directory in directories where holds(directory) && !returning.contains(directory) {
            recalled.insert(directory)
        }
    }
    /// The same for the leader's recalls. It also marks those that are likely to follow, unless
    /// they have been used since the other client began its descent.
    package mutating func recall(_ directories: [InodeID], now: Instant) {
        for directory in directories where serves(directory) && !recalled.contains(directory) {
            recall([directory])
            let children = tree.subdirectories(of: directory)
            guard
                var (rest, since) = predictor.noteRecall(
                    of: directory, children: children, now: now)
            else { continue }
            since = since + Self.idle
            var seen: Set<InodeID> = []
            while let next = rest.popLast() {
                guard let held = delegations[next], seen.insert(next).inserted else { continue }
                if held.expiry < since, held.users == 0 { recall([next]) }
                rest += tree.subdirectories(of: next)
            }
        }
    }
    /// The inodes that are not delegated here, except directories whose removal is in the journal.
    package func unknown(_ inodes: [InodeID]) -> [InodeID] {
        inodes.filter { delegations[$0] == nil && journal.changes[$0] == nil }
    }
    /// Recalls the idle directories; all of them if the cache is over `count` inodes.
    package mutating func recallIdle(now: Instant, atMost count: Int = Limits.heldInodes) {
        let isFull = tree.inodeCount > count
        recall(delegations.filter { $1.users == 0 && (isFull || $1.expiry <= now) }.map(\.key))
    }
    package var recalledDirectories: [InodeID] { recalled.sorted() }
    /// From now on, the masters serve these recalled directories.
    package mutating func stopServing(_ directories: [InodeID]) {
        for directory in directories where recalled.remove(directory) != nil {
            returning.insert(directory)
        }
    }
    /// Starts to return the delegations that a change touches, if it cannot be applied locally.
    package mutating func giveWay(to change: Change) -> Bool {
        let homes = tree.touched(by: change).compactMap { tree.home(of: $0) }
        var isHere = false
        for home in homes where delegations[home] != nil {
            beginReturn(of: home)
            isHere = true
        }
        return isHere
    }
    mutating func beginReturn(of directory: InodeID) {
        guard holds(directory) else { return }
        recalled.remove(directory)
        returning.insert(directory)
    }

    /// The returning directories that no call uses, with the time until which the kernel may still
    /// cache each.
    package var leaving: [(directory: InodeID, cachedUntil: Instant)] {
        returning.sorted().compactMap { directory in
            guard let delegation = delegations[directory], delegation.users == 0,
                !closed.contains(directory)
            else { return nil }
            return (directory, delegation.cachedUntil)
        }
    }
    /// Appends the return of delegations to the journal, so that it shares a batch with earlier
    /// changes. Returns false if there are none.
    package mutating func journalReturn(of directories: [InodeID]) -> Bool {
        guard journal.count > 0, !isRefused else { return false }
        let entry = JournalEntry(time: lastTime, change: .unlock(directories.map(FileLock.names)))
        journal.append(entry, directories, .done, isRecoverable: true)
        return true
    }
    /// Forgets directories whose delegations have been returned.
    package mutating func gave(_ directories: [InodeID], now: Instant) {
        kernelLeases = kernelLeases.filter { now < $0.value }
        for directory in directories where returning.remove(directory) != nil {
            let end = cacheEnd(of: directory, now: now)
            if now < end { kernelLeases[directory] = end }
            delegations[directory] = nil
            writingThrough.remove(directory)
            partial.filters[directory] = nil
            tree.forget(directory, of: session)
        }
        if preexisting.count > 2 * tree.inodeCount { preexisting = preexisting.filter(tree.knows) }
    }

    // MARK: Changes

    /// Applies a change locally, if the delegations cover it. `isRecoverable`: the masters would
    /// reconstruct its effect if the session ended. `terms` are required if there is a `leaseNeed`.
    package mutating func make(
        _ change: Change, at time: Timestamp, now: Instant, isRecoverable: Bool = false,
        terms: LeaseTerms? = nil, by author: Author? = nil
    ) -> Local<Outcome> {
        guard session != .none, !isRefused, change.isForJournals else { return .masters }
        guard missingName(of: change) == nil else { return .masters }
        let touched = tree.touched(by: change)
        guard !touched.isEmpty, tree.mayExecute(change, by: session) else { return .masters }
        if isForMasters(change, touched, terms) { return .masters }
        let sets = terms?.sets ?? sets
        if let terms { tree.learn(barrier: terms.barrier) }
        // The partial tree knows only the first chunk of a file.
        if case .allocate(_, let first, let chosen) = change,
            first > 0 || chosen.count > 1 || sets.isEmpty
        {
            return .masters
        }
        if tree.mayClose(change, by: session) || spreadsOpenFile(change) { return .masters }
        // The sets may hold data beyond the end that an earlier client never reported.
        if case .lock(let wish, _) = change, wish.flavour == .end,
            moving[wish.inode] != nil || wish.isExclusive && preexisting.contains(wish.inode)
        {
            return .masters
        }
        // These are loops because a closure would copy the whole cache.
        for inode in touched where !serves(inode) { return .masters }
        for inode in touched where !use(inode, now) { return serves(inode) ? .later : .masters }
        guard journal.count < Limits.journalLength else { return .later }
        if case .lock(let wish, _) = change, let held = tree.obstacle(to: wish, of: session) {
            // Linux releases an flock before it requests the other mode.
            if wish.flavour == .flock, tree.locks.hasLock(like: wish, session) {
                write(.unlock([wish]), at: time)
            }
            return .done(.held(held.session, held.lock))
        }
        if terms != nil, case .lock(let wish, _) = change { noteEnd(of: wish.inode) }
        guard let whole = complete(change, sets: sets) else { return isOff ? .masters : .later }
        let outcome = write(whole, at: time, isRecoverable: isRecoverable, by: author)
        if case let end = cacheEnd(ofNamesMovedBy: whole, now: now), now < end {
            for place in whole.places { extendCache(of: place.parent, to: end) }
        }
        guard case .created(let attributes, _) = outcome, case .create(let creation) = whole else {
            return .done(outcome)
        }
        if creation.isHeld { delegations[attributes.inode] = Delegation(now: now) }
        if case .create(let asked) = change, asked.isOpen {
            opens[attributes.inode] = Opens(local: 1)
        }
        if creation.kind == .file { renewPlacements(after: creation, sets, at: time, now) }
        return .done(outcome)
    }

    /// Removes the placement that a new file has consumed, and journals those of later files.
    private mutating func renewPlacements(
        after creation: Creation, _ sets: [SetID], at time: Timestamp, _ now: Instant
    ) {
        if let used = creation.inode.flatMap({ placements.take($0) }), used.set == creation.set,
            used.number <= told
        {
            journal.notePlacedBirth()
        }
        guard placing.isAllowed, !sets.isEmpty else { return }
        for _ in 0..<placements.shortage(isCertain: placing.isCertain, now: now) {
            guard let inode = tree.unplacedReservation else { return }
            let set = next(of: sets)
            guard write(.lock(.placement(of: inode, in: set)), at: time).isSuccess else { return }
            placements.add(.init(inode: inode, set: set, number: made))
        }
    }

    /// Adds the choices that the leader would make. Returns nil if no reserved inode is left.
    private func complete(_ change: Change, sets: [SetID]) -> Change? {
        func holders(_ parent: InodeID, _ name: [UInt8], _ asked: [SessionID]) -> [SessionID] {
            guard let inode = tree.child(parent, name) else { return [] }
            return opens[inode] == nil && asked.isEmpty ? [] : [session]
        }
        switch change {
        case .create(var creation):
            let placed = creation.kind == .file ? placements.next : nil
            guard let inode = placed?.inode ?? tree.unplacedReservation else { return nil }
            creation.inode = inode
            creation.isOpen = false
            creation.isHeld = creation.kind == .directory && delegations.count < Limits.rights
            if creation.kind == .file, !sets.isEmpty { creation.set = next(of: sets) }
            // The leader may have withdrawn the set, or the file may be in another volume.
            if let placed, sets.contains(placed.set) { creation.set = placed.set }
            return .create(creation)
        case .allocate(let inode, _, _): return .allocate(inode, first: 0, sets: [next(of: sets)])
        case .unlink(let parent, let name, let own, _):
            return .unlink(
                parent: parent, name: name, holders: holders(parent, name, own), by: change.remover)
        case .rename(
            let parent, let name, let newParent, let newName, let flags, let own, var left, _):
            if left != nil {
                guard let inode = tree.unplacedReservation else { return nil }
                left?.inode = inode
            }
            return .rename(
                parent: parent, name: name, newParent: newParent, newName: newName, flags: flags,
                holders: holders(newParent, newName, own), whiteout: left, by: change.remover)
        default: return change
        }
    }

    /// Replaces the replica sets in which new files begin.
    package mutating func placeNewFiles(in sets: [SetID]) {
        if !sets.isEmpty { (self.sets, isPlacedByReports) = (sets, true) }
    }

    /// The replica set for the first chunk of the next file.
    private func next(of sets: [SetID]) -> SetID {
        sets[Int(made / Self.filesPerSet % UInt64(sets.count))]
    }

    @discardableResult mutating func write(
        _ change: Change, at time: Timestamp, isRecoverable: Bool = false, by author: Author? = nil
    ) -> Outcome {
        // Inodes from before a correction of the date must not date new ones (M23).
        let isCorrected = lastTime > time + Limits.clockTolerance
        lastTime = isCorrected ? time : max(lastTime + Interval(nanoseconds: 1), time)
        let entry = JournalEntry(time: lastTime, change: change, author: author)
        let touched = tree.touched(by: change)
        let outcome = tree.execute(entry, by: session)
        guard outcome.isSuccess else { return outcome }
        partial.used?.formUnion(touched)
        for gone in touched where !tree.knows(gone) {
            preexisting.remove(gone)
            guard delegations.removeValue(forKey: gone) != nil else { continue }
            partial.filters[gone] = nil
            recalled.remove(gone)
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
    /// An unconfirmed change, and the inode whose owner would notice its loss.
    package func entry(_ number: UInt64) -> (change: Change, affected: InodeID?) { journal[number] }
    /// The inodes that would lose a change if the session ended now.
    package var unconfirmed: [InodeID] {
        journal.affectedInodes.filter { !isTransient($0) }.sorted()
    }
    /// The directories whose names those changes affect.
    package var unconfirmedDirectories: [InodeID] {
        Set((told..<made).flatMap { journal[$0 + 1].change.places.map(\.parent) }).sorted()
    }
    /// Whether the journal both creates and removes the inode, so that its loss costs nothing.
    package func isTransient(_ inode: InodeID) -> Bool {
        journal.births[inode] != nil && ((try? tree.attributes(of: inode))?.links ?? 0) == 0
    }

    /// The number of the last change that waits for no data (K63).
    package var sendable: UInt64 { journal.sendable }
    package var awaitsData: Bool { journal.awaitsData }
    /// Keeps all later changes from the masters until the dependency on a closed file's data ends
    /// or is cancelled. Returns false if that is not possible now.
    package mutating func beginDependency(on file: InodeID) -> Bool {
        chunkMoves == 0 && serves(file) && journal.beginDependency(on: file)
    }
    package mutating func endDependency(on file: InodeID, isStored: Bool) {
        journal.endDependency(on: file, isStored: isStored)
    }
    package mutating func cancelDependency(on file: InodeID) { journal.cancelDependency(on: file) }

    private var needsInodes: Bool {
        !isOff && !isReserving && tree.delegations.reservations.count < Self.fewInodes
            && (journal.count == 0 || lastReservation != told)
    }

    /// The next journal batch or inode reservation. The caller must pass its outcome to `answered`.
    package mutating func nextRequest() -> Change? {
        guard session != .none else { return nil }
        if needsInodes {
            (isReserving, lastReservation) = (true, told)
            return .reserve(UInt32(Limits.reservedInodes - tree.delegations.reservations.count))
        }
        // The masters refuse this entry, and so expire the session and fence it (K16).
        if journal.isBlockedByLoss {
            return .journal([JournalEntry(time: lastTime, change: .closeSession)])
        }
        return journal.hasBatch ? .journal(journal.takeBatch()) : nil
    }

    /// Applies the outcome of a request. Returns false if the session has ended.
    package mutating func answered(_ request: Change, _ outcome: Outcome) -> Bool {
        switch (request, outcome) {
        case (.reserve, .reserved(let reservation)):
            isReserving = false
            tree.take(reservation, for: session)
            isOff = reservation.inodes.isEmpty && !journal.usesReservedInode
            // Later sets come with the space reservations, which account for the servers that this
            // client can reach.
            if !isPlacedByReports { sets = reservation.sets.map(\.configuration.set) }
        case (.journal, .done): journal.confirmBatch()
        case (.reserve, .failed): isReserving = false
        case (.journal, .failed(let error)): journal.failBatch(error)
        default: return false
        }
        return true
    }
}
