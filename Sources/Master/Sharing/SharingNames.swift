// Lookups that also open a file (K28) or grant name leases (K27), and the recall of those leases.
//
// The leader registers the open or the leases for what the name refers to when the query arrives.
// If an earlier proposal has changed that by the time of the reply, the query is a plain lookup.

import Base
import FileTree
import MasterState
import Supervisor
import Wire

/// What the leader has registered for a `NameRequest`.
indirect enum Resolution: Sendable {
    case open(InodeID, forWriting: Bool)
    /// Name leases of these directories. `child` is nil if the name was absent.
    case names(NameRequest, child: InodeID?, directories: [InodeID])
}

extension NameRequest {
    /// The query to run for this request. A writer would soon recall a lease of the directory.
    func query(in tree: FileTree) -> MetadataQuery {
        let (parent, name) = (lease.directory, lease.name)
        guard wantsDirectory, !name.isEmpty,
            !access.contains(.write) || (try? tree.lookup(parent, name))?.kind != .file
        else { return .lookup(parent: parent, name: name) }
        return .lease(lease)
    }
}

extension Sharing {
    // MARK: Grants

    mutating func beginResolution(
        _ request: NameRequest, for queued: inout QueuedQuery, _ requests: RequestPipeline,
        _ context: MasterContext
    ) {
        let (session, parent, name) = (queued.session, request.lease.directory, request.lease.name)
        guard context.metadata.sessions.contains(session) else { return }
        let child = context.metadata.tree.child(parent, name)
        let kind = child.flatMap { try? context.metadata.tree.attributes(of: $0).kind }
        if let child, kind == .file, !request.access.isEmpty {
            files.open(child, by: session)
            queued.resolution = .open(child, forWriting: request.access.contains(.write))
            queued.awaitedEntry = requests.lastRemoval
            return
        }
        guard request.lease.leader == leases.term else { return }
        var wanted: [(directory: InodeID, names: [[UInt8]])] = []
        if let child, kind == .directory {
            wanted = [(parent, [name]), (child, [])]
        } else if !request.following.isEmpty, Self.areAbsent(request, context) {
            wanted = [(parent, request.following)]
        }
        if leases.names.isFull(session) {
            recall(leases.names.directories(of: session).sorted(), from: session)
        }
        var added: [InodeID] = []
        for (directory, names) in wanted
        where !namePauses.isPaused(directory, now: context.now)
            && Self.mayLeaseNames(in: directory, to: session, context)
        {
            if leases.add(names, in: directory, for: request, of: session) {
                added.append(directory)
            }
        }
        guard !added.isEmpty else { return }
        queued.resolution = .names(request, child: child, directories: added)
        // The changes that are already proposed cannot recall these leases.
        queued.awaitedEntry = requests.lastProposed
    }

    private static func mayLeaseNames(
        in directory: InodeID, to session: SessionID, _ context: MasterContext
    ) -> Bool {
        context.metadata.tree.home(of: directory) == directory
            && context.metadata.tree.delegation(over: directory) == nil
            && context.metadata.maySearch(directory, session)
    }

    private static func areAbsent(_ request: NameRequest, _ context: MasterContext) -> Bool {
        ([request.lease.name] + request.following).allSatisfy { name in
            do throws(FileError) {
                _ = try context.metadata.tree.lookup(request.lease.directory, name)
                return false
            } catch {
                return error == .notFound
            }
        }
    }

    /// Builds the grant for a query's name leases, or recalls them if they cannot be granted.
    mutating func grantNames(of queued: QueuedQuery, _ context: MasterContext) -> NameGrant? {
        guard case .names(let request, let child, let directories)? = queued.resolution else {
            return nil
        }
        let (session, parent) = (queued.session, request.lease.directory)
        let tree = context.metadata.tree
        guard tree.child(parent, request.lease.name) == child,
            child != nil || Self.areAbsent(request, context),
            tree.foreignDelegation(over: [parent], of: session) == nil,
            directories.allSatisfy({ Self.mayLeaseNames(in: $0, to: session, context) })
        else {
            recall(directories, from: session)
            return nil
        }
        var grant = NameGrant()
        if directories.contains(parent) { grant.parent = try? tree.attributes(of: parent) }
        guard let child else { return grant }
        grant.child = try? tree.attributes(of: child)
        grant.isChildLeased = directories.contains(child)
        grant.isChildDelegated =
            recall(tree.foreignDelegation(over: [child], of: session), context) != nil
        return grant
    }

    /// Turns a lookup into the open that was registered with it, or cancels that open. The caller's
    /// kernel locks the directory, so the lookup waits for other writers only while it is parked.
    mutating func admitOpen(of queued: inout QueuedQuery, _ context: MasterContext) -> Hold? {
        guard case .open(let file, let forWriting)? = queued.resolution else { return nil }
        let (tree, now) = (context.metadata.tree, context.now)
        if case .lookup(let parent, let name) = queued.query, tree.child(parent, name) == file,
            tree.home(of: file).flatMap(tree.delegation(over:)) == nil,
            let found = try? tree.attributes(of: file)
        {
            let hold =
                forWriting
                ? awaitWriters(of: file, by: queued.session, timeout: Limits.shareTerm, now) : nil
            if hold == nil {
                noteLookup(of: found, by: queued.session, now: now)
                queued.query = forWriting ? .openForWriting(file) : .open(file)
                return nil
            }
            if case .park? = hold, queued.request.parkedUntil.map({ now < $0 }) ?? true {
                return hold
            }
        }
        cancelOpen(queued)
        queued.resolution = nil
        return nil
    }

    // MARK: Recalls

    /// Recalls the name leases that a change would violate.
    mutating func recallNames(before queued: QueuedChange, _ context: MasterContext) -> Conflict? {
        guard !leases.names.isEmpty else { return nil }
        let (places, now) = (queued.change.places, context.now)
        if case .create = queued.change {
            leases.consume(places[0], by: queued.request.message.number, of: queued.session)
        }
        var affected = places.map { ($0.parent, leases.names.sessions(at: $0)) }
        for inode in context.metadata.tree.leasable(touchedBy: queued.change)
        where !places.contains(where: { $0.parent == inode }) {
            affected.append((inode, leases.names.sessions(in: inode)))
        }
        var conflict: Conflict?
        for (directory, holders) in affected {
            let (count, found) = recallNames(in: directory, from: holders, now: now)
            if count > 0 { namePauses.noteRecall(of: directory, holders: count, now: now) }
            conflict = found ?? conflict
        }
        return conflict
    }

    /// Returns the number of new recalls, and a conflict while a holder may rely on its lease.
    mutating func recallNames(in directory: InodeID, from holders: [SessionID], now: Instant)
        -> (count: Int, conflict: Conflict?)
    {
        let recalled = holders.filter { leases.recall(directory, from: $0) }
        notify(recalled)
        let until = holders.map(leases.expiry).max() ?? .zero
        return (recalled.count, now < until ? .leases(directory, until: until) : nil)
    }

    private mutating func recall(_ directories: [InodeID], from session: SessionID) {
        for directory in directories where leases.recall(directory, from: session) {
            recalls.notify(session)
        }
    }
}
