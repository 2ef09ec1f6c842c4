// Grants leases (K17) and delegations (K1, K22).
//
// A directory is granted on request, unless another client uses it in a conflicting way or
// `GrantPauses` holds it back. A grant carries the directory's content. A client that walks a tree
// receives the following directories in the same reply.

import Base
import FileTree
import MasterState
import Supervisor
import Wire

extension Sharing {
    /// The number of directory entries that fit into one reply, assuming names of typical length.
    private static let walkNames = min(Limits.grantedNames, DirectoryGrant.contentBytes / 240)

    // MARK: Leases

    /// Registers the leases that the query may receive. Returns a conflict if the query must wait.
    mutating func beginLeases(
        _ lease: LeaseRequest, for queued: inout QueuedQuery, _ context: MasterContext
    )
        -> Conflict?
    {
        let (session, first, tree) = (queued.session, lease.directory, context.metadata.tree)
        guard lease.leader == leases.term, context.metadata.mayRead(first, session),
            let size = try? tree.attributes(ofShared: first).size,
            size <= lease.names || lease.names == 0,
            !leasePauses.isPaused(first, now: context.now)
        else { return nil }
        var conflict = recall(tree.foreignDelegation(over: [first], of: session), context)
        if conflict == nil, let file = tree.child(first, lease.name), tree.home(of: file) != file {
            conflict = recall(tree.foreignDelegation(over: [file], of: session), context)
        }
        let walk = lease.isWalk ? walk(from: first, for: session, context) : []
        for (directory, isBelow) in walk where lease.name.isEmpty {
            let found = recall(tree.foreignDelegation(over: [directory], of: session), context)
            // Wait at most once for the recall of a descendant, and never for that of a sibling.
            if isBelow, queued.request.parkedUntil == nil { conflict = conflict ?? found }
        }
        if let conflict { return conflict }
        guard tree.isLeasable(first) else {
            // Back off, because `isLeasable` visits every entry and is too costly for each lookup.
            leasePauses.noteRecall(of: first, now: context.now)
            return nil
        }
        for directory in [first] + walk.map(\.directory)
        where queued.leases.isEmpty || tree.isLeasable(directory) {
            guard leases.add(directory, number: lease.number, of: session) else { break }
            queued.leases.append(directory)
        }
        return nil
    }

    /// The directories that a depth-first walk visits after `start`: its descendants, and then its
    /// later siblings with theirs. Large, contended and already granted directories are skipped.
    private func walk(from start: InodeID, for session: SessionID, _ context: MasterContext)
        -> [(directory: InodeID, isBelow: Bool)]
    {
        let (tree, now) = (context.metadata.tree, context.now)
        guard let parent = try? tree.parent(of: start),
            let size = try? tree.attributes(of: start).size
        else { return [] }
        var stack = tree.subdirectories(of: parent).drop { $0 != start }.dropFirst().reversed()
            .map { (directory: $0, isBelow: false) }
        stack += tree.subdirectories(of: start).reversed().map { ($0, true) }
        var found: [(directory: InodeID, isBelow: Bool)] = []
        var budget = Self.walkNames - Int(size)
        while budget > 0, found.count < Limits.grantedDirectories - 1, let next = stack.popLast() {
            budget -= 1
            let directory = next.directory
            guard let size = try? tree.attributes(of: directory).size,
                size <= min(budget, Limits.directoryPage),
                !leasePauses.isPaused(directory, now: now),
                !delegationPauses.isPaused(directory, now: now),
                !leases.isLeased(directory, to: session),
                !tree.isHeld(directory, by: session), context.metadata.mayRead(directory, session)
            else { continue }
            budget -= Int(size)
            found.append(next)
            stack += tree.subdirectories(of: directory).reversed().map { ($0, next.isBelow) }
        }
        return found
    }

