// Answers questions about names and attributes. Each function lists its sources in order: the
// caches that are authoritative, and then the leader. NamespaceChanges.swift has the changes.
//
// Invariant: an answer includes all journal entries of this client. It lacks the size and mtime of
// buffered writes, which the caller adds.

package import Base
import ClientPure
package import ClientSessions
import FileTree
import Platform

/// The attributes of an inode, and their source.
package struct Found {
    package enum Source {
        /// A delegation. The attributes differ from earlier ones only by changes of this client.
        case delegation
        /// The leader, a lease or a snapshot.
        case cell
        /// The inode is a directory that is delegated to another client. Only its number and its
        /// kind are current.
        case foreignDelegation
    }
    package let attributes: Attributes
    package var source = Source.cell
}

/// One page of a directory.
package struct FoundPage {
    package var entries: [DirectoryEntry]
    package let atEnd: Bool
    /// Whether the attributes of each entry come from a delegation.
    package let isDelegated: [Bool]

    fileprivate init(_ page: DirectoryPage, isDelegated: [Bool]) {
        (entries, atEnd, self.isDelegated) = (page.entries, page.atEnd, isDelegated)
    }
    fileprivate init(_ page: DirectoryPage, isDelegated: Bool = false) {
        self.init(page, isDelegated: Array(repeating: isDelegated, count: page.entries.count))
    }
}

