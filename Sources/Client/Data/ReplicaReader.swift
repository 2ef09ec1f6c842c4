// Synchronous reads of one block, with failover between the replicas of its set.
//
// Invariant: `readFromAnyReplica` fails only if all replicas of the block are damaged (C17), or
// if its deadline ends.

package import Base
import Blocks
import Caching
import Logging
import Platform
import Transport
import Wire

/// What one copy of a block turned out to be.
package enum CopyContent: Hashable, Sendable {
    /// Sound; the checksum of its content as far as the file goes.
    case sound(Checksum)
    /// Its checksums are wrong, there or on the way.
    case damaged
    /// Its server did not answer, or may not answer now.
    case unavailable
}

/// The copies of one block of a file.
package struct BlockCopies: Hashable, Sendable {
    /// One of them.
    package struct Copy: Hashable, Sendable {
        package var disk: DiskID
        package var content: CopyContent
    }
    /// Where the block begins in the file.
    package var offset: UInt64
    package var set: SetID
    package var copies: [Copy]

    /// All are sound and the same.
    package var areAlike: Bool {
        guard let first = copies.first, case .sound = first.content else { return false }
        return copies.allSatisfy { $0.content == first.content }
    }
}

/// Reads from individual replicas and verifies their checksums.
final class ReplicaReader: Sendable {
    /// How long one member is asked for one block.
    private static let replicaTimeout = Interval.seconds(1)
    /// A block of zeros takes less than this.
    private static let storedZeros: UInt32 = 1_024
    /// Tries of a block whose copies differ or can't be had.
    private static let tries = 10

    private let metadata: MetadataClient
    private let files: FileMetadata
    private let routes: SetRoutes
    private let pool: ConnectionPool
    private var masters: MasterSession { metadata.masters }

    init(metadata: MetadataClient, files: FileMetadata, routes: SetRoutes, pool: ConnectionPool) {
        self.metadata = metadata
        self.files = files
        self.routes = routes
        self.pool = pool
    }

    enum Answer<Content> {
        case content(Content)
        /// Damaged there, or on the way.
        case damaged
        case outdated
        /// The set is elsewhere, or in another epoch.
        case moved
        case unavailable
        case silent
    }

