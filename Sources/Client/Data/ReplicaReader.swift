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

/// The result of reading one replica of a block.
package enum CopyContent: Hashable, Sendable {
    /// Intact, with the checksum of its content up to the end of the file.
    case sound(Checksum)
    /// A checksum is wrong, on disk or in transit.
    case damaged
    /// The server did not reply, or cannot serve the block now.
    case unavailable
}

package struct BlockCopies: Hashable, Sendable {
    package struct Copy: Hashable, Sendable {
        package var disk: DiskID
        package var content: CopyContent
    }
    /// The offset of the block in the file.
    package var offset: UInt64
    package var set: SetID
    package var copies: [Copy]
    /// The bytes of the block, if any replica returned them.
    package var length = 0

    /// Whether all replicas are intact and identical (C18).
    package var areAlike: Bool {
        guard let first = copies.first, case .sound = first.content else { return false }
        return copies.allSatisfy { $0.content == first.content }
    }
}

/// Reads from individual replicas and verifies their checksums.
final class ReplicaReader: Sendable {
    /// The shortest time that a live server gets for a read. It covers a hard disk's first reply,
    /// for which there is no measurement yet.
    private static let replyTimeout = Interval.milliseconds(1_500)
    /// A fetch leaves a silent server sooner than the synchronous read that follows it.
    static let fetchTimeouts = RequestTimeouts(
        silence: .milliseconds(500), reply: replyTimeout, includesConnect: true)
    private static let timeouts = RequestTimeouts(silence: .seconds(1), reply: replyTimeout)
    /// The time that the leader gets to name the replicas of a set.
    static let routeTimeout = Interval.seconds(1)
    /// A block of zeros compresses to fewer bytes than this.
    private static let storedZeros: UInt32 = 1_024
    /// The number of attempts for a block whose replicas differ or are unavailable.
    private static let tries = 10

    private let metadata: MetadataClient
    private let files: FileMetadata
    private let layers: Layers
    private let routes: SetRoutes
    private let pool: ConnectionPool
    private var masters: MasterSession { metadata.masters }

    init(
        metadata: MetadataClient, files: FileMetadata, layers: Layers, routes: SetRoutes,
        pool: ConnectionPool
    ) {
        self.metadata = metadata
        self.files = files
        self.layers = layers
        self.routes = routes
        self.pool = pool
    }