    /// Builds the grants for a query's leases, once all earlier proposals are applied. Recalls the
    /// leases that cannot be granted. Returns nil if the first lease is among them.
    mutating func grantLeases(of queued: QueuedQuery, _ context: MasterContext) -> [DirectoryGrant]?
    {
        let (session, metadata) = (queued.session, context.metadata)
        var current = queued.leases.filter {
            metadata.tree.isLeasable($0) && metadata.mayRead($0, session)
        }
        if current.first != queued.leases.first { current = [] }
        let isBare =
            if case .session(.lease(let lease)) = queued.query { lease.names == 0 } else { false }
        let grants = DirectoryGrant.all(
            of: current, after: isBare ? .max : 0, for: session, metadata
        ).enumerated()
            .filter { $0 == 0 || $1.content.atEnd }.map(\.1)
        let granted = Set(grants.map(\.attributes.inode))
        for directory in queued.leases where !granted.contains(directory) {
            if leases.recall(directory, from: session) { recalls.notify(session) }
        }
        guard !grants.isEmpty else { return nil }
        if let place = queued.query.lookup,
            let found = try? metadata.tree.lookup(place.parent, place.name)
        {
            noteLookup(of: found, by: session, now: context.now)
        }
        return grants
    }

    mutating func returnLeases(
        _ directories: [InodeID], through number: UInt64, of session: SessionID
    ) {
        leases.remove(directories, through: number, of: session)
    }

    /// Keeps other sessions from changing directories that the holder's kernel still caches.
    mutating func downgrade(
        _ cached: [KernelLease], term: UInt64, of session: SessionID, _ context: MasterContext
    )
        -> Outcome
    {
        guard term == leases.term else { return .held(.none, .names(of: .root)) }
        for lease in cached where context.metadata.tree.isHeld(lease.directory, by: session) {
            leases.add(lease, of: session, now: context.now)
        }
        return .done
    }

    // MARK: Delegations

    /// Restricts the delegations that a change requests, and recalls the leases and delegations
    /// that conflict with the change.
    mutating func checkCaches(before queued: inout QueuedChange, _ context: MasterContext) -> Hold?
    {
        let session = queued.session
        // A request for delegations waits for leases only once, and then omits leased directories.
        if case .delegate(let wanted, let names) = queued.change, queued.request.parkedUntil == nil
        {
            var conflict: Conflict?
            for directory in delegable(wanted, names: Int(names), to: session, context) {
                let found = recallLeases(of: directory, for: session, now: context.now)
                if case .leases? = found { conflict = found }
            }
            if let conflict { return .park(conflict) }
        }
        if let change = restricting(queued.change, of: session, context) {
            queued.change = change
        } else if !queued.isSettled(context) {
            return .refuse(.held(.none, .names(of: .root)))
        }
        return recallConflict(to: queued.change, for: session, context).map(Hold.park)
    }

    /// Removes ungrantable delegations from a change. Returns nil if nothing of the change remains.
    private mutating func restricting(
        _ change: Change, of session: SessionID, _ context: MasterContext
    )
        -> Change?
    {
        let now = context.now
        let isEnabled = context.metadata.tree.delegations.isEnabled == true
        func knowsOpenFiles() -> Bool { files.unknown(now: now).allSatisfy { $0 == session } }
        switch change {
        case .create where isEnabled: return change
        case .create(var creation) where creation.kind == .file:
            creation.isHeld = false
            return .create(creation)
        case .delegate(let wanted, let names):
            guard isEnabled, knowsOpenFiles() else { return nil }
            let uncached = delegable(wanted, names: Int(names), to: session, context).filter {
                [leases] in
                !leases.isLeased($0, now: now)
                    && leases.kernelLeaseEnd(of: $0, beside: session, now: now) == nil
            }
            return uncached.first == wanted.first ? .delegate(uncached, names: 0) : nil
        case .lock(let lock, _) where lock.flavour == .names:
            return knowsOpenFiles() && isDelegable(lock.inode, to: session, names: .max, context)
                ? change : nil
        case .lock(let lock, _) where lock.isFileDelegation:
            return isEnabled && knowsOpenFiles() && isSoleWriter(lock, session, context)
                ? change : nil
        default: return change
        }
    }