    /// The content of one block as far as the file goes; nil if the file changed, so that the
    /// block must be looked for again. Errors: io (all members are damaged), interrupted, timedOut.
    func readFromAnyReplica(
        _ block: FileBlock, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> [UInt8]? {
        try askAnyReplica(block, of: node, deadline) { (location, view, place) throws(FileError) in
            try ask(location, view, place, block, node, deadline)
        }
    }

    /// What the first member says that can answer for a block; nil and errors as of `readFromAnyReplica`.
    func askAnyReplica<Content>(
        _ block: FileBlock, of node: OpenInode, _ deadline: Deadline,
        _ ask: (DiskLocation, SetView, LayoutChunk) throws(FileError) -> Answer<Content>
    ) throws(FileError) -> Content? {
        var retry = RetryPolicy(deadline: deadline.end)
        let since = BootClock.now()
        while true {
            try deadline.check()
            try files.reopenIfExpired(node, deadline)
            guard case .at(let place) = try files.locate(block.chunk, of: node, deadline) else {
                return nil
            }
            if let view = routes.view(of: place.set) {
                var damaged = 0
                for location in routes.readers(of: view) {
                    switch try ask(location, view, place) {
                    case .content(let content): return content
                    case .damaged: damaged += 1
                    case .outdated:
                        try files.learnLayout(of: node, first: 0, count: 1, deadline)
                        // The chunk server can hear of a truncation before the masters say so.
                        try deadline.pause(Limits.retryFirst)
                        return nil
                    case .moved, .unavailable, .silent: break
                    }
                }
                if damaged == view.locations.count { throw .io }
                masters.waits.note(
                    "a read from set \(place.set)", since: since,
                    for: view.locations.map(\.address.logText).joined(separator: ", "),
                    "no replica can answer")
            }
            let before = routeState(of: place.set, node)
            // A leader that does not answer is no reason not to ask the same members again.
            do throws(FileError) {
                try routes.refresh([place.set], Deadline(deadline.bounded(Self.replicaTimeout)))
            } catch {
                clientLog.debug("no news of set \(place.set): \(error)")
            }
            guard before == routeState(of: place.set, node) else { continue }
            guard let pause = retry.next(now: BootClock.now()) else { throw .timedOut }
            try deadline.pause(pause)
        }
    }
    /// Where a set is, and whether others than its primary may answer for a file.
    private func routeState(of set: SetID, _ node: OpenInode) -> (SetView?, Bool) {
        let heardAt = node.state.withLock { $0.validity.heardAt }
        return (routes.view(of: set), number(for: set, heardAt) != nil)
    }

    func ask(
        _ location: DiskLocation, _ view: SetView, _ place: LayoutChunk, _ block: FileBlock,
        _ node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> Answer<[UInt8]> {
        let size = node.state.withLock { $0.size }
        return try ask(location, view, place, block, count: 1, node, deadline) { replies in
            let pieces = replies.flatMap(\.pieces)
            node.state.withLock { $0.validity.noteReply(pieces, of: 1) }
            return assemble(pieces, block, size: size, of: node)
        }
    }

    /// Asks one member; `read`: nil if what came is damaged.
    func ask<Content>(
        _ location: DiskLocation, _ view: SetView, _ place: LayoutChunk, _ block: FileBlock,
        count: Int, _ node: OpenInode, _ deadline: Deadline, _ read: ([ReadReply]) -> Content?
    ) throws(FileError) -> Answer<Content> {
        let parts = node.state.withLock { $0.context(of: block) }
        let session = node.session
        guard let permits = try metadata.permits(.read, on: [place.chunk], session, deadline) else {
            return session.isDead ? .unavailable : .outdated
        }
        let request = self.request(place, block, count, view, parts, session, permits)
        let answer = Monitor<(frames: [Frame], isDone: Bool)>(([], false))
        let timeout = deadline.bounded(Self.replicaTimeout)
        pool.start(
            request.frame(), to: location, for: .reading, timeout: timeout
        ) { result in
            answer.update { answer in
                if case .success(let frame) = result {
                    answer.frames.append(frame)
                    answer.isDone = ReadReply.isLast(frame)
                } else {
                    answer = ([], true)
                }
            }
        }
        let frames = try answer.wait(deadline) { $0.isDone ? $0.frames : nil }
        let replies = frames.compactMap { try? ReadReply($0) }
        guard let last = replies.last, replies.count == frames.count else {
            routes.suspect(location.disk, true)
            return .silent
        }
        let content = last.status == .done ? read(replies) : nil
        let isDamaged = last.status == .damaged || (last.status == .done && content == nil)
        routes.suspect(location.disk, isDamaged)
        switch last.status {
        case .done: return content.map { .content($0) } ?? .damaged
        case .damaged: return .damaged
        case .outdated: return .outdated
        case .notPrimary, .staleEpoch, .unknownSet: return .moved
        case .notServing, .busy, .noSpace, .invalid: return .unavailable
        case .unpermitted:
            session.permits.forget([place.chunk])
            return .unavailable
        case .fenced:
            // The file goes on in another session.
            session.die()
            return .unavailable
        }
    }

    /// Who has this of a set may answer for a file of which so much was heard, primary or not.
    private func number(for set: SetID, _ heardAt: Instant) -> RecordNumber? {
        routes.numbers { $0.number(of: set, heard: heardAt) }
    }

    func request(
        _ place: LayoutChunk, _ first: FileBlock, _ count: Int, _ view: SetView,
        _ parts: ChunkContextParts, _ session: ClientSession, _ permits: [Permit]
    ) -> ReadRequest {
        ReadRequest(
            context: ChunkContext(
                set: place.set, epoch: view.configuration.epoch, session: session.id,
                truncation: parts.truncation, cuts: parts.cuts, permits: permits),
            chunk: place.chunk, block: first.blockInChunk, count: UInt16(count),
            backupFrom: number(for: place.set, parts.heardAt))
    }

    /// Assembles the first bytes of a block; false if a checksum is wrong.
    func assemble(
        _ pieces: [Piece], into target: UnsafeMutableRawBufferPointer, of node: OpenInode
    ) -> Bool {
        var assembler = BlockAssembler(into: target)
        do throws(BlockError) {
            for piece in pieces { try assembler.lay(piece.extent, visible: Int(piece.visible)) }
        } catch {
            clientLog.warning("inode \(node.inode): damaged bytes came from a replica: \(error)")
            return false
        }
        assembler.finish()
        return true
    }

    /// The content of a block as far as the file goes; nil if a checksum is wrong.
    func assemble(
        _ pieces: [Piece], _ block: FileBlock, size: UInt64, of node: OpenInode
    ) -> [UInt8]? {
        guard size > block.offset else { return [] }
        let length = Int(min(UInt64(Limits.block), size - block.offset))
        var isSound = false
        let content = [UInt8](unsafeUninitializedCapacity: length) { buffer, count in
            let raw = UnsafeMutableRawBufferPointer(buffer)
            isSound = assemble(
                pieces, into: UnsafeMutableRawBufferPointer(rebasing: raw[..<length]), of: node)
            count = isSound ? length : 0
        }
        return isSound ? content : nil
    }

    /// How many bytes are stored of each block of a chunk; nil: it has no place.
    func stored(
        _ chunk: UInt32, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> [UInt32]? {
        let first = FileBlock(chunk: chunk, block: 0)
        // There is no answer either when the file changed meanwhile, which makes it no hole.
        while case .at = try files.locate(chunk, of: node, deadline) {
            let found: [UInt32]? = try askAnyReplica(first, of: node, deadline) {
                (location, view, place) throws(FileError) in
                try ask(location, view, place, first, count: 0, node, deadline) { replies in
                    let stored = replies.last?.stored
                    return stored?.count == Limits.blocksPerChunk ? stored : nil
                }
            }
            if let found { return found }
        }
        return nil
    }

    /// Whether a block, of which so much is stored, has zeros alone.
    func isHole(
        _ block: FileBlock, stored: UInt32, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> Bool {
        guard stored > 0 else { return true }
        guard stored < Self.storedZeros else { return false }
        return try readFromAnyReplica(block, of: node, deadline)?.allSatisfy { $0 == 0 } ?? false
    }

    /// Every copy of a block; nil for a hole.
    func copies(
        of block: FileBlock, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> BlockCopies? {
        var last: BlockCopies?
        for attempt in 0..<Self.tries {
            if attempt > 0 { try deadline.pause(Limits.replicaRetry) }
            guard case .at(let place) = try files.locate(block.chunk, of: node, deadline) else {
                return nil
            }
            if attempt > 0 || routes.view(of: place.set) == nil {
                try routes.refresh([place.set], deadline)
            }
            guard let view = routes.view(of: place.set) else { continue }
            var found = BlockCopies(
                offset: UInt64(block.rawValue) * UInt64(Limits.block), set: place.set, copies: [])
            for location in view.locations {
                let answer = try ask(location, view, place, block, node, deadline)
                let content: CopyContent =
                    switch answer {
                    case .content(let bytes): .sound(Checksum(of: bytes))
                    case .damaged: .damaged
                    case .outdated, .moved, .unavailable, .silent: .unavailable
                    }
                found.copies.append(BlockCopies.Copy(disk: location.disk, content: content))
            }
            if found.areAlike { return found }
            // Damage is told as it was met: it may be repaired by the next try.
            if found.copies.contains(where: { $0.content == .damaged }) { return found }
            last = found
        }
        return last
    }
}
