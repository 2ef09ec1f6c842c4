// Checks the requests of clients that use a client key (S12). The state machine checks changes
// again when it applies them. Queries are checked only here.
//
//   request                              reply
//   with a key that the log lacks        sessionDead, or accessDenied without a session
//   in the session of another key        accessDenied
//   about the whole cell                 notPermitted, unless the key's role allows it
//   about volumes or snapshots           the same; stale outside the key's directory
//   about an inode outside the key's     stale, as if the inode did not exist
//   directory
//
// Invariant: an unknown key is refused only after a read index, because a deposed leader does not
// know the newest keys.

import Base
import FileTree
import MasterState
import Supervisor
import Wire

enum KeyCheck {
    /// An upper bound for the number of records that a replica set writes between two reports.
    private static let unreportedRecords: UInt64 = 1 << 20

    /// Authorizes a request on arrival, before it can affect other clients. Returns false if the
    /// request was refused, or was queued because its key is unknown.
    static func admit(
        _ request: inout ClientRequest, _ requests: inout RequestPipeline, _ writers: FileWriters,
        _ context: inout MasterContext
    ) -> Bool {
        // The key may have been revoked after the dump, which only the adoption finds out (A10).
        guard !context.metadata.restore.awaitsOperator else {
            context.reply(.retry, to: request.address)
            return false
        }
        guard let key = context.metadata.keys.key(request.address.key) else {
            if requests.queries.hasRoom(for: request.tenant) {
                requests.queries.append(
                    QueuedQuery(request: request, query: .read(.keys), hasUnknownKey: true))
            } else {
                context.reply(.failed(.busy), to: request.address)
            }
            return false
        }
        let hasSession = context.metadata.sessions.contains(request.session)
        var error: FileError?
        switch request.message.body {
        case .change(let change):
            let vouched =
                context.isUpgraded
                ? writers.vouched(change, with: key, by: request.session, context.metadata.tree)
                : nil
            request.isVouched = vouched != nil
            let allowed = vouched ?? context.metadata.confining(change, to: key, request.session)
            if allowed == nil { context.work.deniedRequests += 1 }
            // A denied change still goes through the log, because an earlier attempt may have
            // succeeded. Replace it with a change that names no inode, and so causes no recall.
            request.message.body = .change(
                allowed ?? .setAttributes(.init(rawValue: 0), AttributeChanges()))
        case .query(let query):
            // Clear an unknown session ID, because another key may open that session meanwhile.
            if !hasSession { request.message.session = .none }
            switch query {
            case .session(.awaitLock), .admin(.order), .admin(.checkpoint),
                .admin(.part):
                error = context.metadata.refusal(of: query, with: key, request.session, writers)
            default: break
            }
        }
        if hasSession, context.metadata.keys.keyID(of: request.session) != key.id {
            error = .accessDenied
        }
        guard let error else { return true }
        context.work.deniedRequests += 1
        context.reply(.failed(error), to: request.address)
        return false
    }

    /// The query as it applies within the key's directory. That directory is the client's root,
    /// and its own parent.
    static func confine(_ queued: QueuedQuery, _ writers: FileWriters, _ context: MasterContext)
        -> QueuedQuery
    {
        guard let key = context.metadata.keys.key(queued.address.key), !queued.hasUnknownKey else {
            return queued
        }
        let read: Read
        if case .read(.look(let files)) = queued.query {
            read = .look(
                writers.masking(
                    files, without: [], with: key, by: queued.session, context.metadata.tree))
        } else if queued.query == .read(.attributes(.root))
            || queued.query.lookup == NamePlace(parent: key.root, name: [0x2E, 0x2E])
        {
            read = .attributes(key.root)
        } else if case .read(.readDirectory(let inode, let cookie, let limit, true)) = queued.query,
            context.metadata.tree.rights(on: inode, with: key, by: queued.session)?
                .contains(.search) == false
        {
            read = .readDirectory(inode, after: cookie, limit: limit, withAttributes: false)
        } else {
            return queued
        }
        return QueuedQuery(request: queued.request, query: .read(read), leases: queued.leases)
    }

