// What a client answers and changes by itself (K1): the directories that it has, with their files,
// and the journal of what it did there.
//
//   a directory   event                                             next
//   (none)        made here, or at the masters with its right       held: served from here
//   held          others want it, a change goes beyond it, or it    leaving: the masters are asked
//                 is not used any more
//   leaving       all of it was told, its files' content is safe,   (none)
//                 and it was given back
//   any           the session is over                               (none): what was not told
//                                                                   is lost
//
// Invariants:
//  1. The journal is told in its order, one batch at a time, so what remains of a client that died
//     is a prefix of what it did.
//  2. What is in the part of the namespace was decided by the masters' rules, and they decide the
//     same.
//  3. Who waits for a directory that leaves waits for the masters alone: no call does while it
//     holds the directory (`enter`).

package import Base
import FileTree

/// What became of a call here.
package enum Local<Value: Sendable>: Sendable {
    case done(Value)
    /// It is the masters' to say, after everything was told that came before.
    case masters
    /// Soon: the journal is full, or somebody asks the masters about it.
    case later
}

/// The state of one session; nothing is held before `begin`.
package struct DelegationCache: Sendable {
    /// So many files in a row begin in one set: they travel together.
    private static let filesPerSet: UInt64 = 16
    /// More inodes are reserved when fewer are left.
    private static let fewInodes = Limits.reservedInodes / 2

    /// So long the kernel may believe what it was told of a directory that is here: its names, and
    /// attributes. Others wait for that when they want it: then it is no more than `ls -l` or the
    /// walk of a path needs, for a minute after the last time.
    private static let belief = Interval.seconds(1)
    private static let briefBelief = Interval.milliseconds(30)
    private static let caution = Interval.seconds(60)
    /// The kernel counts in ticks, of 10 ms at most, and rounds up.
    private static let tick = Interval.milliseconds(10)

    struct Right {
        var used: Instant
        /// Calls that rely on it.
        var users = 0
        /// Until then the kernel may believe what such calls told it.
        var believed = Instant.zero
    }
    package private(set) var session = SessionID.none
    var part = FileTree.partial
    var rights: [InodeID: Right] = [:]
    private var going: Set<InodeID> = []
    /// When others wanted something last.
    private var recalledAt: Instant?
    var opens: [InodeID: Int] = [:]
    /// Directories, and files without a name, that somebody asks the masters about.
    var closed: Set<InodeID> = []
    /// Files whose names or homes are about to change: the ends of these stay closed.
    var moving: [InodeID: Int] = [:]
    /// Files that came with a directory: others may have changed them before.
    private var older: Set<InodeID> = []
    /// What was asked of the masters about a directory since a time, which may be still to come.
    private struct Interest {
        var uses = 0
        var since: Instant
        /// When a copy was asked for, and how many names it would have had.
        var copied: Instant?
        var names: UInt64 = 0
        var isWorthNames: Bool { UInt64(uses * DelegationCache.namesPerQuestion) >= names }
    }
    private var interests: [InodeID: Interest] = [:]
    private static let worth = 4
    /// To copy so many names costs the masters as much as a question.
    fileprivate static let namesPerQuestion = 64
    private static let memory = Interval.seconds(5)
    private static let patience = Interval.seconds(30)
    private static let idle = Interval.seconds(1)
    /// The same around a directory that others want: they mostly go on to what is in it or beside.
    private static let idleAround = Interval.milliseconds(100)
    private static let mostInterests = 16_384
    private var sets: [SetID] = []
    private var isPlacedByGrants = false
    /// The cell wants every change on disk before it is answered.
    package private(set) var isOff = false
    private var isReserving = false
    /// The masters' disks were full when they were last told.
    package private(set) var isRefused = false

    private var journal: [JournalEntry] = []
    /// The last change of an inode that was not told, and what each entry of the journal changed.
    var changes: [InodeID: UInt64] = [:]
    private var subjects: [[InodeID]] = []
    /// For each entry, the inode whose owner would notice if the entry were lost.
    private var affected: [InodeID?] = []
    /// Files that were made, or got their first chunk, and not told.
    private var births: [InodeID: UInt64] = [:]
    /// Of the journal's first entries, those that are being told.
    private var flying = 0
    /// Changes that were ever made here, and those that the masters have.
    package private(set) var made: UInt64 = 0
    package private(set) var told: UInt64 = 0
    /// Changes up to here are waited for.
    private var wanted: UInt64 = 0
    /// No change here is older than what it changes.
    private(set) var lastTime = Timestamp.zero

    /// Without a session.
    package init() {}

    /// Goes on in a session that has nothing yet; what was not told is lost with the one before.
    package mutating func begin(_ session: SessionID) {
        let numbers = made
        self = DelegationCache()
        self.session = session
        part = FileTree.partial
        (made, told) = (numbers, numbers)
    }

    // MARK: Rights

    /// Whether an inode is served from here.
    package func serves(_ inode: InodeID) -> Bool {
        guard session != .none, part.isHeld(inode, by: session) else { return false }
        guard let home = part.home(of: inode) else { return true }
        return !going.contains(home)
    }
    /// The masters know all that was done to an inode when they were told of so many changes.
    package func lastChange(of inode: InodeID) -> UInt64 { changes[inode] ?? 0 }
    /// The masters know of a file when they were told of so many changes.
    package func birth(of inode: InodeID) -> UInt64 { births[inode] ?? 0 }
    package func knows(_ inode: InodeID) -> Bool { part.knows(inode) }
    /// Whether a file may be newer than the masters are told, or longer too.
    package func isEndOpen(of inode: InodeID, isLonger: Bool) -> Bool {
        moving[inode] == nil && part.isEndOpen(inode, by: session, isLonger: isLonger)
    }
    /// The masters gave a file a place.
    package mutating func learn(_ layout: Layout) { part.learn(layout) }
    /// The directory that a file is served with.
    package func home(of inode: InodeID) -> InodeID? { part.home(of: inode) }
    /// Directories that it has, and of these those that leave.
    package var counts: (held: Int, leaving: Int) { (rights.count, going.count) }

    /// The masters made a directory with its right, unless it got lists from the one above.
    package mutating func granted(_ directory: Attributes, now: Instant) {
        guard !directory.flags.contains(.accessList) else { return }
        part.take(directory, for: session)
        rights[directory.inode] = Right(used: now)
    }
    /// The masters gave it one that was there already: the content is as of the grant.
    package mutating func granted(
        _ directory: Attributes, _ content: DirectoryContent, now: Instant
    ) {
        part.take(directory, content, for: session)
        let times = content.names.compactMap(\.entry.attributes?.changed)
        lastTime = times.reduce(max(lastTime, directory.changed), max)
        rights[directory.inode] = Right(used: now)
        older.formUnion(content.names.lazy.map(\.entry.inode))
    }
    /// Whether nobody else can have changed a file since it was made.
    package func isAlone(_ inode: InodeID) -> Bool { serves(inode) && !older.contains(inode) }

    /// The masters were asked so often about a directory that it is worth having: true once, and
    /// then not for half a minute, whatever became of it.
    package mutating func isWorthHaving(
        _ directory: InodeID, uses: Int, now: Instant
    ) -> Bool {
        guard session != .none, rights[directory] == nil else { return false }
        if interests.count >= Self.mostInterests { interests = [:] }
        var interest = interests[directory] ?? Interest(since: now)
        guard interest.since <= now else { return false }
        if now - interest.since > Self.memory { interest = Interest(since: now) }
        interest.uses += uses
        let isWorth = interest.uses >= Self.worth
        interests[directory] = isWorth ? Interest(since: now + Self.patience) : interest
        return isWorth && mayHoldMore && directory != .root
            && part.inodeCount < Limits.heldInodes / 2
    }
    /// The same for a copy, where it can't be had: true at most once a second.
    package mutating func isWorthCopying(_ directory: InodeID, now: Instant) -> Bool {
        guard var interest = interests[directory], interest.since > now else { return false }
        defer { interests[directory] = interest }
        interest.uses += 1
        guard interest.copied.map({ now - $0 >= Self.idle }) ?? true, interest.isWorthNames
        else { return false }
        interest.copied = now
        return true
    }
    /// Whether a copy is worth it with so many names; else it is when more was asked about them.
    package mutating func isWorthCopying(_ directory: InodeID, names: UInt64) -> Bool {
        guard var interest = interests[directory] else { return true }
        interest.names = names
        if !interest.isWorthNames { interest.copied = nil }
        interests[directory] = interest
        return interest.isWorthNames
    }
    /// A directory that the masters have to change, if it is worth having. What others are here,
    /// and must not be given back for it, makes it so.
    package mutating func wish(for change: Change, now: Instant) -> InodeID? {
        let touched = part.touched(by: change)
        let missing = touched.filter { !serves($0) }
        if missing.count == 1, touched.count > 1, part.home(of: missing[0]) == missing[0] {
            return isWorthHaving(missing[0], uses: Self.worth, now: now) ? missing[0] : nil
        }
        guard let directory = change.directory else { return nil }
        return isWorthHaving(directory, uses: 2, now: now) ? directory : nil
    }
    /// A new directory may come with its right.
    package var mayHoldMore: Bool { session != .none && !isOff && rights.count < Limits.rights }

    /// A call relies on what is here of an inode until it leaves the directory that this returns;
    /// nil: the masters have to be asked.
    package mutating func enter(_ inode: InodeID) -> InodeID? {
        guard serves(inode), let home = part.home(of: inode), !closed.contains(home) else {
            return nil
        }
        rights[home]?.users += 1
        return home
    }
    /// `belief`: so long the kernel may believe what the call told it.
    package mutating func leave(
        _ directory: InodeID, now: Instant, belief: Interval = .zero
    ) {
        rights[directory]?.users -= 1
        guard belief > .zero, let believed = rights[directory]?.believed else { return }
        rights[directory]?.believed = max(believed, now + belief + Self.tick)
    }
    /// How long it may believe what it is told now.
    package func belief(now: Instant) -> Interval {
        let isWanted = recalledAt.map { now - $0 < Self.caution } ?? false
        return isWanted ? Self.briefBelief : Self.belief
    }

    /// What an inode comes and goes with: a directory, or itself if it has names in several.
    func right(over inode: InodeID) -> InodeID { part.home(of: inode) ?? inode }

    /// What is said of an inode comes from the masters until `open`; nil: somebody else does so.
    /// What is not served from here needs nothing of it.
    package mutating func close(_ inode: InodeID) -> Bool? {
        guard serves(inode) else { return false }
        return closed.insert(right(over: inode)).inserted ? true : nil
    }
    package mutating func open(
        _ inode: InodeID, learning attributes: Attributes?, _ layout: Layout?
    ) {
        closed.remove(right(over: inode))
        if let attributes {
            part.learn(attributes)
            lastTime = max(lastTime, attributes.changed)
        }
        if let layout { part.learn(layout) }
    }

    /// These go back, as soon as they can: others want them. So do all that were idle: who walks
    /// through a tree does not have to wait for each of its directories. Returns those that are not
    /// here, and were not removed here without the masters knowing it.
    package mutating func recall(_ directories: [InodeID], now: Instant) -> [InodeID] {
        guard !directories.isEmpty else { return [] }
        recalledAt = now
        going.formUnion(directories.filter { rights[$0] != nil })
        let parents = Set(directories + directories.compactMap { try? part.parent(of: $0) })
        for (directory, right) in rights where right.users == 0 {
            let isNear = (try? part.parent(of: directory)).map(parents.contains) ?? false
            if now - right.used > (isNear ? Self.idleAround : Self.idle) {
                going.insert(directory)
            }
        }
        return directories.filter { rights[$0] == nil && changes[$0] == nil }
    }
    /// Those that nobody used since a time go back; all, if more is known here than there may be.
    package mutating func dismiss(
        unusedSince time: Instant, atMost count: Int = Limits.heldInodes
    ) {
        let isFull = part.inodeCount > count
        for (directory, right) in rights where right.users == 0 {
            if isFull || right.used < time { going.insert(directory) }
        }
    }
    /// What a change touches that is neither all here nor all elsewhere goes back first.
    package mutating func giveWay(to change: Change) -> Bool {
        let homes = part.touched(by: change).compactMap { part.home(of: $0) }
        var isHere = false
        for home in homes where rights[home] != nil {
            going.insert(home)
            isHere = true
        }
        return isHere
    }

    /// Directories that nobody relies on any more, not even the kernel, and that leave.
    package func leaving(now: Instant) -> [InodeID] {
        going.isEmpty
            ? []
            : going.filter { directory in
                guard let right = rights[directory] else { return false }
                return right.users == 0 && !closed.contains(directory) && right.believed <= now
            }.sorted()
    }
    /// They were given back.
    package mutating func gave(_ directories: [InodeID]) {
        for directory in directories where going.remove(directory) != nil {
            rights[directory] = nil
            part.forget(directory, of: session)
            if rights.isEmpty { older = [] }
        }
    }

    // MARK: Changes

    /// Makes a change here, if all that it touches is. `isRecoverable`: the masters would
    /// reconstruct its effect if the session ended.
    package mutating func make(
        _ change: Change, at time: Timestamp, now: Instant, isRecoverable: Bool = false
    ) -> Local<Outcome> {
        guard session != .none, !isRefused, change.isForJournals else { return .masters }
        let touched = part.touched(by: change)
        guard !touched.isEmpty, part.mayExecute(change, by: session) else { return .masters }
        // Only where a file begins is known here.
        if case .allocate(_, let first, let wanted) = change,
            first > 0 || wanted.count > 1 || sets.isEmpty
        {
            return .masters
        }
        if part.mayClose(change, by: session) { return .masters }
        // The sets may have more of it that an earlier client wrote, and never told anybody of.
        if case .lock(let wish, _) = change, wish.flavour == .end,
            moving[wish.inode] != nil || wish.isExclusive && older.contains(wish.inode)
        {
            return .masters
        }
        // Loops: a closure would get a copy of all that is here.
        for inode in touched where !serves(inode) { return .masters }
        for inode in touched where !use(inode, now) { return .later }
        guard journal.count < Limits.journalLength else { return .later }
        if case .lock(let wish, _) = change, let held = part.obstacle(to: wish, of: session) {
            // Linux gives up a whole file's lock before it asks for another kind of it.
            if wish.flavour == .flock, part.locks.hasLock(like: wish, session) {
                write(.unlock([wish]), at: time)
            }
            return .done(.held(held.session, held.lock))
        }
        guard let whole = complete(change) else { return isOff ? .masters : .later }
        let outcome = write(whole, at: time, isRecoverable: isRecoverable)
        guard case .created(let attributes, _) = outcome, case .create(let creation) = whole else {
            return .done(outcome)
        }
        if creation.isHeld { rights[attributes.inode] = Right(used: now) }
        if case .create(let asked) = change, asked.isOpen { opens[attributes.inode] = 1 }
        return .done(outcome)
    }

    /// Adds what the leader would choose; nil: there is no inode for it now.
    private func complete(_ change: Change) -> Change? {
        func holders(_ parent: InodeID, _ name: [UInt8], _ asked: [SessionID]) -> [SessionID] {
            guard let inode = part.child(parent, name) else { return [] }
            return opens[inode] == nil && asked.isEmpty ? [] : [session]
        }
        switch change {
        case .create(var creation):
            guard let inode = part.delegations.reservations.next else { return nil }
            creation.inode = inode
            creation.isOpen = false
            creation.isHeld = creation.kind == .directory && rights.count < Limits.rights
            if creation.kind == .file, !sets.isEmpty { creation.set = nextSet }
            return .create(creation)
        case .allocate(let inode, _, _): return .allocate(inode, first: 0, sets: [nextSet])
        case .unlink(let parent, let name, let own):
            return .unlink(parent: parent, name: name, holders: holders(parent, name, own))
        case .rename(
            let parent, let name, let newParent, let newName, let flags, let own, var left):
            if left != nil {
                guard let inode = part.delegations.reservations.next else { return nil }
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

    /// Where the next file begins.
    private var nextSet: SetID { sets[Int(made / Self.filesPerSet % UInt64(sets.count))] }

    @discardableResult mutating func write(
        _ change: Change, at time: Timestamp, isRecoverable: Bool = false
    ) -> Outcome {
        lastTime = max(lastTime + Interval(nanoseconds: 1), time)
        let entry = JournalEntry(time: lastTime, change: change)
        var touched = part.touched(by: change)
        let outcome = part.execute(entry, by: session)
        guard outcome.isSuccess else { return outcome }
        for gone in touched where rights[gone] != nil && !part.knows(gone) {
            rights[gone] = nil
            going.remove(gone)
        }
        journal.append(entry)
        made += 1
        if case .created(let attributes, _) = outcome {
            touched.append(attributes.inode)
            births[attributes.inode] = made
        }
        if case .allocate(let inode, _, _) = change { births[inode] = made }
        for inode in touched { changes[inode] = made }
        subjects.append(touched)
        affected.append(isRecoverable ? nil : change.affected(of: touched))
        return outcome
    }

    // MARK: Telling

    /// What was done up to now is waited for.
    package mutating func hurry() { wanted = made }
    /// Whether somebody waits for what was not told.
    package var isUrgent: Bool { wanted > told || journal.count >= Limits.journalBatch }
    /// The number of changes that the masters have not confirmed.
    package var untold: Int { Int(made - told) }
    /// The inodes that would lose a change if the session ended now. A file that was created and
    /// removed again loses nothing.
    package var unconfirmed: [InodeID] {
        Set(affected.compactMap(\.self)).filter { inode in
            let isRemoved = ((try? part.attributes(of: inode))?.links ?? 0) == 0
            return !isRemoved || births[inode] == nil
        }.sorted()
    }
    /// Whether `nextRequest` has something to say.
    package var hasRequest: Bool {
        session != .none && (flying == 0 && !journal.isEmpty || needsInodes)
    }
    private var needsInodes: Bool {
        !isOff && !isReserving && part.delegations.reservations.count < Self.fewInodes
    }

    /// What is to be told or asked now; each has to be `answered`.
    package mutating func nextRequest() -> Change? {
        guard session != .none else { return nil }
        if needsInodes {
            isReserving = true
            return .reserve(UInt32(Limits.reservedInodes - part.delegations.reservations.count))
        }
        guard flying == 0, !journal.isEmpty else { return nil }
        var bytes = 0
        for entry in journal.prefix(Limits.journalBatch) {
            bytes += entry.change.weight
            if flying > 0, bytes > Limits.journalBytes { break }
            flying += 1
        }
        return .journal(Array(journal.prefix(flying)))
    }

    /// The answer to a request; false: the session is over.
    package mutating func answered(_ request: Change, _ outcome: Outcome) -> Bool {
        switch (request, outcome) {
        case (.reserve, .reserved(let reservation)):
            isReserving = false
            part.take(reservation, for: session)
            isOff = part.delegations.reservations.count == 0
            // Later sets come with the space grants, which know whom this client can reach.
            if !isPlacedByGrants { sets = reservation.sets.map(\.configuration.set) }
        case (.journal, .done):
            for inode in subjects.prefix(flying).joined() {
                let through = told + UInt64(flying)
                if let last = changes[inode], last <= through { changes[inode] = nil }
                if let birth = births[inode], birth <= through { births[inode] = nil }
            }
            subjects.removeFirst(flying)
            affected.removeFirst(flying)
            journal.removeFirst(flying)
            told += UInt64(flying)
            flying = 0
            isRefused = false
        case (.reserve, .failed): isReserving = false
        case (.journal, .failed(let error)):
            // It is told again. While the masters' disks are full, they refuse new changes.
            flying = 0
            isRefused = error == .noSpace
        default: return false
        }
        return true
    }
}

extension Change {
    /// The directory in which it changes names, if it is one.
    fileprivate var directory: InodeID? {
        switch self {
        case .create(let creation): creation.parent
        case .unlink(let parent, _, _), .removeDirectory(let parent, _): parent
        case .rename(let parent, _, let newParent, _, _, _, _) where parent == newParent: parent
        default: nil
        }
    }
    /// The inode that the change is about, given the inodes that it touched or created; nil for
    /// changes that leave no trace after the session.
    fileprivate func affected(of touched: [InodeID]) -> InodeID? {
        switch self {
        case .lock, .unlock, .allocate, .releaseOrphans: nil
        case .link: touched.first
        case .rename: touched.dropFirst(2).first
        default: touched.last
        }
    }

    /// About how many bytes it takes in the log.
    fileprivate var weight: Int {
        switch self {
        case .create(let creation): 100 + creation.name.count + creation.target.count
        case .setExtendedAttribute(_, _, let value, _): 400 + value.count
        case .lock, .unlock: 100
        case .extend(let files, let numbers): 32 + 28 * files.count + 16 * numbers.count
        case .releaseOrphans(let inodes): 32 + 8 * inodes.count
        default: 600
        }
    }
}
