// The locks of this client: those of its users (K8), and its own right to write at the end of a
// file (K7). The masters decide each; here is what has to be given back, and when.
//
//   right to append   event                                          next
//   (none)            beginAppend                                    moving: asked for
//   moving            granted; the node takes what the file is       in use
//   in use            endAppend                                      kept: the next use is free
//   kept              others want it, or the file is closed here     moving: settled, given back
//
// Invariants:
//  1. What was written under a lock is settled before the lock is given back, and who gets one
//     sees what the file is as of the grant.
//  2. An owner without a grip has no lock: giving back costs a round trip only where there is one.

package import Base
import Caching
import Namespace
import Platform
import Wire

/// What one client has to give back.
final class FileLocks: Sendable {
    /// An owner has a lock, or may have one, that it asked for through this open file.
    private struct Hold {
        let file: ObjectIdentifier
        let node: OpenInode
        let session: ClientSession
        let flavour: LockFlavour
        let owner: UInt64

        var whole: FileLock { FileLock(inode: node.inode, flavour: flavour, owner: owner) }
        func isOf(_ lock: FileLock) -> Bool { flavour == lock.flavour && owner == lock.owner }
    }
    private struct AppendRight {
        let node: OpenInode
        let session: ClientSession
        var users = 0
        /// It is asked for, or given back.
        var isInTransit = true
        /// Others want it, or nobody knows whether it was granted: no new use.
        var isLeaving = false
    }
    /// All that an owner has in a file is given back by the tender.
    private struct PendingUnlock {
        let hold: Hold
        var isInTransit = false
    }
    private struct State {
        var holds: [InodeID: [Hold]] = [:]
        /// What files were when their pages in the kernel were last dropped.
        var tags: [InodeID: CacheTag] = [:]
        var pendingUnlocks: [PendingUnlock] = []
        var rights: [InodeID: AppendRight] = [:]
        var recallThread: NamedThread?
        var isClosed = false
    }
    /// One try to give back takes no longer; the tender goes on with others, and tries again.
    private static let releaseTimeout = Interval.seconds(5)
    /// An open file's flock goes with its last close, of which the kernel tells a little later.
    private static let lateRelease = Interval.milliseconds(50)

    private let metadata: MetadataClient
    private let data: DataPath
    private let table: OpenTable
    private let state = Monitor(State(), rank: .fileLocks)
    private let ending = Cancellation()

    init(metadata: MetadataClient, data: DataPath, table: OpenTable) {
        self.metadata = metadata
        self.data = data
        self.table = table
    }

    /// Ends the thread that gives back. The masters free what is left when the session is closed.
    func close() {
        ending.cancel()
        let recallThread = state.update { state in
            state.isClosed = true
            return state.recallThread
        }
        recallThread?.join()
    }

    // MARK: Asking

    /// Asks until it is granted, or once; each question has a patience of its own, for a lock may
    /// be waited for as long as another has it. Whether the masters decided. Errors: busy (another
    /// has it), noLocks, stale, io, interrupted, timedOut.
    private func acquire(
        _ wish: FileLock, waits: Bool, for node: OpenInode, _ session: ClientSession,
        _ deadline: () -> Deadline
    ) throws(FileError) -> Bool {
        // The leader answers when it is this owner's turn, and now and then for nothing.
        func isHeld(for interval: Interval) throws(FileError) -> Bool {
            if let isHeld = try data.delegations.isHeld(wish, for: interval, deadline()) {
                return isHeld
            }
            let query = MetadataQuery.awaitLock(wish, atMost: interval)
            guard case .held = try metadata.outcome(of: query, session: session, deadline())
            else { return false }
            return true
        }
        var mayBeLate = wish.flavour == .flock
        while true {
            let change = Change.lock(wish, waits: waits)
            var outcome = try data.delegations.make(change, deadline())
            let isLocal = outcome != nil
            if !isLocal { outcome = try metadata.change(change, session: session, deadline()) }
            switch outcome {
            case .opened(let attributes, let layout):
                if isLocal { return false }
                data.routes.learn(layout.sets)
                node.state.update { $0.adopt(attributes, layout, first: 0, count: 0) }
                return true
            case .held: break
            default: throw .io
            }
            if waits {
                while try isHeld(for: Limits.lockPark) {}
            } else {
                guard mayBeLate, try !isHeld(for: Self.lateRelease) else { throw .busy }
                mayBeLate = false
            }
        }
    }