package final class Namespace: Sendable {
    private static let dotDot = Array("..".utf8)

    let metadata: MetadataClient
    let files: any OpenFiles
    let delegator: DirectoryDelegator
    let snapshots: SnapshotCache
    private let snapshotDirectories: SnapshotDirectories
    /// The small files that lookups have just found at the leader. They may be outdated.
    private let lookedUp = Locked(RecentTable<InodeID, FileVersion>(generation: 128))
    var grants: Grants { metadata.grants }
    var delegations: DelegationCache { metadata.grants.delegations }
    private var leases: LeaseCache { metadata.grants.leases }

    package init(_ metadata: MetadataClient, _ files: any OpenFiles) {
        (self.metadata, self.files) = (metadata, files)
        delegator = DirectoryDelegator(metadata: metadata, files: files)
        snapshots = SnapshotCache(masters: metadata.masters)
        snapshotDirectories = SnapshotDirectories(masters: metadata.masters)
    }

    /// Runs once in each `Interval.poll`. Never blocks.
    package func tick() {
        leases.sendOpens()
        snapshots.trim(now: BootClock.now())
    }

    // MARK: Names

    /// Does not wait for a recall of the directory that it finds. Errors: notFound, notDirectory.
    package func lookup(_ parent: InodeID, _ name: [UInt8], _ deadline: Deadline) throws(FileError)
        -> Found
    {
        do throws(FileError) {
            let found = try find(name, in: parent, deadline)
            metadata.names.record(found.attributes, in: parent, name)
            if !parent.isHistorical, found.attributes.inode == parent.snapshotList {
                snapshotDirectories.note(name, in: found.attributes.volume)
            }
            return found
        } catch {
            // No cached directory lists the hidden directory of snapshots.
            guard error == .notFound, let volume = cachedVolume(of: parent), volume != .none,
                try snapshotDirectories.hides(name, in: volume, deadline)
            else { throw error }
            return try findAtLeader(name, in: parent, deadline)
        }
    }

    /// The sources of a lookup.
    private func find(_ name: [UInt8], in parent: InodeID, _ deadline: Deadline) throws(FileError)
        -> Found
    {
        if let entry = try snapshots.ask(
            about: parent, deadline, { $0.entry(named: name, in: parent) })
        {
            return Found(attributes: entry.attributes)
        }
        if let own = try delegations.ask({ $0.lookup(parent, name, now: $1) }) {
            return Found(attributes: own, source: .delegation)
        }
        return try metadata.names.recordLookup(of: name, in: parent) { () throws(FileError) in
            if name == Self.dotDot { return try findAtLeader(name, in: parent, deadline) }
            if let found = try findCached(name, in: parent) { return found }
            // A large delegated directory is cached only in part.
            if delegator.load(name, into: parent), let found = try findCached(name, in: parent) {
                return found
            }
            let epoch = grants.epoch
            switch try delegator.lease(parent, for: .lookup(name), deadline) {
            case .granted: if let found = try findCached(name, in: parent) { return found }
            case .answered(let reply):
                if let found = try accept(reply, epoch, deadline) { return found }
            case .refused: break
            }
            return try findAtLeader(name, in: parent, deadline)
        }
    }

    /// The name and its attributes may come from different delegations or leases.
    private func findCached(_ name: [UInt8], in parent: InodeID) throws(FileError) -> Found? {
        guard delegations.inspect({ $0.lacks(name, in: parent) }) != true else { return nil }
        func read(_ tree: FileTree) throws(FileError) -> InodeID {
            try tree.lookup(parent, name).inode
        }
        var found = try delegations.ask(about: parent, read)
        if found == nil {
            found = try leases.ask { copies, now in
                copies.lacks(name, in: parent) ? nil : copies.ask(about: parent, now: now, read)
            }
        }
        guard let child = found else { return nil }
        return try cachedAttributes(of: child)
    }

    private func findAtLeader(_ name: [UInt8], in parent: InodeID, _ deadline: Deadline)
        throws(FileError) -> Found
    {
        while true {
            let epoch = grants.epoch
            let reply = try metadata.ask(.lookup(parent, name), deadline)
            if let found = try accept(reply, epoch, deadline) { return found }
        }
    }

    /// Returns nil if the reply lacks journal entries, which are committed on return.
    private func accept(_ reply: LookupReply, _ epoch: Int, _ deadline: Deadline) throws(FileError)
        -> Found?
    {
        switch reply {
        case .delegated(let directory):
            grants.policy.withLock { $0.noteRecall(of: directory.inode, now: BootClock.now()) }
            return Found(attributes: directory, source: .foreignDelegation)
        case .entry(let reported, let layout):
            if let layout, let session = metadata.masters.liveSession {
                let version = FileVersion(reported, layout, session, epoch: epoch)
                lookedUp.withLock { $0.set(reported.inode, to: version) }
            }
            metadata.changedDirectories.update(reported)
            if let amended = delegations.amended([reported])[0] {
                return Found(attributes: amended, source: amended == reported ? .cell : .delegation)
            }
            try metadata.commitJournal(.changes(of: reported.inode, andThrough: 0), deadline)
            return nil
        }
    }

    /// The entries after a cookie, in cookie order.
    package func list(
        _ directory: InodeID, after cookie: UInt64, limit: UInt32, withAttributes: Bool,
        _ deadline: Deadline
    ) throws(FileError) -> FoundPage {
        func page(_ names: inout some KnownNames, now: Instant) -> Result<DirectoryPage, FileError>?
        {
            names.readDirectory(
                directory, after: cookie, limit: limit, withAttributes: withAttributes, now: now)
        }
        func read() throws(FileError) -> FoundPage {
            if let own = try delegations.ask(page) { return FoundPage(own, isDelegated: true) }
            if directory.isHistorical, !directory.isSnapshotList, let session = delegations.session,
                let old = try snapshots.page(
                    of: directory, after: cookie, limit: Int(limit), withAttributes: withAttributes,
                    in: session, deadline)
            {
                return FoundPage(old)
            }
            if let leased = try leases.ask(page) { return FoundPage(leased) }
            if cookie == 0, case .granted = try delegator.lease(directory, for: .listing, deadline),
                let leased = try leases.ask(page)
            {
                return FoundPage(leased)
            }
            let query = Query.readDirectory(
                directory, after: cookie, limit: limit, withAttributes: withAttributes)
            return amend(try metadata.ask(query, deadline))
        }
        let listing = try read()
        guard metadata.hasJournal, !directory.isHistorical else { return listing }
        let subdirectories = listing.entries.filter { $0.kind == .directory }.map(\.inode)
        grants.policy.withLock {
            $0.noteListing(
                of: directory, isFirstPage: cookie == 0, subdirectories: subdirectories,
                now: BootClock.now())
        }
        return listing
    }

    /// Applies the journal to a page from the leader.
    private func amend(_ page: DirectoryPage) -> FoundPage {
        let reported = page.entries.map(\.attributes)
        let amended = delegations.amended(reported)
        var listing = FoundPage(page, isDelegated: zip(reported, amended).map(!=))
        for index in amended.indices { listing.entries[index].attributes = amended[index] }
        return listing
    }

    // MARK: Inodes

    /// Errors: stale.
    package func attributes(of inode: InodeID, _ deadline: Deadline) throws(FileError) -> Found {
        if let entry = try snapshots.entry(of: inode, deadline) {
            return Found(attributes: entry.attributes)
        }
        if let found = try cachedAttributes(of: inode) { return found }
        if case .granted = try delegator.lease(inode, for: .attributes, deadline),
            let found = try cachedAttributes(of: inode)
        {
            return found
        }
        let reported = try metadata.ask(.attributes(inode), deadline)
        metadata.changedDirectories.update(reported)
        return Found(attributes: reported)
    }

    /// Errors: invalid (the inode is no symbolic link).
    package func readLink(_ inode: InodeID, _ deadline: Deadline) throws(FileError) -> [UInt8] {
        let known = try cached(inode) { (tree) throws(FileError) in try tree.readLink(inode) }
        if let known { return known }
        if let entry = try snapshots.entry(of: inode, deadline), entry.attributes.kind == .symlink {
            return entry.target
        }
        return try metadata.ask(.readLink(inode), deadline)
    }

    /// Errors: noAttribute.
    package func extendedAttribute(_ inode: InodeID, _ name: [UInt8], _ deadline: Deadline)
        throws(FileError) -> [UInt8]
    {
        let known = try cached(inode) { (tree) throws(FileError) in
            try tree.extendedAttribute(inode, name)
        }
        if let known { return known }
        if try snapshots.entry(of: inode, deadline)?.hasExtendedAttributes == false {
            throw .noAttribute
        }
        return try metadata.ask(.extendedAttribute(inode, name), deadline)
    }

    package func extendedAttributes(_ inode: InodeID, _ deadline: Deadline) throws(FileError)
        -> [[UInt8]]
    {
        let known = try cached(inode) { (tree) throws(FileError) in
            try tree.extendedAttributes(inode)
        }
        if let known { return known }
        if try snapshots.entry(of: inode, deadline)?.hasExtendedAttributes == false { return [] }
        return try metadata.ask(.extendedAttributes(inode), deadline)
    }

    /// Answers from a delegated or a leased directory.
    private func cached<Value>(_ inode: InodeID, _ read: (FileTree) throws(FileError) -> Value)
        throws(FileError) -> Value?
    {
        if let own = try delegations.ask(about: inode, read) { return own }
        return try leases.ask(about: inode, read)
    }
    private func cachedAttributes(of inode: InodeID) throws(FileError) -> Found? {
        if let own = try delegations.ask({ $0.attributes(of: inode, now: $1) }) {
            return Found(attributes: own, source: .delegation)
        }
        return try leases.ask(about: inode) { (tree) throws(FileError) in
            Found(attributes: try tree.attributes(of: inode))
        }
    }

    // MARK: Answers that never need a request

    /// The inode that a name refers to. Unless `isDelegated`, the result is only a hint.
    package func target(_ parent: InodeID, _ name: [UInt8]) -> (
        attributes: Attributes?, isDelegated: Bool
    ) {
        do throws(FileError) {
            if let own = try delegations.ask({ $0.lookup(parent, name, now: $1) }) {
                return (own, true)
            }
            return (metadata.names.lastLookup(in: parent, name), false)
        } catch {
            return (nil, true)
        }
    }

    /// The volume of an inode in a delegated or a leased directory.
    package func cachedVolume(of inode: InodeID) -> VolumeID? {
        (try? cachedAttributes(of: inode))?.attributes.volume
    }

    /// The cached directory that contains an inode.
    package func cachedDirectory(of inode: InodeID) -> InodeID? {
        inode.isHistorical
            ? snapshots.peek(at: inode) { $0.home(of: inode) }
            : leases.home(of: inode) ?? delegations.home(of: inode)
    }

    /// The number of entries in a leased or delegated directory.
    package func cachedSize(of directory: InodeID) -> Int? {
        (try? cachedAttributes(of: directory)).map { Int($0.attributes.size) }
    }

    /// All entries of a cached directory.
    package func cachedEntries(of directory: InodeID) -> [DirectoryEntry]? {
        if directory.isHistorical {
            return snapshots.peek(at: directory) { $0.entries(of: directory) }
        }
        var entries: [DirectoryEntry] = []
        func page(_ names: inout some KnownNames, now: Instant) -> Result<DirectoryPage, FileError>?
        {
            names.readDirectory(
                directory, after: entries.last?.cookie ?? 0, limit: .max, withAttributes: true,
                now: now)
        }
        while entries.count <= Limits.heldNames,
            let next = (try? leases.ask(page)) ?? (try? delegations.ask(page))
        {
            entries += next.entries
            if next.atEnd { return entries }
        }
        return nil
    }

    /// A file of a cached directory, as an open in this session would find it.
    package func cachedFile(_ inode: InodeID, in session: ClientSession) -> FileVersion? {
        let epoch = grants.epoch
        if inode.isHistorical {
            return snapshots.peek(at: inode) { $0.entry(of: inode) }
                .map { FileVersion($0, session, epoch: epoch) }
        }
        let place =
            (try? leases.ask { $0.place(of: inode, now: $1) })
            ?? (try? delegations.ask { $0.place(of: inode, now: $1) })
        return place.map { FileVersion($0, $1, session, epoch: epoch) }
    }

    /// A small file whose open needs a query, as the leader described it for the last lookup.
    package func lookedUpFile(_ inode: InodeID) -> FileVersion? {
        guard let version = lookedUp.withLock({ $0[inode] }), !version.session.isDead,
            cachedDirectory(of: inode) == nil
        else { return nil }
        return version
    }

    /// The attributes that a shared directory had after a change of this client, if that was less
    /// than `maxAge` ago.
    package func attributesAfterChange(of directory: InodeID, maxAge: Interval) -> Attributes? {
        metadata.changedDirectories.find(directory, maxAge: maxAge)
    }

    /// Whether a missing name can appear with a snapshot, although its directory does not change.
    package func mayNameSnapshots(_ name: [UInt8]) -> Bool { snapshotDirectories.contains(name) }
}
