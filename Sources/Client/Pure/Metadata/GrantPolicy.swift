// When a client requests leases (K17) and delegations (K1).
//
//  - The first read of a directory requests a lease, and the second change a delegation. A
//    delegation that was just returned counts as the first change.
//  - A change of this client ends its lease, so it requests another only after a few more reads.
//  - Each request to the masters raises the size limit of a grant by `namesPerRequest` entries, so
//    a large directory is granted only after more use. A listing has no such limit.
//  - A client that lists a directory and then its child is walking a tree. Its requests then cover
//    the following directories too. So do those of a client whose lookups have needed many leases.

package import Base

package struct GrantPolicy: Sendable {
    /// A read of a directory.
    package enum Read: Sendable {
        case lookup([UInt8])
        case listing, attributes
    }
    /// Counts changes. Refused requests are repeated at doubling intervals.
    private struct Changes {
        private(set) var count: Int
        private var next = 2

        init(count: Int = 0) { self.count = count }

        /// Returns whether a request is due.
        mutating func add(_ weight: Int) -> Bool {
            count += weight
            guard count >= next else { return false }
            next = count + min(count, 256)
            return true
        }
    }
    private struct Use {
        var last: Instant
        /// The number of reads; a change by this client resets it to `-readsPerChange`.
        var reads = 0
        var changes = Changes()
        /// A lookup has found the directory delegated to another client.
        var isRecalled = false
        var wasLeased = false
        /// The top directory of the walk that has reached this one, and when it did.
        var walk: (top: InodeID, at: Instant)?
    }
    private struct Walk {
        /// The directories that it has recently listed or leased.
        var directories: [InodeID] = []
        var changes = Changes()
    }

    private static let namesPerRequest = 128
    /// After its own change, the client makes this many reads before it requests a lease.
    private static let readsPerChange = 4
    /// A program takes its next step within this time; a person does not.
    private static let step = Interval.seconds(1)
    private static let memory = Interval.seconds(5)
    private static let capacity = 65_536
    private static let mostWalks = 256
    /// After this many leases for lookups within a step, the next one begins a batch.
    private static let leasesPerBatch = 6

    private var uses: [InodeID: Use] = [:]
    private var walks: [InodeID: Walk] = [:]
    private var lastReturn: Instant?
    /// The number of directories that lookups have leased one by one since a time.
    private var singleLeases = (count: 0, since: Instant.zero)

    package init() {}

    private mutating func update<Value>(
        _ directory: InodeID, _ now: Instant, _ body: (inout Use) -> Value
    ) -> Value {
        if uses.count >= Self.capacity { uses = [:] }
        var use =
            uses[directory].flatMap { now - $0.last < Self.memory ? $0 : nil } ?? Use(last: now)
        use.last = now
        defer { uses[directory] = use }
        return body(&use)
    }

    /// Records a page of a listing, wherever it came from.
    package mutating func noteListing(
        of directory: InodeID, isFirstPage: Bool, subdirectories: [InodeID], now: Instant
    ) {
        let top = update(directory, now) { use in
            let top = use.walk.flatMap { now - $0.at < Self.memory ? $0.top : nil } ?? directory
            use.walk = (top, now)
            return top
        }
        if isFirstPage {
            // A repeated walk finds its directories leased, and would not learn of them in advance.
            if top == directory { walks[top]?.changes = Changes() }
            add([directory], toWalk: top)
        }
        for child in subdirectories { update(child, now) { $0.walk = (top, now) } }
    }
    private mutating func add(_ directories: [InodeID], toWalk top: InodeID) {
        if walks.count >= Self.mostWalks, walks[top] == nil { walks = [:] }
        walks[top, default: Walk()].directories += directories
        if walks[top]?.directories.count ?? 0 > 2 * Limits.grantedDirectories {
            walks[top]?.directories.removeFirst(Limits.grantedDirectories)
        }
    }

    /// Counts a read that needs the masters. Returns the lease to request with it, if any.
    package mutating func lease(for directory: InodeID, _ read: Read, now: Instant)
        -> (names: Int, isWalk: Bool)?
    {
        // The attributes of a recalled directory wait for its return, so its lease costs no time.
        // A walk requests its leases with the listing, in a batch.
        if case .attributes = read, uses[directory].map({ $0.isRecalled && $0.walk == nil }) != true
        {
            return nil
        }
        let isBatchDue =
            singleLeases.count >= Self.leasesPerBatch && now - singleLeases.since < Self.step
        return update(directory, now) { use in
            use.isRecalled = false
            if case .listing = read {
                let isWalk = use.walk.map { $0.top != directory && now - $0.at < Self.step }
                return (Limits.heldNames, isWalk ?? false)
            }
            use.reads += 1
            guard use.reads > 0 else { return nil }
            let isWalk = if case .lookup = read { isBatchDue && !use.wasLeased } else { false }
            return (min(use.reads * Self.namesPerRequest, Limits.heldNames), isWalk)
        }
    }
    /// The first of the leased directories was requested; the others follow it in its walk.
    package mutating func noteLeases(_ directories: [InodeID], now: Instant) {
        guard let first = directories.first else { return }
        let (walk, isNew) = update(first, now) { use in
            use.reads = 0
            return (use.walk, !exchange(&use.wasLeased, with: true))
        }
        if directories.count > 1 || now - singleLeases.since >= Self.step {
            singleLeases = (0, now)
        }
        if isNew, directories.count == 1 { singleLeases.count += 1 }
        guard let top = walk?.top, directories.count > 1 else { return }
        // The walk has left most of its earlier directories behind.
        let recent = walks[top]?.directories.suffix(16) ?? []
        walks[top]?.directories = Array(recent)
        add(directories, toWalk: top)
        for directory in directories { update(directory, now) { $0.walk = (top, now) } }
    }
    /// A lookup has found the directory delegated to another client, and has started its recall.
    package mutating func noteRecall(of directory: InodeID, now: Instant) {
        update(directory, now) { $0.isRecalled = true }
    }
    /// A change of this client has ended its lease of the directory, or would end one.
    package mutating func noteChange(in directory: InodeID, now: Instant) {
        update(directory, now) { $0.reads = -Self.readsPerChange }
    }

    /// Records returned delegations, so that the next change requests each of them again.
    package mutating func noteReturn(of directories: [InodeID], now: Instant) {
        lastReturn = now
        for directory in directories {
            update(directory, now) { ($0.reads, $0.changes) = (0, Changes(count: 1)) }
        }
    }
    /// Whether another client is likely to need a new file soon. This is true once after each
    /// return of a delegation.
    package mutating func expectsRecall(now: Instant) -> Bool {
        lastReturn.take().map { now - $0 < Self.step } ?? false
    }

    /// Counts a change that needs the masters; an urgent one counts twice. Returns the delegations
    /// to request before it, if any.
    package mutating func delegations(
        for directory: InodeID, isUrgent: Bool, endsLeases: Bool = true, now: Instant
    )
        -> (directories: [InodeID], names: Int)?
    {
        if endsLeases { noteChange(in: directory, now: now) }
        guard directory != .root else { return nil }
        let weight = isUrgent ? 2 : 1
        let (isDue, count, top) = update(directory, now) { use in
            let top = use.walk.flatMap { now - $0.at < Self.memory ? $0.top : nil }
            return (use.changes.add(weight), use.changes.count, top)
        }
        let isWalkDue = top.flatMap { walks[$0]?.changes.add(weight) } ?? false
        guard isDue || isWalkDue else { return nil }
        let walked = top.flatMap { walks[$0]?.directories } ?? []
        var seen: Set<InodeID> = [directory, .root]
        let others = walked.suffix(Limits.grantedDirectories - 1).filter {
            seen.insert($0).inserted
        }
        let names = max(count * Self.namesPerRequest, walked.isEmpty ? 0 : Limits.heldNames)
        return ([directory] + others, names)
    }
    /// The first of the delegated directories was requested.
    package mutating func noteDelegations(_ directories: [InodeID]) {
        guard let first = directories.first else { return }
        if let top = uses[first]?.walk?.top, let walk = walks[top] {
            // The refused directories are requested again, at doubling intervals.
            let granted = Set(directories)
            let refused = walk.directories.filter { !granted.contains($0) }
            walks[top]?.directories = refused
            if granted.count > refused.count { walks[top]?.changes = Changes() }
        }
        for directory in directories { uses[directory]?.changes = Changes() }
    }
}