    private func release(
        _ ranges: [FileLock], _ node: OpenInode, _ session: ClientSession, _ deadline: Deadline
    ) throws(FileError) {
        guard !session.isDead else { return }
        // What is written to a file that is here is settled before others have it.
        if try data.delegations.make(.unlock(ranges), deadline) != nil { return }
        // The file may have been closed and opened again since.
        try data.settle(table.node(node.inode) ?? node, deadline)
        _ = try metadata.change(.unlock(ranges), session: session, deadline)
    }

    // MARK: Locks of users

    /// Whether an open file's locks were lost with their session: nothing may be written or read
    /// through it any more as if it had them.
    func hasLost(_ file: OpenFile) -> Bool {
        state.withLock { state in
            guard !state.holds.isEmpty, let holds = state.holds[file.inode] else { return false }
            return holds.contains { $0.file == ObjectIdentifier(file) && $0.session.isDead }
        }
    }

    /// Whether a lock or the right to append was held on the file in the node's session, which is
    /// over: what was written under it must not be written late, under somebody else's.
    func held(_ node: OpenInode) -> Bool {
        let session = node.session
        return state.withLock { state in
            state.rights[node.inode]?.session === session
                || state.holds[node.inode]?.contains { $0.session === session } ?? false
        }
    }

    /// Whether the owner of `lock` may hold a lock of that flavour on the file.
    func holds(_ lock: FileLock) -> Bool {
        state.withLock { $0.holds[lock.inode]?.contains { $0.isOf(lock) } ?? false }
    }

    /// True: the kernel's pages of the file may be older than the lock.
    func lock(
        _ wish: FileLock, through file: OpenFile, waits: Bool, _ deadline: () -> Deadline
    ) throws(FileError) -> Bool {
        if hasLost(file) { throw .io }
        let node = file.node
        try data.reopenIfExpired(node, deadline())
        let hold = Hold(
            file: ObjectIdentifier(file), node: node, session: node.session,
            flavour: wish.flavour, owner: wish.owner)
        // A shared lock can replace an exclusive one, which lets other clients read the range.
        if !wish.isExclusive, holds(wish), !data.delegations.serves(node.inode) {
            try data.settle(node, deadline())
        }
        let isNew = try state.wait(deadline()) { state -> Bool? in
            // What is being given back must not take the new lock with it.
            let isPending = { (pending: PendingUnlock) in
                pending.hold.node.inode == node.inode && pending.hold.isOf(wish)
            }
            if state.pendingUnlocks.contains(where: { isPending($0) && $0.isInTransit }) {
                return nil
            }
            state.pendingUnlocks.removeAll(where: isPending)
            return Self.add(hold, to: &state)
        }
        let isRemote: Bool
        do throws(FileError) {
            isRemote = try acquire(wish, waits: waits, for: node, hold.session, deadline)
        } catch {
            guard isNew else { throw error }
            state.withLock { state in
                _ = Self.remove(node.inode, in: &state) { $0.file == hold.file && $0.isOf(wish) }
            }
            // Without an answer it may have been granted.
            if error == .interrupted || error == .timedOut { unlockLater(hold) }
            throw error
        }
        let tag = node.state.withLock { $0.tag }
        return state.withLock { state in
            _ = Self.add(hold, to: &state)
            guard isRemote else { return false }
            defer { state.tags[node.inode] = tag }
            return state.tags[node.inode] != tag
        }
    }