    /// Whether the directory can be delegated. `names` limits its number of entries. A large
    /// directory may have more, because only checksums of its names are sent. With `mayBeOpen`, the
    /// session itself may have files open in a directory that is not large (K66).
    private func isDelegable(
        _ directory: InodeID, to session: SessionID, names: Int, mayBeOpen: Bool = false,
        _ context: MasterContext
    )
        -> Bool
    {
        let tree = context.metadata.tree
        guard !MetadataLedger.isAtLimit(directory, for: session, tree) else { return false }
        guard directory != .root, let size = try? tree.attributes(of: directory).size,
            Int(size) / (size > Limits.heldNames ? Limits.checksumsPerEntry : 1) <= names,
            !delegationPauses.isPaused(directory, now: context.now),
            tree.foreignDelegation(over: [directory], of: session) == nil
        else { return false }
        if size <= Limits.heldNames {
            return tree.inodes(in: directory).allSatisfy { file in
                !files.isOpen(file) || mayBeOpen && files.holders(of: file) == [session]
            }
        }
        return !files.mayContain(atMost: 4 * Limits.heldNames) { tree.home(of: $0) == directory }
    }

    /// The requested directories that are neither busy nor too large. The result is empty if the
    /// first directory does not qualify.
    private func delegable(
        _ wanted: [InodeID], names: Int, to session: SessionID, _ context: MasterContext
    )
        -> [InodeID]
    {
        guard let first = wanted.first, knowsLeases(now: context.now),
            context.metadata.mayRead(first, session),
            isDelegable(first, to: session, names: names, mayBeOpen: context.isUpgraded, context)
        else { return [] }
        var budget = Limits.grantedNames
        return [first]
            + wanted.dropFirst().filter { directory in
                guard let size = try? context.metadata.tree.attributes(of: directory).size,
                    size <= min(budget, Limits.directoryPage)
                else { return false }
                budget -= Int(size)
                return context.metadata.mayRead(directory, session)
                    && isDelegable(directory, to: session, names: Limits.directoryPage, context)
            }
    }

    /// Whether the session is the file's only user. An exclusive delegation also requires that no
    /// data is stored beyond EOF, because recovery after a client crash would expose that data.
    private func isSoleWriter(_ lock: FileLock, _ session: SessionID, _ context: MasterContext)
        -> Bool
    {
        let (file, tree) = (lock.inode, context.metadata.tree)
        return files.holders(of: file) == [session] && writers.contains(session, in: file)
            && tree.home(of: file).flatMap(tree.delegation(over:)) == nil
            && (!lock.isExclusive
                || writers.isTailClean(file, fence: context.metadata.sessions.fenceVersion))
    }
}

extension FileTree {
    /// Whether the directory is small enough to lease, and neither it nor its files are delegated.
    fileprivate func isLeasable(_ directory: InodeID) -> Bool {
        (try? attributes(ofShared: directory)) != nil && delegation(over: directory) == nil
            && !hasUnreportedFiles(in: directory)
    }
}

extension DirectoryGrant {
    /// The byte budgets of one reply for directory content and set locations. Permits use the rest.
    fileprivate static let contentBytes = 640 << 10
    private static let setBytes = 64 << 10

    /// Builds a grant for each directory, with the entries after a cookie. Once the reply is full,
    /// further grants have none.
    static func all(
        of directories: [InodeID], after cookie: UInt64 = 0, for session: SessionID,
        _ metadata: MasterState
    )
        -> [Self]
    {
        var room = contentBytes
        return directories.compactMap { directory in
            guard let attributes = try? metadata.tree.attributes(of: directory) else { return nil }
            var content = DirectoryContent(names: [], atEnd: false, nextCookie: 0, extended: [])
            if room > 0, attributes.size <= Limits.heldNames, metadata.mayRead(directory, session),
                let page = try? metadata.tree.content(of: directory, after: cookie)
            {
                room -= page.weight
                if room >= 0 { content = page }
            }
            return DirectoryGrant(attributes: attributes, content: content)
        }
    }

    static func reply(_ grants: [Self], _ servers: ServerMonitor, _ context: MasterContext)
        -> MetadataReply
    {
        let layouts = grants.lazy.flatMap(\.content.names).compactMap(\.layout)
        var seen: Set<SetID> = []
        let sets = Array(layouts.flatMap(\.chunks).map(\.set)).filter { seen.insert($0).inserted }
        let views = sets.lazy.compactMap { servers.locate($0, context) }
        return .granted(grants, sets: views.prefix(fitting: setBytes))
    }
}