    /// Authorizes a confined query after its read index. Returns the reply, or nil if the caller
    /// must answer the query.
    static func answer(
        _ queued: QueuedQuery, _ permits: inout PermitIssuer, _ writers: FileWriters,
        _ context: inout MasterContext
    )
        -> MetadataReply?
    {
        let session = queued.session
        guard let key = context.metadata.keys.key(queued.address.key) else {
            if session == .none { context.work.deniedRequests += 1 }
            return .outcome(session == .none ? .failed(.accessDenied) : .sessionDead)
        }
        if queued.hasUnknownKey { return .outcome(.retry) }
        switch queued.query {
        // A join token's record has the encrypted cell key. Only the token's session may read it.
        case .read(.keys): return .keys(key.isToken && session == .none ? [] : [key])
        case .session(.permits(let chunks)):
            guard context.metadata.sessions.contains(session) else { return .outcome(.sessionDead) }
            return .permits(permits.issue(for: chunks, key, session, writers, context))
        case .read(.look): return nil
        default: break
        }
        guard let error = context.metadata.refusal(of: queued.query, with: key, session, writers)
        else {
            return nil
        }
        count(error, on: queued.query.subjects, &context)
        return .outcome(.failed(error))
    }

    static func countDenial(_ outcome: Outcome, of change: Change, _ context: inout MasterContext) {
        guard case .failed(let error) = outcome,
            [.accessDenied, .notPermitted, .readOnly, .stale].contains(error)
        else { return }
        count(error, on: context.metadata.tree.touched(by: change), &context)
    }

    /// Counts a denied request, except for a removed inode, which fails with any key.
    private static func count(
        _ error: FileError, on inodes: [InodeID], _ context: inout MasterContext
    ) {
        if error != .stale || inodes.allSatisfy(context.metadata.tree.knows) {
            context.work.deniedRequests += 1
        }
    }

    /// Checks the record numbers in a change against the reports of their sets. An inflated number
    /// would stop all backups of a set from serving reads (C13).
    static func isPlausible(_ change: Change, _ cluster: LiveCluster, _ context: MasterContext)
        -> Bool
    {
        if case .journal(let entries) = change {
            return entries.allSatisfy { isPlausible($0.change, cluster, context) }
        }
        let numbers: [SetNumber]
        switch change {
        case .extend(_, let claimed): numbers = claimed
        case .publish(let request): numbers = request.numbers
        default: return true
        }
        return numbers.allSatisfy { claim in
            guard let set = context.metadata.cluster.set(claim.set), claim.number > set.number
            else {
                return true
            }
            let reported = cluster.lastRecord(of: set.configuration, context) ?? set.number
            return claim.number.rawValue <= reported.rawValue + unreportedRecords
        }
    }
}

extension MasterState {
    /// Whether the session may receive the content of a directory.
    func mayRead(_ directory: InodeID, _ session: SessionID) -> Bool {
        guard let key = keys.key(of: session) else { return sessions.contains(session) }
        return refusal(of: .read(.content(directory, after: 0)), with: key, session, FileWriters())
            == nil
    }

    func reaches(_ inode: InodeID, _ session: SessionID) -> Bool {
        guard let key = keys.key(of: session) else { return sessions.contains(session) }
        return tree.reaches(inode, with: key, by: session)
    }

