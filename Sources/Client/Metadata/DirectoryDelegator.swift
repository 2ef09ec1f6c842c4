// Acquires leases (K17) and delegations (K1) of existing directories, as `GrantPolicy` advises.
//
// Invariant: while a directory is being acquired, this client has no change in progress at the
// masters. It reads the content again once the directory's open files are idle (K66). The content
// therefore stays current.

import Base
import ClientPure
import ClientSessions
import FileTree
import Logging
import Platform
import Wire

struct DirectoryDelegator: Sendable {
    private static let timeout = Interval.seconds(1)

    let metadata: MetadataClient
    let files: any OpenFiles
    private var delegations: DelegationCache { metadata.grants.delegations }

    // MARK: Leases

    /// Requests a lease for a read, if the policy advises one. Errors: those of the read.
    func lease(_ directory: InodeID, for read: GrantPolicy.Read, _ deadline: Deadline)
        throws(FileError)
        -> LeaseReply
    {
        guard let session = delegations.session,
            let request = beginLease(directory, for: read, in: session)
        else { return .refused }
        var leases: [DirectoryGrant] = []
        defer { metadata.grants.leases.endRequest(request.number, leases, in: session) }
        let reply: LeaseReply
        do throws(FileError) {
            reply = try metadata.ask(.lease(request), in: session, deadline)
        } catch {
            if session.isDead { return .refused }
            throw error
        }
        guard case .granted(let grants) = reply else { return reply }
        // A lease whose content cannot be read stays unused until the leader recalls it.
        leases = grants.compactMap { try? complete($0, session, deadline) }
        let directories = leases.map(\.attributes.inode)
        metadata.grants.policy.withLock { $0.noteLeases(directories, now: BootClock.now()) }
        return reply
    }