    /// Returns the content of a block up to the end of the file, or nil if the file has changed and
    /// the block must be located again. Errors: io (all replicas are damaged), interrupted,
    /// timedOut.
    func readFromAnyReplica(
        _ block: FileBlock, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> [UInt8]? {
        try askAnyReplica(block, of: node, deadline) { (location, view, place) throws(FileError) in
            try ask(location, view, place, block, node, deadline)
        }
    }

    /// Returns the result from the first replica that can serve a block. Nil and errors are as for
    /// `readFromAnyReplica`.
    func askAnyReplica<Content>(
        _ block: FileBlock, of node: OpenInode, _ deadline: Deadline,
        _ ask: (DiskLocation, SetView, BlockPlace) throws(FileError) -> ReplicaAnswer<Content>
    ) throws(FileError) -> Content? {
        var retry = RetryPolicy(deadline: deadline.end)
        let since = BootClock.now()
        var isPrepared = false
        while true {
            try deadline.check()
            try files.reopenIfExpired(node, deadline)
            guard case .at(let place) = try files.source(of: block, in: node, deadline) else {
                return nil
            }
            if !exchange(&isPrepared, with: true) { prepareBackups(of: place.set, node, deadline) }
            if let view = routes.view(of: place.set) {
                var damaged = 0
                for location in routes.readers(of: view) {
                    switch try ask(location, view, place) {
                    case .content(let content): return content
                    case .damaged: damaged += 1
                    case .outdated:
                        if place.isChained { forgetChain(at: place, block, of: node) }
                        try files.learnLayout(of: node, first: 0, count: 1, deadline)
                        // The chunk server can learn of a truncation before the masters report it.
                        try deadline.pause(Limits.retryFirst)
                        return nil
                    case .fenced, .unavailable: break
                    }
                }
                if damaged == view.locations.count { throw .io }
                masters.waits.note(
                    "a read from set \(place.set)", since: since,
                    for: view.locations.map(\.address.logText).joined(separator: ", "),
                    "no replica can answer")
            }
            let before = routeState(of: place.set, node)
            routes.refresh([place.set], within: Self.routeTimeout, deadline)
            guard before == routeState(of: place.set, node) else { continue }
            // The set of a merged layer may no longer exist. This comes last, because a new chain
            // outdates the record number that lets a backup answer.
            if place.bounds != nil { node.state.withLock { $0.forgetChain(of: block.chunk) } }
            guard let pause = retry.next(now: BootClock.now()) else { throw .timedOut }
            try deadline.pause(pause.jittered)
        }
    }

    /// Gets the record number without which a backup refuses (C13), if a backup is asked first.
    /// Otherwise the read would wait for the failed primary a second time.
    private func prepareBackups(of set: SetID, _ node: OpenInode, _ deadline: Deadline) {
        guard case (let view?, false) = routeState(of: set, node),
            routes.readers(of: view).first?.disk != view.configuration.primary
        else { return }
        routes.refresh([set], within: MasterSession.briefTimeout, deadline)
    }
    /// The location of a set, and whether its backups may serve the file.
    private func routeState(of set: SetID, _ node: OpenInode) -> (SetView?, Bool) {
        let heardAt = node.state.withLock { $0.validity.heardAt }
        return (routes.view(of: set), number(for: set, heardAt) != nil)
    }

    func ask(
        _ location: DiskLocation, _ view: SetView, _ place: BlockPlace, _ block: FileBlock,
        _ node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> ReplicaAnswer<[UInt8]> {
        let size = node.state.withLock { $0.size }
        var isMissing = false
        let answer = try ask(location, view, place, block, count: 1, node, deadline) { replies in
            let pieces = replies.flatMap(\.pieces)
            isMissing = pieces.isEmpty
            node.state.withLock { $0.validity.noteReply(pieces, of: 1) }
            return assemble(place.clip(pieces), block, size: size, of: node)
        }
        guard isMissing, place.isChained else { return answer }
        forgetChain(at: place, block, of: node)
        return .outdated
    }

    /// A layer lacks a block that it should have, or refuses the request for it.
    func forgetChain(at place: BlockPlace, _ block: FileBlock, of node: OpenInode) {
        layers.forgetMap(of: place.chunk)
        node.state.withLock { $0.forgetChain(of: block.chunk) }
    }

    /// Sends a request to one replica. `read` returns nil if the reply is damaged.
    func ask<Content>(
        _ location: DiskLocation, _ view: SetView, _ place: BlockPlace, _ block: FileBlock,
        count: Int, _ node: OpenInode, _ deadline: Deadline, _ read: ([ReadReply]) -> Content?
    ) throws(FileError) -> ReplicaAnswer<Content> {
        let parts = node.state.withLock { $0.context(of: block, at: place) }
        let session = node.session
        guard let permits = try metadata.permits(.read, on: [place.chunk], session, deadline) else {
            return session.isDead ? .unavailable : .outdated
        }
        let request = self.request(place, block, count, view, parts, session, permits)
        let call = ReplicaCall(frame: request.frame(), location: location, isMeasured: count > 0)
        let frames = try pool.call([call], for: .reading, Self.timeouts, deadline)[0]
        return ReplicaAnswer(frames, from: location.disk, for: place.chunk, session, routes) {
            let (content, number) = (read($0), $0[$0.count - 1].number)
            node.state.withLock { $0.reads.replicas.observe(place.set, number: number) }
            return content
        }
    }

    /// The record number from which a backup may serve a file whose last change was at `heardAt`.
    private func number(for set: SetID, _ heardAt: Instant) -> RecordNumber? {
        routes.numbers { $0.number(of: set, heard: heardAt) }
    }

    func request(
        _ place: BlockPlace, _ first: FileBlock, _ count: Int, _ view: SetView,
        _ parts: ChunkContextParts, _ session: ClientSession, _ permits: [Permit]
    ) -> ReadRequest {
        ReadRequest(
            context: ChunkContext(
                set: place.set, epoch: view.configuration.epoch, session: session.id,
                truncation: parts.truncation, cuts: parts.cuts, permits: permits),
            chunk: place.chunk, block: first.blockInChunk, count: UInt16(count),
            backupFrom: number(for: place.set, parts.heardAt))
    }

    /// Assembles the bytes of a block from offset `start`. Returns false if a checksum is wrong.
    func assemble(
        _ pieces: [Piece], into target: UnsafeMutableRawBufferPointer, from start: Int = 0,
        of node: OpenInode
    ) -> Bool {
        var assembler = BlockAssembler(into: target, from: start)
        do throws(BlockError) {
            for piece in pieces { try assembler.lay(piece.extent, visible: Int(piece.visible)) }
        } catch {
            clientLog.warning("inode \(node.inode): a replica returned damaged data: \(error)")
            return false
        }
        assembler.finish()
        return true
    }

    /// Returns the content of a block up to the end of the file, or nil if a checksum is wrong.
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

    /// Returns the stored size of each block of a chunk, or nil if the chunk is not allocated.
    func stored(
        _ chunk: UInt32, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> [UInt32]? {
        let first = FileBlock(chunk: chunk, block: 0)
        // A concurrent change also yields nil, which must not be taken for a hole.
        while true {
            let top = try files.locate(chunk, of: node, deadline)
            if node.state.withLock({ $0.map.isLayered }) {
                let chain = try layers.chain(of: node.inode, index: chunk, deadline)
                if chain.layers.isEmpty { return nil }
                let surveyed = try layers.survey(chain, of: node.inode, index: chunk, deadline)
                return surveyed.sources.map { $0?.stored ?? 0 }
            }
            guard case .at = top else { return nil }
            let found: [UInt32]? = try askAnyReplica(first, of: node, deadline) {
                (location, view, place) throws(FileError) in
                try ask(location, view, place, first, count: 0, node, deadline) { replies in
                    let stored = replies.last?.stored
                    return stored?.count == Limits.blocksPerChunk ? stored : nil
                }
            }
            // The map of one layer is not that of a file that has become layered.
            if let found, !node.state.withLock({ $0.map.isLayered }) { return found }
        }
    }

    /// Whether a block with this stored size contains only zeros.
    func isHole(
        _ block: FileBlock, stored: UInt32, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> Bool {
        guard stored > 0 else { return true }
        guard stored < Self.storedZeros else { return false }
        return try readFromAnyReplica(block, of: node, deadline)?.allSatisfy { $0 == 0 } ?? false
    }

    /// Reads every replica of a block. Returns nil for a hole.
    func copies(
        of block: FileBlock, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> BlockCopies? {
        var last: BlockCopies?
        for attempt in 0..<Self.tries {
            if attempt > 0 { try deadline.pause(Limits.replicaRetry) }
            guard case .at(let place) = try files.source(of: block, in: node, deadline) else {
                return nil
            }
            // Backups refuse a request without a current record number (C13).
            if attempt > 0 || !routeState(of: place.set, node).1
                || routes.view(of: place.set) == nil
            {
                try routes.refresh([place.set], deadline)
            }
            guard let view = routes.view(of: place.set) else { continue }
            var found = BlockCopies(
                offset: UInt64(block.rawValue) * UInt64(Limits.block), set: place.set, copies: [])
            for location in view.locations {
                let answer = try ask(location, view, place, block, node, deadline)
                if case .content(let bytes) = answer { found.length = bytes.count }
                let content: CopyContent =
                    switch answer {
                    case .content(let bytes): .sound(Checksum(of: bytes))
                    case .damaged: .damaged
                    case .outdated, .fenced, .unavailable: .unavailable
                    }
                found.copies.append(BlockCopies.Copy(disk: location.disk, content: content))
            }
            if found.areAlike { return found }
            // Damage is reported at once, because a repair could hide it from the next attempt.
            if found.copies.contains(where: { $0.content == .damaged }) { return found }
            last = found
        }
        return last
    }
}