    /// A range that nobody has is no error.
    func unlock(_ range: FileLock, _ deadline: Deadline) throws(FileError) {
        let isWhole = range.isWhole
        let hold = state.withLock { state -> Hold? in
            let hold = state.holds[range.inode]?.first { $0.isOf(range) }
            guard isWhole else { return hold }
            // What was lost stays lost until its file is closed.
            _ = Self.remove(range.inode, in: &state) { $0.isOf(range) && !$0.session.isDead }
            return hold
        }
        guard let hold else { return }
        do throws(FileError) {
            try release([range], hold.node, hold.session, deadline)
        } catch {
            if isWhole { unlockLater(hold) }
            throw error
        }
    }

    /// The first lock that is in the way of this one, and whether it is this client's.
    func obstacle(
        to wish: FileLock, through file: OpenFile, _ deadline: Deadline
    ) throws(FileError) -> (lock: FileLock, isOwn: Bool)? {
        let session = file.node.session
        let local = try data.delegations.ask(about: wish.inode) { (part) throws(FileError) in
            part.obstacle(to: wish, of: session.id)
        }
        if let local { return local.map { ($0.lock, true) } }
        let outcome = try metadata.outcome(of: .obstacle(to: wish), session: session, deadline)
        guard case .held(let holder, let lock) = outcome else { return nil }
        return (lock, holder == session.id)
    }

    /// A process closed a descriptor of the file: its POSIX locks there go, through whichever
    /// descriptor it got them.
    func flushed(_ file: OpenFile, owner: UInt64) {
        let range = FileLock(inode: file.inode, flavour: .posix, owner: owner)
        drop(state.withLock { Self.remove(file.inode, in: &$0) { $0.isOf(range) } })
    }

    /// An open file is closed for good: what it had itself goes.
    func released(_ file: OpenFile) {
        let id = ObjectIdentifier(file)
        drop(state.withLock { Self.remove(file.inode, in: &$0) { $0.file == id } })
    }

    private func drop(_ holds: [Hold]) {
        let living = holds.filter { !$0.session.isDead }
        guard let first = living.first else { return }
        do throws(FileError) {
            let deadline = Deadline(Self.releaseTimeout)
            try release(living.map(\.whole), first.node, first.session, deadline)
        } catch {
            for hold in living { unlockLater(hold) }
        }
    }
    private func unlockLater(_ hold: Hold) {
        state.update { $0.pendingUnlocks.append(PendingUnlock(hold: hold)) }
        startRecallThread()
    }

    private static func add(_ hold: Hold, to state: inout State) -> Bool {
        let known = state.holds[hold.node.inode] ?? []
        let isNew = !known.contains {
            $0.file == hold.file && $0.isOf(hold.whole) && $0.session === hold.session
        }
        if isNew { state.holds[hold.node.inode] = known + [hold] }
        return isNew
    }
    private static func remove(
        _ inode: InodeID, in state: inout State, where isGone: (Hold) -> Bool
    ) -> [Hold] {
        guard let holds = state.holds[inode] else { return [] }
        let left = holds.filter { !isGone($0) }
        state.holds[inode] = left.isEmpty ? nil : left
        if left.isEmpty { state.tags[inode] = nil }
        return holds.filter(isGone)
    }

    // MARK: The right to append

    /// Nobody else writes at the end of the file until `endAppend`. The node has taken over what
    /// the file was when this client got the right. To be called in the node's turn.
    /// Errors: io, stale, interrupted, timedOut.
    func beginAppend(_ node: OpenInode, _ deadline: Deadline) throws(FileError) {
        let session = node.session
        let isHeld = try state.wait(deadline) { state -> Bool? in
            guard let right = state.rights[node.inode], right.session === session else {
                state.rights[node.inode] = AppendRight(node: node, session: session)
                return false
            }
            if right.isInTransit || right.isLeaving { return nil }
            state.rights[node.inode]?.users += 1
            return true
        }
        if isHeld { return }
        defer { startRecallThread() }
        do throws(FileError) {
            let wish = FileLock(inode: node.inode, flavour: .append, owner: 0)
            _ = try acquire(wish, waits: true, for: node, session) { deadline }
        } catch {
            // Without an answer it may have been granted.
            change(node.inode, session) { ($0.isInTransit, $0.isLeaving) = (false, true) }
            throw error
        }
        change(node.inode, session) { ($0.isInTransit, $0.users) = (false, 1) }
    }

