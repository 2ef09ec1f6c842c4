// The requests to the masters that need no log entry. The leader answers them under its lease or
// after a read index (M10, M11). The client's `Query` pairs each of them with its reply.

package import Base

package indirect enum MetadataQuery: Hashable, Sendable {
    case read(Read)
    case session(SessionCall)
    case admin(AdminQuery)

    /// The inodes that the query is about, or the directory of a name.
    package var subjects: [InodeID] {
        switch self {
        case .read(let read): read.subjects
        case .session(let call): call.subjects
        case .admin: []
        }
    }

    /// The name that the query looks up. A lease request does so if the leader grants no lease.
    package var lookup: NamePlace? {
        switch self {
        case .read(.lookup(let parent, let name)): NamePlace(parent: parent, name: name)
        case .session(.lease(let lease)) where !lease.name.isEmpty:
            NamePlace(parent: lease.directory, name: lease.name)
        default: nil
        }
    }
}

/// A query about the file system that any client may send, also without a session.
package enum Read: Hashable, Sendable {
    case lookup(parent: InodeID, name: [UInt8])
    case attributes(InodeID)
    case readLink(InodeID)
    /// At most `limit` entries after a cookie. The cookie 0 precedes all entries.
    case readDirectory(InodeID, after: UInt64, limit: UInt32, withAttributes: Bool)
    case extendedAttribute(InodeID, name: [UInt8])
    case extendedAttributes(InodeID)
    case layout(InodeID, first: UInt32, count: UInt32)
    /// Revalidates at most `Limits.extendedFiles` files. A file is outdated if it has another
    /// truncation number, or if another session may have written to it since its ctime was
    /// `modified`, unless that is zero. `end` is 1 if a read has found a block missing; a file that
    /// lost data in a restore then fails with `io`.
    case look([FileEnd])
    /// The first lock of another owner that conflicts with this one.
    case obstacle(to: FileLock)
    /// The locks that the session has on the files of a directory; at most `Limits.locksPerFile`.
    case locks(in: InodeID)
    /// The entries after a cookie, for a client that has a lease or a delegation of the directory.
    case content(InodeID, after: UInt64)
    /// The entry with this name and a few that follow it; none if the name is absent.
    case entries(InodeID, from: [UInt8])
    /// The checksums of the names after a cookie.
    case checksums(InodeID, after: UInt64)
    /// The present locations of replica sets.
    case sets([SetID])
    case statistics
    /// The format of the masters' log.
    case format
    /// Every master answers this query, with the membership that it knows.
    case masters
    /// All client keys. A restricted client gets only its own.
    case keys
    indirect case volume(VolumeQuery)

    fileprivate var subjects: [InodeID] {
        switch self {
        case .lookup(let inode, _), .attributes(let inode), .readLink(let inode),
            .readDirectory(let inode, _, _, _), .extendedAttribute(let inode, _),
            .extendedAttributes(let inode), .layout(let inode, _, _), .content(let inode, _),
            .checksums(let inode, _), .entries(let inode, _), .locks(let inode),
            .volume(.chain(let inode, _)):
            [inode]
        case .volume(.listings(let directories, _, _)): directories
        case .volume(.hiddenChunks(let files, _)): files
        case .look(let files): files.map(\.inode)
        case .obstacle(let lock): [lock.inode]
        case .sets, .statistics, .format, .masters, .keys, .volume: []
        }
    }
}

/// A query that reads or changes what the leader keeps for a session outside its log.
package enum SessionCall: Hashable, Sendable {
    /// The leader counts the open until `close` (K13).
    case open(InodeID)
    /// Like `open`, after the other writers of the file have flushed (K20).
    case openForWriting(InodeID)
    case close(InodeID)
    /// Registers at most `Limits.openFiles` open files with a new leader. With `isAll`, the session
    /// has no further ones.
    case opened([InodeID], isAll: Bool)
    /// This leadership knows all open files of the session, and no earlier one can add any.
    case registered(leader: UInt64)
    /// Registers the files that are open for writing with a new leader.
    case writing([InodeID])
    /// Describes names, and may open the last one (K39).
    indirect case describe(DescribeRequest)
    /// Polls for recalls. The session has leases from this leadership, and from no other. The
    /// leader replies within `Limits.lockPark`.
    case wanted(Backlog, leader: UInt64)
    /// Confirms a recall of buffered writes.
    case flushed([InodeID])
    /// Waits until it is the owner's turn to request the lock, for at most `Limits.lockPark`.
    case awaitLock(FileLock, atMost: Interval)
    case lease(LeaseRequest)
    /// Returns at most `Limits.copies` leases that were requested up to this number; all of them if
    /// the list is empty.
    case unshare([InodeID], through: UInt64)
    /// Makes the changes of other sessions wait for these times, if the leadership is in force.
    case downgrade([KernelLease], leader: UInt64)
    /// A parked change with this number fails as interrupted, and is not executed.
    case withdraw(RequestNumber)
    /// The permits for those of the chunks that a restricted client may access.
    case permits([ChunkID])
    case report(ClientReport)
    /// The written files of silent sessions, and of those that expired after this fence version.
    case abandoned(since: UInt64)

    fileprivate var subjects: [InodeID] {
        switch self {
        case .open(let inode), .openForWriting(let inode): [inode]
        case .lease(let request): [request.directory]
        case .describe(let request): [request.directory]
        case .awaitLock(let lock, _): [lock.inode]
        case .permits(let chunks): chunks.map(\.inode)
        default: []
        }
    }
}

/// An operator's query about the cell. `KeyCheck` has the roles that may send it.
package enum AdminQuery: Hashable, Sendable {
    /// One page of the replica sets, with the work that is planned for them.
    case map(after: SetID)
    case operations
    case clients(after: SessionID)
    case facts
    case events(after: UInt64)
    case cell(CellQuery)
    /// Starts a membership change. `Read.masters` shows its result.
    case order(MasterOrder)
    /// The newest checkpoint of this slot or a later one. The reply is `retry` until it is written.
    case checkpoint(since: Slot)
    /// Fails with `stale` if the leader does not have the checkpoint.
    case part(CheckpointMark, CheckpointPart, offset: UInt32)
}
