// The shared directories that this client caches under leases (K17).
//
// Invariants:
//  1. The leader knows every file that is open from a lease before that lease is returned (K13). A
//     file that is closed again within `Deadline.poll` may need no message at all.
//  2. The client follows a new leader only after its kernel leases have expired, because that
//     leader does not know them.

import Base
import ClientPure
import ClientSessions
import FileTree
import Platform
import Wire

final class LeaseCache: Sendable {
    private struct State {
        var session: ClientSession?
        var copies = DirectoryCopies(of: .none)
        /// The opens that the leader has not been told of, by file.
        var unsentOpens: [InodeID: Int] = [:]
        var kernelLeasesEnd = Instant.zero
    }
    private let masters: MasterSession
    private let state = Monitor(State(), rank: .table)
    /// The notifications of opens that have no reply yet, and the files of those that have failed.
    private let pendingOpens = PendingCalls()
    private let failedOpens = Locked<[InodeID]>([])

    init(masters: MasterSession) { self.masters = masters }

    // MARK: Queries

    /// Answers from a leased directory. Nil: query the masters.
    func ask<Value>(
        _ body: (inout DirectoryCopies, Instant) -> Result<Value, FileError>?
    ) throws(FileError) -> Value? {
        let now = BootClock.now()
        let result = state.withLock { state in
            state.session?.isDead == false ? body(&state.copies, now) : nil
        }
        return try result?.get()
    }
    func ask<Value>(
        about inode: InodeID, _ body: (FileTree) throws(FileError) -> Value
    ) throws(FileError) -> Value? { try ask { $0.ask(about: inode, now: $1, body) } }
    func home(of inode: InodeID) -> InodeID? { state.withLock { $0.copies.home(of: inode) } }
    var hasRoom: Bool { state.withLock { $0.copies.hasRoom } }

    // MARK: Open files

    /// Opens a file of a leased directory. Returns nil if the open needs a request.
    func open(_ inode: InodeID) -> (ClientSession, Attributes, Layout)? {
        let now = BootClock.now()
        return state.withLock { state in
            guard let session = state.session, !session.isDead,
                case .success((let attributes, let layout))? = state.copies.place(
                    of: inode, now: now),
                attributes.kind == .file
            else { return nil }
            state.unsentOpens[inode, default: 0] += 1
            return (session, attributes, layout)
        }
    }
    /// Tells the leader of a close, unless it does not know of the open.
    func close(_ inode: InodeID, in session: ClientSession, isUrgent: Bool = false) {
        let isUnsent = state.withLock { state in
            guard state.session === session, let count = state.unsentOpens[inode] else {
                return false
            }
            state.unsentOpens[inode] = count > 1 ? count - 1 : nil
            return true
        }
        if !isUnsent { masters.post(.close(inode), in: session, isUrgent: isUrgent) }
    }
    /// Tells the leader of the files that are still open. Never blocks.
    func sendOpens() {
        // The lock keeps a close from overtaking its open.
        state.withLock { state in
            guard let session = state.session, !state.unsentOpens.isEmpty else { return }
            for (inode, count) in exchange(&state.unsentOpens, with: [:]).sorted(by: <) {
                for _ in 0..<count {
                    let number = pendingOpens.begin()
                    masters.post(.open(inode), in: session, isUrgent: true) { [self] reply in
                        defer { pendingOpens.end(number) }
                        if case .opened? = try? reply?.annotatedOutcome().outcome { return }
                        failedOpens.withLock { $0.append(inode) }
                    }
                }
            }
        }
    }
    /// Returns false if the leader may not know all open files. It must then wait until the leases
    /// expire.
    private func awaitOpens(_ session: ClientSession) -> Bool {
        sendOpens()
        guard pendingOpens.wait(through: pendingOpens.last, atMost: Limits.requestTimeout) else {
            return false
        }
        for inode in failedOpens.withLock({ exchange(&$0, with: []) }) {
            _ = try? masters.ask(
                .open(inode, forWriting: false), in: session, Deadline(Limits.requestTimeout))
        }
        return true
    }

    // MARK: Acquiring and returning

    /// The leadership that granted the leases, or 0 if there is none.
    var leader: UInt64 { state.withLock { $0.copies.leader } }

    /// Starts a request, unless the lease is held or requested already. `endRequest` must follow.
    func beginRequest(for directory: InodeID, hasEntries: Bool, in session: ClientSession)
        -> (number: UInt64, leader: UInt64)?
    {
        state.withLock { state in
            guard state.session === session else { return nil }
            return state.copies.beginRequest(for: directory, hasEntries: hasEntries).map {
                ($0, state.copies.leader)
            }
        }
    }
    func endRequest(_ number: UInt64, _ grants: [DirectoryGrant], in session: ClientSession) {
        returnLeases(session) { state, now in
            state.copies.endRequest(number, grants.map { ($0.attributes, $0.content) }, now: now)
        }
    }

    /// Runs changes on the thread that polls for recalls. A lease that this client got meanwhile
    /// would delay them until it expires, because no poll could bring its recall.
    func pausing(_ body: () -> Void) {
        state.withLock { $0.copies.isPaused = true }
        body()
        state.withLock { $0.copies.isPaused = false }
    }

    /// Records that the kernel caches formerly delegated directories until `end`. Returns the
    /// leadership that must be told.
    func noteKernelLeases(until end: Instant) -> UInt64 {
        state.withLock { state in
            state.kernelLeasesEnd = max(state.kernelLeasesEnd, end)
            return state.copies.leader
        }
    }

    /// Applies the reply to a poll that was sent at `asked`.
    func applyRecalls(
        _ leader: UInt64, _ wanted: [InodeID], asked: Instant, _ session: ClientSession
    ) {
        let wait = state.withLock { state in
            if state.session !== session {
                (state.session, state.copies) = (session, DirectoryCopies(of: session.id))
                state.unsentOpens = [:]
            }
            return state.copies.leader == leader ? .zero : state.kernelLeasesEnd - BootClock.now()
        }
        if wait > .zero { BootClock.sleep(wait) }
        returnLeases(session) { state, now in
            guard state.copies.leader == leader || now >= state.kernelLeasesEnd else { return [] }
            return state.copies.heard(leader, wanted, asked: asked, now: now)
        }
    }
    /// Returns the leases that a change of this client ends. The result lists them.
    func returnLeases(touchedBy change: Change) -> [InodeID] {
        guard let session = state.withLock({ $0.session }) else { return [] }
        return returnLeases(session) { state, _ in state.copies.drop(touchedBy: change) }
    }

    @discardableResult private func returnLeases(
        _ session: ClientSession, _ body: (inout State, Instant) -> [InodeID]
    ) -> [InodeID] {
        let (gone, number) = state.withLock { state -> ([InodeID], UInt64) in
            guard state.session === session else { return ([], 0) }
            let gone = body(&state, BootClock.now())
            return (gone, state.copies.number)
        }
        if !gone.isEmpty, awaitOpens(session) {
            masters.post(.unshare(gone, through: number), in: session)
        }
        return gone
    }
}