    /// Restricts a change to the key's directory. Returns nil if the whole change must be denied.
    fileprivate func confining(_ change: Change, to key: ClientKey, _ session: SessionID) -> Change?
    {
        func isOutside(_ inode: InodeID) -> Bool {
            tree.knows(inode) && !tree.reaches(inode, with: key, by: session)
        }
        func isClosed(_ source: InodeID) -> Bool {
            !tree.presentRights(on: source, with: key, by: session).contains(.read)
        }
        switch change {
        // A clone would open what its snapshot withholds (V38).
        case .volume(.clone(let items)) where items.contains(where: { isClosed($0.source) }):
            return nil
        case .volume(.cloneContent(let source, _)) where isClosed(source.inode): return nil
        case .volume(.freezeSource(let request)), .volume(.share(let request)):
            let isDenied =
                isClosed(request.source)
                || [request.source, request.target].contains(where: isOutside)
            return isDenied ? nil : change
        case .extend(let files, let numbers):
            return .extend(
                files.masking { tree.reaches($0, with: key, by: session) }, numbers: numbers)
        case .unlock(let ranges):
            return .unlock(
                ranges.filter { !isOutside($0.inode) || tree.locks.hasLock(like: $0, session) })
        case .lock(let lock, _): return isOutside(lock.inode) ? nil : change
        default: return tree.touched(by: change).contains(where: isOutside) ? nil : change
        }
    }

    fileprivate func refusal(
        of query: MetadataQuery, with key: ClientKey, _ session: SessionID, _ writers: FileWriters
    )
        -> FileError?
    {
        let wanted: Rights
        switch query {
        case .admin(let query): return query.roles.contains(key.role) ? nil : .notPermitted
        case .read(.volume(let query)) where query.isManagement:
            guard query.roles.contains(key.role) else { return .notPermitted }
            return query.volume(in: tree).map { tree.isManaged($0, by: key) } == false
                ? .stale : nil
        // Without a session, the answer would not be limited to the key's directory.
        case .read(.volume(.deletedFiles)) where session == .none:
            return .accessDenied
        case .read(.volume(.space(let inode))):
            return tree.rights(on: inode, with: key, by: session) == nil ? .stale : nil
        case .read(let read): wanted = read.rights
        case .session(.openForWriting(let file))
        where key.account != nil && !key.isReadOnly && !file.isHistorical:
            wanted = .write
        case .session(let call): wanted = call.rights
        }
        for inode in query.subjects {
            guard let rights = writers.rights(on: inode, with: key, by: session, tree) else {
                return .stale
            }
            guard rights.contains(wanted) else { return .accessDenied }
        }
        return key.squashesRoot && hasHiddenAttribute(query, key, session) ? .accessDenied : nil
    }

    /// Whether the reply would contain an extended attribute that the key may not read.
    private func hasHiddenAttribute(_ query: MetadataQuery, _ key: ClientKey, _ session: SessionID)
        -> Bool
    {
        guard case .read(let query) = query else { return false }
        switch query {
        case .extendedAttribute(let inode, let name):
            return tree.hides(name, of: try? tree.attributes(of: inode), from: key)
        case .content, .entries:
            guard case .content(let page)? = try? answer(query, by: session) else { return false }
            return page.extended.contains { tree.hides($0.name, of: nil, from: key) }
                || page.names.contains { known in
                    known.extended.contains {
                        tree.hides($0.name, of: known.entry.attributes, from: key)
                    }
                }
        default: return false
        }
    }
}

extension Read {
    /// The rights that a key needs on the subjects.
    fileprivate var rights: Rights {
        switch self {
        case .lookup: .search
        case .readDirectory, .checksums: .read
        case .volume(.chain(let file, _)) where file.isHistorical: .read
        case .content, .entries: [.read, .search]
        case .attributes, .readLink, .extendedAttribute, .extendedAttributes, .layout, .obstacle,
            .locks,
            .look, .sets, .statistics, .masters, .keys, .format, .volume:
            []
        }
    }
}

extension SessionCall {
    fileprivate var rights: Rights {
        switch self {
        case .lease(let lease): lease.name.isEmpty ? .read : .search
        // `describe` checks each directory of a path.
        case .describe(let request): request.scope == .entries ? [.read, .search] : []
        case .open, .openForWriting, .close, .opened, .registered, .writing, .wanted, .flushed,
            .awaitLock,
            .unshare, .downgrade, .withdraw, .permits, .report, .abandoned:
            []
        }
    }
}