    private func beginLease(
        _ directory: InodeID, for read: GrantPolicy.Read, in session: ClientSession
    ) -> LeaseRequest? {
        guard !directory.isHistorical,
            delegations.inspect({ $0.holds(directory) }) == false,
            var (names, isWalk) = metadata.grants.policy.withLock({
                $0.lease(for: directory, read, now: BootClock.now())
            })
        else { return nil }
        let name = if case .lookup(let name) = read { name } else { [UInt8]() }
        let leases = metadata.grants.leases
        if !name.isEmpty, !leases.hasRoom { (names, isWalk) = (0, false) }
        guard
            let (number, leader) = leases.beginRequest(
                for: directory, hasEntries: names > 0, in: session)
        else { return nil }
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
            let page = try metadata.ask(
                .content(grant.attributes.inode, after: cookie), in: session, deadline)
            grant.content.names += page.names
            (grant.content.atEnd, grant.content.nextCookie) = (page.atEnd, page.nextCookie)
            grant.content.extended = page.extended
        }
        return grant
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
            return home(of: inode)
        // The new parent follows, as the only missing directory.
        case .rename(let parent, _, _, _, _, _, _, _): return parent
        default: return change.directory
        }
    }
    private func home(of inode: InodeID) -> InodeID? {
        metadata.grants.leases.home(of: inode) ?? metadata.names.home(of: inode)
    }

    /// Counts a lock, a truncation or an append, and acquires the file's directory if that is due.
    func expectChange(of file: InodeID, endsLeases: Bool) {
        guard delegations.isEnabled, !delegations.serves(file),
            metadata.masters.ownKey?.isReadOnly != true, let directory = home(of: file)
        else { return }
        _ = acquire(directory, isUrgent: false, endsLeases: endsLeases)
    }

    /// The directory of a file that is about to get its second link.
    private func source(of change: Change) -> InodeID? {
        guard case .link(let file, _, _) = change,
            let place = metadata.names.place(of: file),
            metadata.names.lastLookup(in: place.parent, place.name)?.links == 1
        else { return nil }
        return place.parent
    }

    private func acquire(for change: Change) -> Bool {
        let source = source(of: change)
        let missing = delegations.inspect { $0.missingDirectory(for: change, source: source) }
        guard delegations.isEnabled, let directory = missing ?? directory(for: change) else {
            return false
        }
        return acquire(directory, isUrgent: missing != nil, endsLeases: true)
    }

    private func acquire(_ directory: InodeID, isUrgent: Bool, endsLeases: Bool) -> Bool {
        guard !directory.isHistorical, delegations.inspect({ $0.holds(directory) }) == false,
            let (wanted, names) = metadata.grants.policy.withLock({
                $0.delegations(
                    for: directory, isUrgent: isUrgent, endsLeases: endsLeases, now: BootClock.now()
                )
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
        metadata.grants.policy.withLock { $0.noteDelegations(granted ?? []) }
        return granted?.contains(directory) == true
    }

    /// Returns the directories that are now served locally.
    private func request(_ wish: Change, for first: InodeID, _ session: ClientSession)
        throws(FileError) -> [InodeID]
    {
        try FileReleaser(metadata: metadata, files: files).releaseFiles(
            in: first, Deadline(Self.timeout))
        let used = Set(files.inodes)
        // The masters may have a lock of a closed file, which the cache would lack.
        guard !metadata.grants.locks.hasPendingUnlocks else { return [] }
        let reply = try metadata.reply(to: wish, in: session, Deadline(Self.timeout))
        guard case .granted(let grants, _) = reply else { return [] }
        // A file that was opened from a lease may not be in the table yet.
        let knowsOpens = metadata.opens.wait(through: metadata.opens.last, atMost: Self.timeout)
        var (served, unusable) = ([InodeID](), [FileLock]())
        for grant in grants {
            let directory = grant.attributes.inode
            if knowsOpens, (try? install(grant, isExtra: directory != first, used, session)) == true
            {
                served.append(directory)
            } else {
                unusable.append(.names(of: directory))
            }
        }
        if !unusable.isEmpty {
            try metadata.change(.unlock(unusable), in: session, Deadline(Self.timeout))
        }
        return served
    }

    /// `used` lists the files that were open before the request.
    private func install(
        _ grant: DirectoryGrant, isExtra: Bool, _ used: Set<InodeID>, _ session: ClientSession
    )
        throws(FileError) -> Bool
    {
        var (grant, filter) = (grant, NameFilter?.none)
        let directory = grant.attributes.inode
        if grant.attributes.size > Limits.heldNames {
            grant.content = try metadata.ask(
                .entries(directory, from: []), in: session, Deadline(Self.timeout))
            filter = try names(in: directory, session)
        } else {
            grant = try complete(grant, session, Deadline(Self.timeout))
        }
        let open = grant.content.names.map(\.entry.inode).filter {
            used.contains($0) || files.isOpen($0)
        }
        guard open.isEmpty else {
            guard !isExtra, filter == nil else { return false }
            return try adopt(Set(open).sorted(), in: grant.attributes, session)
        }
        return delegations.update(in: session) { core, now in
            core.granted(
                grant.attributes, grant.content, filter: filter, isExtra: isExtra, now: now)
        }
    }

    /// Installs a directory in which this client has used files since before the grant (K66).
    private func adopt(_ used: [InodeID], in directory: Attributes, _ session: ClientSession)
        throws(FileError) -> Bool
    {
        let deadline = Deadline(Self.timeout)
        return try files.whileIdle(used, in: session, deadline) { (open) throws(FileError) in
            guard Set(delegations.lockCalls).isDisjoint(with: used) else { return false }
            let locks = try metadata.ask(.locks(in: directory.inode), in: session, deadline)
            guard locks.allSatisfy(\.isAdoptable) else { return false }
            let unread = DirectoryContent(names: [], atEnd: false, nextCookie: 0, extended: [])
            let grant = try complete(
                DirectoryGrant(attributes: directory, content: unread), session, deadline)
            return delegations.update(in: session) { core, now in
                core.granted(directory, grant.content, now: now)
                core.adopt(open, locks: locks)
            }
        }
    }

    // MARK: Large directories

    private func names(in directory: InodeID, _ session: ClientSession) throws(FileError)
        -> NameFilter
    {
        var (filter, next) = (NameFilter(), UInt64?.some(0))
        while let cookie = next {
            let page = try metadata.ask(
                .checksums(directory, after: cookie), in: session, Deadline(Self.timeout))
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
            let open = Set(files.inodes)
            // After a failure, the caller asks the masters itself.
            let page = try? metadata.ask(
                .entries(directory, from: name), in: session, Deadline(Self.timeout))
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
            let open = Set(files.inodes)
            delegations.update(in: session) { core, _ in core.evict(from: directory, open: open) }
        }
    }
}
