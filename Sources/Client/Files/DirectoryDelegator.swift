// Acquires leases (K17) and delegations (K1) of existing directories, as `GrantPolicy` advises.
//
// Invariant: while a directory is being acquired, this client has no change in progress at the
// masters and none of the directory's files open. The received content therefore stays current.

import Base
import Caching
import Logging
import Platform
import Synchronization
import Wire

final class DirectoryDelegator: Sendable {
    /// The result of a read that could come with a lease.
    enum LeaseResult {
        case granted
        /// The leader has answered the lookup instead.
        case answered(MetadataReply)
        case none
    }
    private static let timeout = Interval.seconds(1)

    private let metadata: MetadataClient
    private let data: DataPath
    private let table: OpenTable
    private let files: FileReleaser
    private var delegations: DelegationCache { metadata.delegations }

    init(metadata: MetadataClient, data: DataPath, table: OpenTable, files: FileReleaser) {
        self.metadata = metadata
        self.data = data
        self.table = table
        self.files = files
    }

    // MARK: Leases

    /// Requests a lease for a read, if the policy advises one. Errors: those of the read.
    func lease(_ directory: InodeID, for read: GrantPolicy.Read, _ deadline: Deadline)
        throws(FileError)
        -> LeaseResult
    {
        guard let session = delegations.session,
            let request = beginLease(directory, for: read, in: session)
        else { return .none }
        var leases: [DirectoryGrant] = []
        defer { metadata.leases.endRequest(request.number, leases, in: session) }
        let reply: MetadataReply
        do throws(FileError) {
            reply = try metadata.query(.lease(request), session: session, deadline)
        } catch {
            if session.isDead { return .none }
            throw error
        }
        guard case .granted(let grants, let sets) = reply else {
            return request.name.isEmpty ? .none : .answered(reply)
        }
        data.routes.learn(sets)
        // A lease whose content cannot be read stays unused until the leader recalls it.
        leases = grants.compactMap { try? complete($0, session, deadline) }
        let directories = leases.map(\.attributes.inode)
        metadata.policy.withLock { $0.noteLeases(directories, now: BootClock.now()) }
        return .granted
    }

    private func beginLease(
        _ directory: InodeID, for read: GrantPolicy.Read, in session: ClientSession
    ) -> LeaseRequest? {
        guard session.supportsGrants, !directory.isHistorical,
            delegations.inspect({ $0.holds(directory) }) == false,
            let (names, isWalk) = metadata.policy.withLock({
                $0.lease(for: directory, read, now: BootClock.now())
            }),
            let (number, leader) = metadata.leases.beginRequest(for: directory, in: session)
        else { return nil }
        let name = if case .lookup(let name) = read { name } else { [UInt8]() }
        return LeaseRequest(
            directory: directory, name: name, number: number, leader: leader, names: UInt32(names),
            isWalk: isWalk)
    }

    /// Reads the remaining entries of a granted directory.
    private func complete(_ grant: DirectoryGrant, _ session: ClientSession, _ deadline: Deadline)
        throws(FileError) -> DirectoryGrant
    {
        var grant = grant
        while !grant.content.atEnd {
            let cookie = grant.content.names.last?.entry.cookie ?? 0
            let page = try content(
                .content(grant.attributes.inode, after: cookie), session, deadline)
            grant.content.names += page.names
            (grant.content.atEnd, grant.content.nextCookie) = (page.atEnd, page.nextCookie)
            grant.content.extended = page.extended
        }
        return grant
    }
    private func content(_ query: MetadataQuery, _ session: ClientSession, _ deadline: Deadline)
        throws(FileError) -> DirectoryContent
    {
        guard case .content(let page) = try metadata.query(query, session: session, deadline) else {
            throw .io
        }
        return page
    }

    // MARK: Delegations

    /// Makes a change locally if all affected directories are delegated or can be acquired. After
    /// nil, the caller must try once more inside `DelegationCache.remotely`, and then ask the
    /// masters.
    func make(_ change: Change, _ deadline: Deadline) throws(FileError) -> Outcome? {
        // A rename can lack two directories and two names.
        for _ in 0..<4 {
            if let outcome = try delegations.make(change, deadline, returnsDelegation: false) {
                return outcome
            }
            if let (directory, name) = delegations.inspect({ $0.missingName(of: change) }) {
                guard load(name, into: directory) else { return nil }
            } else {
                guard acquire(for: change) else { return nil }
            }
        }
        return nil
    }

    /// The directory whose delegation would make a change local.
    private func directory(for change: Change) -> InodeID? {
        switch change {
        case .setAttributes(let inode, _), .setExtendedAttribute(let inode, _, _, _),
            .removeExtendedAttribute(let inode, _):
            if table.isOpen(inode) { return nil }
            return metadata.leases.home(of: inode) ?? data.names.home(of: inode)
        default: return change.directory
        }
    }