    /// What was written is in the node's buffer.
    func endAppend(_ node: OpenInode) { change(node.inode, node.session) { $0.users -= 1 } }

    private func change(
        _ inode: InodeID, _ session: ClientSession, _ body: (inout AppendRight) -> Void
    ) {
        state.update { state in
            guard var right = state.rights[inode], right.session === session else { return }
            body(&right)
            state.rights[inode] = right
        }
    }

    // MARK: Giving back in the background

    func startRecallThread() {
        state.update { state in
            guard state.recallThread == nil, !state.isClosed else { return }
            state.recallThread = NamedThread("recall") { [self] in runRecalls() }
        }
    }

    private func runRecalls() {
        while !ending.isCancelled {
            let work = state.wait(atMost: Limits.commandDeadline) { state -> ClientSession?? in
                if let session = Self.living(state) ?? data.delegations.watched { return session }
                return state.pendingUnlocks.isEmpty && !state.isClosed ? nil : .some(nil)
            }
            retryUnlocks()
            guard let session = work ?? nil else {
                // What is left was tried just now.
                _ = state.wait(atMost: Limits.retryLast) { $0.isClosed ? () : nil }
                continue
            }
            let deadline = Deadline(at: BootClock.now() + Self.releaseTimeout, cancellation: ending)
            let asked = BootClock.now()
            let reply = try? metadata.query(
                .wanted(data.delegations.backlog, leader: data.delegations.leader),
                session: session, deadline)
            var wanted: [InodeID] = []
            if case .wanted(let inodes, let shared, let leader)? = reply {
                wanted = inodes
                // A new leader delays changes until the next poll shows that the client follows it.
                if leader == data.delegations.leader || registerWriters(session) {
                    data.delegations.applyRecalls(leader, shared, asked: asked, session)
                }
            } else if case .flush(let inodes)? = reply {
                flush(inodes, session)
            } else {
                _ = state.wait(atMost: Limits.retryLast) { $0.isClosed ? () : nil }
            }
            returnUnknown(data.delegations.recall(wanted.filter { !hasRight($0) }), session)
            let leaving = state.update { state -> [InodeID] in
                for inode in wanted { state.rights[inode]?.isLeaving = true }
                return state.rights.filter { $1.isLeaving || !table.isOpen($0) }.keys.sorted()
            }
            for inode in leaving { releaseAppendRight(inode) }
        }
    }

    /// Tells a new leader which files may have buffered writes here (K20). False on failure.
    private func registerWriters(_ session: ClientSession) -> Bool {
        let inodes = table.nodes.filter { node in
            node.state.withLock { $0.opens > 0 && $0.isWritable }
        }.map(\.inode)
        do throws(FileError) {
            for start in stride(from: 0, to: inodes.count, by: Limits.openFiles) {
                let page = Array(inodes[start...].prefix(Limits.openFiles))
                _ = try metadata.query(
                    .writing(page), session: session, Deadline(Limits.requestTimeout))
            }
            return true
        } catch {
            return error == .notSupported
        }
    }

    /// Flushes files that another client is about to truncate or write (K20). The leader repeats
    /// its request for each file that is not confirmed.
    private func flush(_ inodes: [InodeID], _ session: ClientSession) {
        let deadline = Deadline(at: BootClock.now() + Self.releaseTimeout, cancellation: ending)
        data.invalidations.dropPages(
            of: inodes.filter { table.node($0)?.state.withLock { $0.mappers > 0 } ?? false })
        let flushed = inodes.filter { inode in
            table.node(inode).map { (try? data.settle($0, deadline)) != nil } ?? true
        }
        _ = try? metadata.query(
            .flushed(flushed), session: session, Deadline(Limits.requestTimeout))
    }

