// Synchronous reads of one block of an open file. They follow changes of the file and of its sets.
//
// Invariant: `readFromAnyReplica` fails only if all replicas of the block are damaged (C17), or
// if its deadline ends.

package import Base
import Blocks
package import ClientPure
package import ClientSessions
import Logging
import Platform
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
    /// The copies are a data shard and its parity shards, and `set` is their group.
    package var isCoded = false
    /// The block is coded, and can be neither read nor decoded.
    package var isLost = false

    /// Whether all replicas are intact and identical (C18).
    package var areAlike: Bool {
        guard let first = copies.first, case .sound = first.content else { return false }
        return copies.allSatisfy { $0.content == first.content }
    }
}

/// Reads from individual replicas and verifies their checksums.
package struct ReplicaReader: Sendable {
    /// The time that the leader gets to name the replicas of a set.
    static let routeTimeout = Interval.seconds(1)
    /// A block of zeros compresses to fewer bytes than this.
    private static let storedZeros: UInt32 = 1_024
    /// The number of attempts for a block whose replicas differ or are unavailable.
    private static let tries = 10

    let source: BlockSource
    let files: FileMetadata
    let layers: Layers
    let routes: SetRoutes
    let waits: WaitLog
    private let silent = SilentDisks()

    /// Returns the content of a block up to the end of the file, or nil if the file has changed and
    /// the block must be located again. Errors: io (all replicas are damaged), interrupted,
    /// timedOut.
    func readFromAnyReplica(
        _ block: FileBlock, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> [UInt8]? {
        try retrying(block, of: node, deadline) { (place) throws(FileError) in
            try content(of: block, at: place, node, deadline)
        }
    }

    /// Locates a block and calls `ask`, until a replica has answered. Nil and errors are as for
    /// `readFromAnyReplica`.
    private func retrying<Content>(
        _ block: FileBlock, of node: OpenInode, _ deadline: Deadline,
        _ ask: (BlockPlace) throws(FileError) -> BlockAnswer<Content>
    ) throws(FileError) -> Content? {
        var retry = RetryPolicy(deadline: deadline.end)
        let since = BootClock.now()
        while true {
            try deadline.check()
            try files.reopenIfExpired(node, deadline)
            guard case .at(let place) = try files.source(of: block, in: node, deadline) else {
                return nil
            }
            switch try ask(place) {
            case .content(let content): return content
            case .damaged: throw .io
            case .outdated:
                if place.isChained { forgetChain(at: place, block, of: node) }
                try files.learnLayout(of: node, first: 0, count: 1, deadline)
                // The chunk server can learn of a truncation before the masters report it.
                try deadline.pause(Limits.retryFirst)
                return nil
            case .fenced, .unavailable: break
            }
            let before = route(to: block, at: place, node)
            noteWait(for: place, since: since)
            routes.refresh(
                place.stripe?.columns ?? [place.set], within: Self.routeTimeout, deadline)
            guard before == route(to: block, at: place, node) else { continue }
            // The set of a merged layer may no longer exist. This comes last, because a new chain
            // outdates the record number that lets a backup answer.
            if place.bounds != nil { node.state.withLock { $0.forgetChain(of: block.chunk) } }
            guard let pause = retry.next(now: BootClock.now()) else { throw .timedOut }
            try deadline.pause(pause.jittered)
        }
    }

    private func noteWait(for place: BlockPlace, since: Instant) {
        let isCoded = place.stripe != nil
        let disks = (place.stripe?.columns ?? [place.set]).compactMap(routes.view)
            .flatMap(\.locations).filter { !isCoded || !routes.isHealthy($0) }
        guard !disks.isEmpty else { return }
        waits.note(
            "a read from \(isCoded ? "group" : "set") \(place.set)", since: since,
            for: disks.map(\.address.logText).joined(separator: ", "),
            isCoded ? "too few shards are available" : "no replica can answer")
    }

    private func route(to block: FileBlock, at place: BlockPlace, _ node: OpenInode)
        -> (view: SetView?, mayUseBackups: Bool)
    {
        let read = node.state.withLock { $0.read(of: block, count: 1, at: place) }
        return (routes.view(of: place.set), source.mayUseBackups(for: read))
    }

    private func content(
        of block: FileBlock, at place: BlockPlace, _ node: OpenInode,
        from replica: DiskLocation? = nil, _ deadline: Deadline
    ) throws(FileError) -> BlockAnswer<[UInt8]> {
        let size = node.state.withLock { $0.size }
        var isMissing = false
        let answer = try ask(block, count: 1, at: place, node, from: replica, deadline) { replies in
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

    /// Like `BlockSource.read`. The file also records how current the replica is.
    func ask<Content>(
        _ block: FileBlock, count: Int, at place: BlockPlace, _ node: OpenInode,
        from replica: DiskLocation? = nil, _ deadline: Deadline, decode: ([ReadReply]) -> Content?
    ) throws(FileError) -> BlockAnswer<Content> {
        let read = node.state.withLock { $0.read(of: block, count: count, at: place) }
        return try source.read([read], from: replica, in: node.session, deadline) { _, replies in
            let (content, number) = (decode(replies), replies[replies.count - 1].number)
            node.state.withLock { $0.reads.replicas.observe(place.set, number: number) }
            return content
        }[0]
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
    package func stored(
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
            guard case .at(let place) = top else { return nil }
            let found: [UInt32]? = try retrying(first, of: node, deadline) {
                (place) throws(FileError) in
                try ask(first, count: 0, at: place, node, deadline) {
                    $0.last.flatMap(BlockMap.init)?.stored
                }
            }
            guard let found else { continue }
            // The chunk may have been frozen and deleted, so only the masters confirm that it is
            // empty (V5).
            if !found.contains(where: { $0 > 0 }) {
                try files.learnLayout(of: node, first: chunk, count: 1, deadline)
            }
            // The map of one layer is not that of a file that has become layered.
            let isCurrent = node.state.withLock {
                !$0.map.isLayered && $0.map.place(of: chunk) == .at(place)
            }
            if isCurrent { return found }
        }
    }

    /// Whether a block with this stored size contains only zeros.
    package func isHole(
        _ block: FileBlock, stored: UInt32, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> Bool {
        guard stored > 0 else { return true }
        guard stored < Self.storedZeros else { return false }
        return try readFromAnyReplica(block, of: node, deadline)?.allSatisfy { $0 == 0 } ?? false
    }

    /// Reads every replica of a block. Returns nil for a hole.
    package func copies(
        of block: FileBlock, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> BlockCopies? {
        let found = try compare(block, of: node, deadline)
        found.map(silent.note)
        return found
    }

    private func compare(
        _ block: FileBlock, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> BlockCopies? {
        var last: BlockCopies?
        for attempt in 0..<Self.tries {
            if attempt > 0 { try deadline.pause(Limits.replicaRetry) }
            guard case .at(let place) = try files.source(of: block, in: node, deadline) else {
                return nil
            }
            if place.stripe != nil {
                last = try shards(of: block, at: place, node, deadline) ?? last
                let awaited = last.map(silent.omit)?.copies.contains { $0.content == .unavailable }
                if awaited == false { return last }
                continue
            }
            // Backups refuse a request without a current record number (C13).
            let known = route(to: block, at: place, node)
            if attempt > 0 || known.view == nil || !known.mayUseBackups {
                try routes.refresh([place.set], deadline)
            }
            guard let view = routes.view(of: place.set) else { continue }
            var found = BlockCopies(
                offset: UInt64(block.rawValue) * UInt64(Limits.block), set: place.set, copies: [])
            for location in view.locations {
                let answer =
                    silent.isSkipped(location, routes)
                    ? .unavailable
                    : try content(of: block, at: place, node, from: location, deadline)
                if case .content(let bytes) = answer { found.length = bytes.count }
                let content: CopyContent =
                    switch answer {
                    case .content(let bytes): .sound(Checksum(of: bytes))
                    case .damaged: .damaged
                    case .outdated, .fenced, .unavailable: .unavailable
                    }
                found.copies.append(BlockCopies.Copy(disk: location.disk, content: content))
            }
            let present = silent.omit(from: found)
            if present.areAlike || present.copies.isEmpty { return found }
            // Damage is reported at once, because a repair could hide it from the next attempt.
            if found.copies.contains(where: { $0.content == .damaged }) { return found }
            last = found
        }
        return last
    }

    /// Compares a block of a stripe, and the parity that covers it, with the manifest. Returns nil
    /// if the stripe has moved.
    private func shards(
        of block: FileBlock, at place: BlockPlace, _ node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> BlockCopies? {
        let read = node.state.withLock { $0.read(of: block, count: 1, at: place) }
        let answer = try content(of: block, at: place, node, deadline)
        let checked = try source.stripes.check(read, without: silent, in: node.session, deadline)
        guard let shards = checked else {
            forgetChain(at: place, block, of: node)
            return nil
        }
        var found = BlockCopies(offset: block.offset, set: place.set, copies: [])
        var sound = CopyContent.sound(Checksum(of: []))
        if case .content(let bytes) = answer {
            (found.length, sound) = (bytes.count, .sound(Checksum(of: bytes)))
        }
        if case .damaged = answer { found.isLost = true }
        found.copies = shards.map { disk, fault in
            BlockCopies.Copy(
                disk: disk,
                content: fault.map { $0 == .unavailable ? .unavailable : .damaged } ?? sound)
        }
        found.isCoded = true
        return found
    }
}
