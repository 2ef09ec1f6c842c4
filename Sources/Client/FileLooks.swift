// Changes that others make to files that are open here: asked for by whoever uses a file, and for
// all files whose content a kernel may keep.
//
// Invariants:
//  1. A kernel hears of a change within a second, so it may keep pages without asking before each
//     read of them.
//  2. No lock is taken while the list's is held: files add to it while theirs is.

package import Base
import Caching
import Logging
import Platform
import Synchronization
import Wire

/// Files that somebody else changed, for whoever keeps their content.
final class InvalidationQueue: Sendable {
    private struct State {
        var inodes: [InodeID] = []
        /// Files whose pages the kernel is dropping now.
        var dropping: [InodeID] = []
        var isFollowed = false
        var checkedAt = Instant.zero
        var isClosed = false
    }
    private let state = Monitor(State())

    /// Whether anybody wants to know.
    var isFollowed: Bool { state.withLock { $0.isFollowed } }

    /// When the last complete check of all files in the kernel's cache began.
    var checkedAt: Instant {
        get { state.withLock { $0.checkedAt } }
        set { state.withLock { $0.checkedAt = newValue } }
    }

    func add(_ inode: InodeID) {
        state.update { state in
            guard state.isFollowed, !state.inodes.contains(inode) else { return }
            state.inodes.append(inode)
        }
    }
    /// Waits for the next one; nil when closed.
    func next() -> InodeID? {
        state.withLock { $0.isFollowed = true }
        while true {
            let next = state.wait(atMost: .seconds(60)) { state -> InodeID?? in
                if state.isClosed { return .some(nil) }
                guard !state.inodes.isEmpty else { return nil }
                state.dropping.append(state.inodes[0])
                return .some(state.inodes.removeFirst())
            }
            if let next { return next }
        }
    }
    func finish(_ inode: InodeID) {
        state.update { state in
            if let index = state.dropping.firstIndex(of: inode) { state.dropping.remove(at: index) }
        }
    }

    /// Makes the kernel write and drop its pages of these files. The wait is bounded, because a
    /// page can be locked by a call that waits for the caller.
    func dropPages(of inodes: [InodeID]) {
        for inode in inodes { add(inode) }
        let files = Set(inodes)
        state.wait(atMost: Limits.lockPark) {
            files.isDisjoint(with: $0.inodes + $0.dropping) ? () : nil
        }
    }

    func close() { state.update { $0.isClosed = true } }
}

extension DataPath {
    /// How often files are looked at whose content is kept outside.
    static let revalidationInterval = Interval.milliseconds(400)
    /// The maximum age of a cached size or block when a call uses it.
    private static let cacheAge = Interval.milliseconds(500)
    /// The kernel's pages are dropped if the leader has not confirmed them for this long.
    static let pageAge = Interval.milliseconds(900)

    /// Bounds the age of the cached size and content (K2). Every call that uses either begins here.
    func validate(_ node: OpenInode, _ deadline: Deadline) throws(FileError) {
        try reopenIfExpired(node, deadline)
        let now = BootClock.now()
        guard node.state.withLock({ now - $0.validatedAt > Self.cacheAge }) else { return }
        guard delegations.isLeased(node.inode) else { return try refresh([node], deadline) }
        node.state.withLock { $0.validatedAt = now }
    }

    /// Learns what files are now, size and layout of one moment.
    func refresh(_ nodes: [OpenInode], _ deadline: Deadline) throws(FileError) {
        var rest = nodes[...]
        while !rest.isEmpty {
            let page = rest.prefix(Limits.extendedFiles)
            rest = rest.dropFirst(page.count)
            let marks = page.map { node in
                node.state.withLock {
                    FileEnd(
                        inode: node.inode, end: $0.missedAt < $0.provenAt ? 0 : 1,
                        truncation: $0.map.truncation,
                        modified: $0.validatedChange)
                }
            }
            let asked = BootClock.now()
            guard
                case .extended(let outcomes) = try metadata.outcome(of: .look(marks), deadline),
                outcomes.count == page.count
            else { throw .io }
            for (index, node) in page.enumerated() {
                node.state.update {
                    $0.adopt(outcomes[index], truncation: marks[index].truncation, asked: asked)
                }
            }
            if nodes.count == 1, case .failed(let error) = outcomes[0] { throw error }
        }
    }

