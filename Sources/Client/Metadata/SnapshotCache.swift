// Answers queries about snapshots from the directories that this client has listed (V22). The list
// of a directory's snapshots is never cached, so a path finds no removed snapshot.

import Base
import ClientPure
import ClientSessions
import Platform

final class SnapshotCache: Sendable {
    private struct State {
        var session: ClientSession?
        var copies = SnapshotCopies()
        /// The send time of the last query that found each snapshot, by its handle.
        var confirmed = RecentTable<UInt32, Instant>(generation: 1_024)
        /// Whether each directory was guarded (V38), and the send time of the query.
        var guards = RecentTable<InodeID, (isGuarded: Bool, asked: Instant)>(generation: 16_384)
        /// The first directories of the last reply.
        var lastListed: [InodeID] = []
        var listedAt: Instant?
        var usedAt = Instant.zero
    }
    /// A confirmation lasts this long.
    private static let term = Interval.milliseconds(400)
    /// A client that lists another directory within this time is walking a tree.
    private static let step = Interval.seconds(1)
    private static let idle = Interval.seconds(60)
    /// The most directories whose guards a query asks for in advance.
    private static let reviewed = 255

    private let masters: MasterSession
    private let state = Monitor(State())

    init(masters: MasterSession) { self.masters = masters }

    /// Reads the cache, although the snapshot of the inode may have been removed.
    func peek<Value>(at inode: InodeID, _ body: (inout SnapshotCopies) -> Value?) -> Value? {
        guard inode.isHistorical else { return nil }
        return state.withLock { $0.session?.isDead == false ? body(&$0.copies) : nil }
    }

    /// Answers from the cache. Nil: query the masters. Errors: stale, interrupted, timedOut.
    func ask<Value>(
        about inode: InodeID, _ deadline: Deadline, _ body: (inout SnapshotCopies) -> Value?
    ) throws(FileError) -> Value? {
        guard let value = peek(at: inode, body) else { return nil }
        let now = BootClock.now()
        if now - confirmation(of: inode) > Self.term {
            _ = try masters.ask(.attributes(inode), deadline)
            state.withLock { state in
                state.confirmed.set(inode.generation, to: now)
                state.usedAt = now
            }
        }
        return value
    }
    func entry(of inode: InodeID, _ deadline: Deadline) throws(FileError) -> SnapshotEntry? {
        try ask(about: inode, deadline) { $0.entry(of: inode) }
    }
    /// The last time at which the snapshot of an inode is known to have existed.
    func confirmation(of inode: InodeID) -> Instant {
        state.withLock { $0.confirmed[inode.generation] } ?? .zero
    }

    /// Lists a directory of a snapshot, and caches it. Nil: use the ordinary query.
    func page(
        of directory: InodeID, after cookie: UInt64, limit: Int, withAttributes: Bool,
        in session: ClientSession, _ deadline: Deadline
    ) throws(FileError) -> DirectoryPage? {
        func read(_ copies: inout SnapshotCopies) -> DirectoryPage? {
            copies.page(of: directory, after: cookie, limit: limit, withAttributes: withAttributes)
        }
        let asked = BootClock.now()
        let previous = state.withLock { exchange(&$0.listedAt, with: asked) }
        if let known = try ask(about: directory, deadline, read) { return known }
        let isWalk = cookie == 0 && previous.map { asked - $0 < Self.step } == true
        let others = peek(at: directory) { isWalk ? $0.missingSiblings(of: directory) : nil } ?? []
        let listings: [SnapshotListing]
        do throws(FileError) {
            let query = Query.listings([directory] + others, after: cookie, isWalk: isWalk)
            listings = try masters.ask(query, in: session, deadline)
        } catch {
            // The query needs search rights, unlike a listing.
            if error == .accessDenied || session.isDead { return nil }
            throw error
        }
        return state.withLock { state in
            if state.session !== session {
                state = State(session: session, guards: state.guards, listedAt: asked)
            }
            state.lastListed = listings.prefix(Self.reviewed).map(\.directory)
            state.copies.insert(listings)
            state.confirmed.set(directory.generation, to: asked)
            state.usedAt = asked
            return read(&state.copies)
        }
    }

    func name(of inode: InodeID) -> [UInt8]? { peek(at: inode) { $0.entry(of: inode)?.name } }

    // MARK: Guards (V38)

    var lastListed: [InodeID] { state.withLock { $0.lastListed } }
    func record(_ permissions: [(InodeID, SnapshotPermission?)], asked: Instant) {
        state.withLock { state in
            // Answers that have expired on arrival would be requested again for each directory.
            if BootClock.now() - asked > Self.term { state.lastListed = [] }
            for (inode, found) in permissions {
                state.guards.set(inode, to: (found?.isUnchanged != true, asked))
            }
        }
    }
    func isGuarded(_ directory: InodeID) -> Bool {
        state.withLock { $0.guards[directory]?.isGuarded == true }
    }
    /// Nil unless the leader has answered within the term.
    func isRecentlyUnchanged(_ directory: InodeID) -> Bool? {
        guard let known = state.withLock({ $0.guards[directory] }),
            BootClock.now() - known.asked <= Self.term
        else { return nil }
        return !known.isGuarded
    }

    /// Frees the cache if it is no longer used.
    func trim(now: Instant) {
        state.withLock { if $0.session != nil, now - $0.usedAt > Self.idle { $0 = State() } }
    }
}