    private func hasRight(_ inode: InodeID) -> Bool {
        state.withLock { $0.rights[inode] != nil }
    }
    /// Directories whose rights came with an answer that was lost.
    private func returnUnknown(_ directories: [InodeID], _ session: ClientSession) {
        guard !directories.isEmpty else { return }
        let deadline = Deadline(at: BootClock.now() + Self.releaseTimeout, cancellation: ending)
        // Without an answer they are wanted again.
        _ = try? metadata.change(
            .unlock(directories.map(FileLock.names)), session: session, deadline)
    }

    /// What was held in a session that is over is known until the file is closed.
    private static func living(_ state: State) -> ClientSession? {
        state.rights.values.first { !$0.session.isDead }?.session
    }

    private func retryUnlocks() {
        for _ in state.withLock({ $0.pendingUnlocks }) {
            let pending = state.update { state -> PendingUnlock? in
                guard !state.pendingUnlocks.isEmpty else { return nil }
                state.pendingUnlocks[0].isInTransit = true
                return state.pendingUnlocks[0]
            }
            guard let hold = pending?.hold else { return }
            let deadline = Deadline(at: BootClock.now() + Self.releaseTimeout, cancellation: ending)
            let isReleased = (try? release([hold.whole], hold.node, hold.session, deadline)) != nil
            state.update { state in
                state.pendingUnlocks.removeFirst()
                if !isReleased { state.pendingUnlocks.append(PendingUnlock(hold: hold)) }
            }
        }
    }

    /// Gives the right to append back when nobody here uses it.
    private func releaseAppendRight(_ inode: InodeID) {
        let right = state.wait(atMost: Limits.lockPark) { state -> AppendRight?? in
            guard var right = state.rights[inode], !right.isInTransit else { return .some(nil) }
            guard right.users == 0 || right.session.isDead else { return nil }
            right.isInTransit = true
            state.rights[inode] = right
            return right
        }
        guard let right = right ?? nil else { return }
        let range = FileLock(inode: inode, flavour: .append, owner: 0)
        do throws(FileError) {
            let deadline = Deadline(at: BootClock.now() + Self.releaseTimeout, cancellation: ending)
            try release([range], right.node, right.session, deadline)
            state.update { state in
                if state.rights[inode]?.session === right.session { state.rights[inode] = nil }
            }
        } catch {
            // What was written is not safe yet, or no master answers: tried again soon.
            change(inode, right.session) { ($0.isInTransit, $0.isLeaving) = (false, true) }
        }
    }
}

// For Mount.
extension FileSystem {
    /// Takes a lock. True: the kernel's pages of the file may be older than it. Errors: busy
    /// (another has it), noLocks, io (a lock was lost), interrupted, timedOut.
    package func lock(
        _ wish: FileLock, through file: OpenFile, waits: Bool, _ cancellation: Cancellation
    ) throws(FileError) -> Bool {
        try locks.lock(wish, through: file, waits: waits) { deadline(cancellation) }
    }
    /// Whether dirty mapped pages may exist that other clients must see once the owner of `lock`
    /// releases or downgrades it.
    package func mayHaveMappedWrites(under lock: FileLock) -> Bool {
        mayBeMapped(lock.inode) && locks.holds(lock) && !delegations.serves(lock.inode)
    }
    /// Gives a range back.
    package func unlock(
        _ range: FileLock, _ cancellation: Cancellation
    ) throws(FileError) { try locks.unlock(range, deadline(cancellation)) }
    /// What is in the way of a lock, and whether it is a lock of this client.
    package func obstacle(
        to wish: FileLock, through file: OpenFile, _ cancellation: Cancellation
    ) throws(FileError) -> (lock: FileLock, isOwn: Bool)? {
        try locks.obstacle(to: wish, through: file, deadline(cancellation))
    }
}