    /// Looks at those files whose content a kernel keeps, for the news of them.
    func revalidateCached(_ nodes: [OpenInode]) {
        let start = BootClock.now()
        let kept = nodes.filter { node in
            !delegations.isLeased(node.inode)
                && node.state.withLock { state in
                    state.deliverInvalidation()
                    return state.isKept
                }
        }
        do throws(FileError) {
            try refresh(kept, Deadline(Limits.requestTimeout))
            invalidations.checkedAt = start
        } catch {
            Self.log.debug("cannot revalidate open files: \(error)")
        }
    }

    /// Before a file is used: its session is alive, or it goes on in another one. Errors: stale
    /// (the masters do not have it any more), interrupted, timedOut.
    func reopenIfExpired(_ node: OpenInode, _ deadline: Deadline) throws(FileError) {
        while node.session.isDead {
            let session: ClientSession
            do throws(FileError) {
                session = try metadata.session(deadline)
            } catch {
                // The key was revoked: there will never be another.
                if error == .accessDenied { node.change { $0.buffer.abandon(.io) } }
                throw error
            }
            do throws(FileError) {
                let (attributes, layout) = try metadata.open(
                    node.inode, forWriting: node.state.withLock { $0.isWritable }, session: session,
                    deadline)
                routes.learn(layout.sets)
                let neededRight = try rights.withLock { $0 }?.call(node) ?? false
                let isCounted = node.change { state in
                    let isMoved = state.goOn(
                        in: session, attributes, layout, neededRight: neededRight)
                    if isMoved { state.opens = 1 }
                    return isMoved
                }
                // Somebody else was faster.
                if !isCounted { metadata.post(.close(node.inode), session: session) }
            } catch {
                if error == .io, session.isDead { continue }
                if error == .stale { node.abandonMissing() }
                throw error
            }
        }
    }
}

extension FileSystem {
    /// The time that the kernel gets to apply a reply with a new size.
    private static let replyTime = Interval.milliseconds(50)

    /// Calls `drop` for each file whose pages the kernel must drop, until the client closes. From
    /// the first call on, open files are checked for changes of other clients.
    package func followChanges(_ drop: (InodeID) -> Void) {
        while let inode = data.invalidations.next() {
            // An invalidation makes the kernel discard attributes that are on their way to it.
            // A read would then end at the old size.
            if let reported = table.node(inode)?.state.withLock({ $0.reportedSize.at }) {
                try? Deadline(at: nil).pause(reported + Self.replyTime - BootClock.now())
            }
            drop(inode)
            data.invalidations.finish(inode)
        }
    }

    /// Around a read for a kernel, and the answer to it.
    package func serveKernel(_ file: OpenFile, _ read: () -> Void) {
        file.node.state.withLock { $0.kernelReads += 1 }
        read()
        file.node.state.withLock { state in
            state.kernelReads -= 1
            state.deliverInvalidation()
        }
    }

    /// Whether only this client can change the file, since it was made.
    package func isAlone(_ file: OpenFile) -> Bool { delegations.isAlone(file.inode) }
    /// A kernel keeps what it is about to write.
    package func keep(_ file: OpenFile) { file.node.state.withLock { $0.isKept = true } }
    /// Whether a kernel may keep content of the file that was read or written here.
    package func isKept(_ file: OpenFile) -> Bool { file.node.state.withLock { $0.isKept } }
    /// What a kernel keeps of the file is wrong: `followChanges` tells it.
    package func retract(_ file: OpenFile) { data.invalidations.add(file.inode) }

    /// Whether the kernel may have dirty mapped pages of the file, which this client has not seen.
    package func mayBeMapped(_ inode: InodeID) -> Bool {
        table.node(inode)?.state.withLock { $0.mappers > 0 } ?? false
    }

    /// Drops the kernel's pages while the leader does not confirm them. Never blocks.
    func expirePages() {
        let oldest = BootClock.now() + DataPath.pageAge * -1
        guard data.invalidations.isFollowed, data.invalidations.checkedAt < oldest else { return }
        for node in table.nodes where !delegations.isLeased(node.inode) {
            node.state.withLock { if $0.validatedAt < oldest { $0.invalidateKernel() } }
        }
    }

    /// Looks at open files until the client closes. For a thread of its own.
    func follow(_ pause: (Interval) -> Bool) {
        while pause(DataPath.revalidationInterval) {
            if data.invalidations.isFollowed { data.revalidateCached(table.nodes) }
        }
    }
}