    private func acquire(for change: Change) -> Bool {
        let missing = delegations.inspect { $0.missingDirectory(for: change) }
        guard delegations.isEnabled, let directory = missing ?? directory(for: change),
            !directory.isHistorical,
            let (wanted, names) = metadata.policy.withLock({
                $0.delegations(for: directory, isUrgent: missing != nil, now: BootClock.now())
            }), delegations.grantSession != nil
        else { return false }
        let granted = delegations.exclusively { session -> [InodeID] in
            let wish = delegations.inspect { core -> Change? in
                guard core.mayAcquire, !core.holds(directory) else { return nil }
                // This limit excludes directories that would come with checksums only.
                let whole = Limits.heldNames / Limits.checksumsPerEntry
                let limit = core.mayHoldPartial ? names : min(names, whole)
                return .delegate(wanted.filter { !core.holds($0) }, names: UInt32(clamping: limit))
            }
            do throws(FileError) {
                return try wish.map { wish throws(FileError) in
                    try request(wish, for: directory, session)
                } ?? []
            } catch {
                // If the delegations were granted all the same, a recall returns them.
                clientLog.debug("directory \(directory) was not delegated: \(error)")
                return []
            }
        }
        metadata.policy.withLock { $0.noteDelegations(granted ?? []) }
        return granted?.contains(directory) == true
    }

    /// Returns the directories that are now served locally.
    private func request(_ wish: Change, for first: InodeID, _ session: ClientSession)
        throws(FileError) -> [InodeID]
    {
        try files.releaseFiles(in: first, Deadline(Self.timeout))
        let reply = try metadata.reply(to: wish, session: session, Deadline(Self.timeout))
        guard case .granted(let grants, let sets) = reply else { return [] }
        data.routes.learn(sets)
        var (served, unusable) = ([InodeID](), [FileLock]())
        for grant in grants {
            let directory = grant.attributes.inode
            if (try? install(grant, isExtra: directory != first, session)) == true {
                served.append(directory)
            } else {
                unusable.append(.names(of: directory))
            }
        }
        if !unusable.isEmpty {
            _ = try metadata.change(.unlock(unusable), session: session, Deadline(Self.timeout))
        }
        return served
    }

    private func install(_ grant: DirectoryGrant, isExtra: Bool, _ session: ClientSession)
        throws(FileError) -> Bool
    {
        var (grant, filter) = (grant, NameFilter?.none)
        let directory = grant.attributes.inode
        if grant.attributes.size > Limits.heldNames {
            grant.content = try content(
                .entries(directory, from: []), session, Deadline(Self.timeout))
            filter = try names(in: directory, session)
        } else {
            grant = try complete(grant, session, Deadline(Self.timeout))
        }
        if grant.content.names.contains(where: { table.isOpen($0.entry.inode) }) { return false }
        return delegations.update(in: session) { core, now in
            core.granted(
                grant.attributes, grant.content, filter: filter, isExtra: isExtra, now: now)
        }
    }

    // MARK: Large directories

    private func names(in directory: InodeID, _ session: ClientSession) throws(FileError)
        -> NameFilter
    {
        var (filter, next) = (NameFilter(), UInt64?.some(0))
        while let cookie = next {
            let query = MetadataQuery.checksums(directory, after: cookie)
            let reply = try metadata.query(query, session: session, Deadline(Self.timeout))
            guard case .checksums(let page) = reply else { throw .io }
            for checksum in page.checksums { filter.insert(checksum: checksum) }
            next = page.next
        }
        return filter
    }

    /// Fetches an entry that a large delegated directory lacks, or learns that it is absent.
    /// Returns whether the name can now be resolved locally.
    func load(_ name: [UInt8], into directory: InodeID) -> Bool {
        func isMissing() -> Bool? {
            delegations.inspect { $0.serves(directory) ? $0.lacks(name, in: directory) : nil }
        }
        guard isMissing() == true else { return false }
        delegations.exclusively { session in
            delegations.update(in: session) { core, _ in core.beginMovingEntries() }
            let open = Set(table.nodes.map(\.inode))
            // After a failure, the caller asks the masters itself.
            let page = try? content(
                .entries(directory, from: name), session, Deadline(Self.timeout))
            delegations.update(in: session) { core, _ in
                core.load(page, for: name, into: directory, open: open)
            }
        }
        return isMissing() == false
    }

    /// Evicts old entries of a large directory if the cache is nearly full.
    func makeRoom() {
        guard delegations.grantSession != nil,
            let directory = delegations.inspect({ $0.oversized() })
        else { return }
        delegations.exclusively { session in
            delegations.update(in: session) { core, _ in core.beginMovingEntries() }
            let open = Set(table.nodes.map(\.inode))
            delegations.update(in: session) { core, _ in core.evict(from: directory, open: open) }
        }
    }
}
