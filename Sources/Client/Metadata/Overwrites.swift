// Announces overwrites to the masters before their data is sent (K50), and withdraws the
// announcements once the mtimes are committed.
//
//   file         event                                       next
//   (none)       an overwrite is about to be sent            changing: the lock is requested
//   changing     the masters have the lock                   announced
//   changing     the outcome is unknown                      uncertain
//   announced,   the file has no unsettled write, and is     changing: the lock is released
//   uncertain    idle or being synced
//   any          the session ends                            (none)
//
// Invariant: a file is busy from before `announceOverwrite` until its mtime is committed, and a
// withdrawal tests that after it has left the state `announced`.

package import Base
package import ClientSessions
import Platform

final class Overwrites: Sendable {
    fileprivate enum Phase {
        case changing, announced, uncertain
    }
    fileprivate struct Entry {
        let session: ClientSession
        var phase: Phase
        var usedAt: Instant
    }
    /// Each announcement costs a round, so one lasts through the pauses of a database.
    fileprivate static let idleTime = Interval.seconds(2)

    fileprivate let entries = Monitor<[InodeID: Entry]>([:])
}

extension MetadataClient {
    /// Waits until the masters would give the file a new mtime if `session` were lost. Errors: io
    /// (the session has ended), stale, interrupted, timedOut.
    package func announceOverwrite(
        of inode: InodeID, in session: ClientSession, _ deadline: Deadline
    ) throws(FileError) {
        guard try masters.isUpgraded(in: session, deadline) else { return }
        let (entries, now) = (grants.overwrites.entries, BootClock.now())
        let isAnnounced = try entries.wait(deadline) { entries -> Bool? in
            let old = entries[inode]
            guard old?.phase != .changing else { return nil }
            let isAnnounced = old?.session === session && old?.phase == .announced
            entries[inode] = Overwrites.Entry(
                session: session, phase: isAnnounced ? .announced : .changing, usedAt: now)
            return isAnnounced
        }
        guard !isAnnounced else { return }
        var phase = Overwrites.Phase.uncertain
        defer { entries.update { $0[inode]?.phase = phase } }
        let request = Change.lock(.overwrite(of: inode))
        if try grants.changeLocally(request, deadline) == nil {
            try change(request, in: session, deadline)
        } else {
            try commitJournal(.changes(of: inode, andThrough: 0), deadline)
        }
        guard !session.isDead else { throw .io }
        phase = .announced
    }
}

extension Recalls {
    /// The announcements that a withdrawal concerns.
    package enum OverwriteScope {
        case all, idle
        case file(InodeID)
    }

    /// Withdraws the announcements of the files that have no unsettled write.
    package func withdrawOverwrites(_ scope: OverwriteScope, _ deadline: Deadline) throws(FileError)
    {
        let entries = metadata.grants.overwrites.entries
        let oldest = BootClock.now() + Overwrites.idleTime * -1
        let taken = entries.withLock { entries -> [(inode: InodeID, entry: Overwrites.Entry)] in
            guard !entries.isEmpty else { return [] }
            let inodes =
                switch scope {
                case .all: entries.keys.sorted()
                case .idle: entries.filter { $1.usedAt < oldest }.keys.sorted()
                case .file(let inode): [inode]
                }
            return inodes.compactMap { inode in
                guard let entry = entries[inode], entry.phase != .changing else { return nil }
                entries[inode]?.phase = .changing
                return (inode, entry)
            }
        }
        guard !taken.isEmpty else { return }
        var left = Dictionary(uniqueKeysWithValues: taken.map { ($0.inode, $0.entry) })
        defer { entries.update { for (inode, _) in taken { $0[inode] = left[inode] } } }
        var atMasters: [(inode: InodeID, session: ClientSession)] = []
        for (inode, entry) in taken where files.use(of: inode)?.isBusy != true {
            left[inode]?.phase = .uncertain
            let unlock = Change.unlock([.overwrite(of: inode)])
            if entry.session.isDead {
                left[inode] = nil
            } else if try metadata.grants.changeLocally(unlock, deadline) != nil {
                left[inode] = nil
            } else {
                atMasters.append((inode, entry.session))
            }
        }
        // Only one session is alive at a time.
        guard let session = atMasters.first(where: { !$0.session.isDead })?.session else { return }
        for start in stride(from: 0, to: atMasters.count, by: Limits.unlocks) {
            let page = atMasters[start...].prefix(Limits.unlocks).map(\.inode)
            try session.unlessEnded { () throws(FileError) in
                try metadata.change(.unlock(page.map(FileLock.overwrite)), in: session, deadline)
            }
            for inode in page { left[inode] = nil }
        }
    }
}
