// The read path. The content of a block comes from the first source that applies:
//
//   condition                      source
//   buffered, the whole range      the write buffer alone
//   cached under the file's tag    the block cache, overlaid with the write buffer
//   the chunk is not allocated     zeros, overlaid with the write buffer
//   a fetch is in flight           its reply, overlaid with the write buffer
//   otherwise                      a new fetch
//
// Invariants:
//  1. Checksums are verified before any byte reaches the caller. A damaged reply is replaced by
//     that of another replica; the read fails with `io` only if all replicas are damaged.
//  2. A read sees every write that completed before it began. The overlay is taken no later than
//     the start of a fetch, and again after it.
//  3. A reader that arrives after a fetch has started uses it only for blocks not written since.
//  4. A read returns content and a size that existed at one moment. It restarts if it observes a
//     change by another client. If a replica has no data for a block of an allocated chunk, the
//     masters confirm that the chunk is still allocated.

import Base
import Blocks
import Caching
import Platform
import Transport
import Wire

/// Reads files through the block cache, with read-ahead.
final class ChunkReader: Sendable {
    /// Whole blocks of larger files are not cached, because the kernel has their pages.
    private static let smallFile: UInt64 = 1 << 20
    /// The limit on restarts of a read while other clients keep changing the file.
    private static let maxRestarts = 8
    private enum Source {
        /// The write buffer covers the whole span.
        case overlay
        case cached([UInt8])
        case hole
        case unknownPlace
        case fetch(id: UInt64)
        case missing
    }

    /// The state of a block, captured before the reader waits.
    private struct View {
        var source: Source
        var overlay: [Layer]
        var size: UInt64
        var tag: CacheTag
    }

    private let masters: MasterSession
    private let files: FileMetadata
    private let replicas: ReplicaReader
    private let routes: SetRoutes
    private let pool: ConnectionPool
    private let cache: Monitor<BlockCache>

    init(
        masters: MasterSession, files: FileMetadata, replicas: ReplicaReader, routes: SetRoutes,
        pool: ConnectionPool, cache: Monitor<BlockCache>
    ) {
        self.masters = masters
        self.files = files
        self.replicas = replicas
        self.routes = routes
        self.pool = pool
        self.cache = cache
    }

    /// Reads up to `buffer.count` bytes; less only at the end of the file.
    func read(
        _ file: OpenFile, at offset: UInt64, into buffer: UnsafeMutableRawBufferPointer,
        _ deadline: Deadline
    ) throws(FileError) -> Int {
        let node = file.node
        try files.validate(node, deadline)
        var count = 0
        for _ in 0...Self.maxRestarts {
            let changes = try prepare(node, deadline)
            count = try readOnce(file, at: offset, into: buffer, deadline)
            let (isProven, isSame, size) = node.state.withLock { state in
                (state.validity.isLayoutProven, state.validity.changes == changes, state.size)
            }
            if !isProven { try files.refresh([node], deadline) }
            // A concurrent local write may have extended the file.
            let isWhole = count == buffer.count || size <= offset + UInt64(count)
            if isSame, isWhole, isProven || node.state.withLock({ $0.validity.changes == changes })
            {
                break
            }
        }
        return count
    }

    /// Ensures that the file has a live session and a layout that matches its size. Returns the
    /// number of changes by other clients.
    private func prepare(_ node: OpenInode, _ deadline: Deadline) throws(FileError) -> Int {
        while true {
            let (isDead, isInconsistent, changes) = node.state.withLock { state in
                state.pages.markCached()
                return (state.session.isDead, state.validity.isInconsistent, state.validity.changes)
            }
            if isDead {
                try files.reopenIfExpired(node, deadline)
            } else if isInconsistent {
                try files.refresh([node], deadline)
            } else {
                return changes
            }
        }
    }

    private func readOnce(
        _ file: OpenFile, at offset: UInt64, into buffer: UnsafeMutableRawBufferPointer,
        _ deadline: Deadline
    ) throws(FileError) -> Int {
        let node = file.node
        let size = node.state.withLock { $0.size }
        guard offset < size, !buffer.isEmpty else { return 0 }
        let count = Int(min(UInt64(buffer.count), size - offset))
        let (ahead, isStreaming) = file.noteRead(at: offset, count: count, size: size)
        let spans = FileBlock.spans(at: offset, count: count)
        fetch(spans.map(\.block), of: node)
        if let ahead {
            let count = Int(ahead.upperBound - ahead.lowerBound)
            fetch(FileBlock.spans(at: ahead.lowerBound, count: count).map(\.block), of: node)
        }
        let keepsWhole = !isStreaming && size <= Self.smallFile
        try read(spans, of: node, into: buffer, keepsWhole: keepsWhole, deadline)
        return count
    }

    /// Reads spans that were passed to `fetch`, each to its offset in `buffer`.
    func read(
        _ spans: [BlockSpan], of node: OpenInode, into buffer: UnsafeMutableRawBufferPointer,
        keepsWhole: Bool, _ deadline: Deadline
    ) throws(FileError) {
        for span in spans {
            let target = UnsafeMutableRawBufferPointer(
                rebasing: buffer[span.offset..<span.offset + span.range.count])
            try read(span, of: node, into: target, keepsWhole: keepsWhole, deadline)
        }
    }

    private func read(
        _ span: BlockSpan, of node: OpenInode, into target: UnsafeMutableRawBufferPointer,
        keepsWhole: Bool, _ deadline: Deadline
    ) throws(FileError) {
        while true {
            try files.reopenIfExpired(node, deadline)
            let view = self.view(of: span, in: node)
            var content: [UInt8]?
            switch view.source {
            case .overlay: return try fill(target, span, from: nil, view.overlay)
            case .cached(let content): return try fill(target, span, from: content, view.overlay)
            case .hole: return try fill(target, span, from: [], view.overlay)
            case .unknownPlace:
                _ = try files.locate(span.block.chunk, of: node, deadline)
                continue
            case .missing where view.overlay.isEmpty:
                fetch([span.block], of: node)
                continue
            case .missing:
                content = try replicas.readFromAnyReplica(span.block, of: node, deadline)
            case .fetch(let id):
                guard let pieces = try take(id, span.block, of: node, deadline) else {
                    content = try replicas.readFromAnyReplica(span.block, of: node, deadline)
                    break
                }
                let own = chunkPieces(pieces, span.block)
                if !keepsWhole, view.overlay.isEmpty, isAll(of: view, span),
                    replicas.assemble(own, into: target, of: node)
                {
                    finish(id, span.block, keep: nil, view.tag, of: node)
                    let newer = node.state.withLock { $0.buffer.overlay(of: span.block) }
                    return try newer.isEmpty ? () : overlay(target, span, newer)
                }
                content = replicas.assemble(own, span.block, size: view.size, of: node)
                if content == nil { suspectSource(id, of: node) }
                // Only the leader can confirm that a missing block is a hole.
                finish(id, span.block, keep: own.isEmpty ? nil : content, view.tag, of: node)
                if content == nil {
                    content = try replicas.readFromAnyReplica(span.block, of: node, deadline)
                }
            }
            guard let content else { continue }
            let newer = node.state.withLock { $0.buffer.overlay(of: span.block) }
            return try fill(target, span, from: content, view.overlay + newer)
        }
    }

    /// Captures the state of a block under one lock.
    private func view(of span: BlockSpan, in node: OpenInode) -> View {
        node.state.withLock { state in
            let overlay = state.buffer.overlay(of: span.block)
            var view = View(
                source: .overlay, overlay: overlay, size: state.size, tag: state.validity.tag)
            if overlay.contains(where: { $0.covers(span.range) }) { return view }
            let tag = state.validity.tag
            if let found = cache.withLock({ $0.find(node.inode, span.block, tag: tag) }) {
                view.source = .cached(found)
                return view
            }
            switch state.map.place(of: span.block.chunk) {
            case .unknown: view.source = .unknownPlace
            case .absent: view.source = .hole
            case .at:
                view.source =
                    state.reads.usableFetch(for: span.block).map { .fetch(id: $0) } ?? .missing
            }
            return view
        }
    }

    /// Whether a span covers its block, up to the end of the file.
    private func isAll(of view: View, _ span: BlockSpan) -> Bool {
        let end = span.block.offset + UInt64(span.range.upperBound)
        return span.range.lowerBound == 0 && (span.isWhole || end >= view.size)
    }

    /// Copies a span from `content`, pads it with zeros and applies the buffered writes. `content`
    /// is nil if they cover the whole span.
    private func fill(
        _ target: UnsafeMutableRawBufferPointer, _ span: BlockSpan, from content: [UInt8]?,
        _ layers: [Layer]
    ) throws(FileError) {
        if let content {
            let end = min(content.count, span.range.upperBound)
            let count = max(0, end - span.range.lowerBound)
            content.withUnsafeBytes { raw in
                let part = raw[min(span.range.lowerBound, raw.count)...].prefix(count)
                target.copyMemory(from: UnsafeRawBufferPointer(rebasing: part))
            }
            UnsafeMutableRawBufferPointer(rebasing: target[count...])
                .initializeMemory(as: UInt8.self, repeating: 0)
        }
        try overlay(target, span, layers)
    }

    /// Applies buffered writes to the bytes of a span.
    private func overlay(
        _ target: UnsafeMutableRawBufferPointer, _ span: BlockSpan, _ layers: [Layer]
    ) throws(FileError) {
        for layer in layers {
            let run: Run
            switch layer {
            case .run(let bytes): run = bytes
            case .extent(let extent):
                guard let bytes = try? BlockCodec.decode(extent) else { throw .io }
                run = Run(start: Int(extent.start), bytes: bytes)
            }
            let start = max(run.start, span.range.lowerBound)
            let end = min(run.end, span.range.upperBound)
            guard start < end else { continue }
            run.bytes.withUnsafeBytes { raw in
                let part = raw[start - run.start..<end - run.start]
                UnsafeMutableRawBufferPointer(
                    rebasing: target[start - span.range.lowerBound..<end - span.range.lowerBound]
                ).copyMemory(from: UnsafeRawBufferPointer(rebasing: part))
            }
        }
    }

    private func chunkPieces(_ pieces: [Piece], _ block: FileBlock) -> [Piece] {
        pieces.filter { $0.extent.block == block.blockInChunk }
    }

    /// Consumes a block of a fetch. Caches `content` unless the block was written after the fetch
    /// began.
    private func finish(
        _ id: UInt64, _ block: FileBlock, keep content: [UInt8]?, _ tag: CacheTag,
        of node: OpenInode
    ) {
        node.state.withLock { state in
            if let content, state.validity.tag == tag, state.reads[id]?.isUsable(for: block) == true
            {
                cache.withLock { $0.insert(node.inode, block, tag: tag, content: content) }
            }
            state.reads.consume(block, of: id)
        }
    }

    // MARK: Fetching

    /// Starts fetches for the blocks that are not cached, buffered or in flight. Does not block.
    func fetch(_ blocks: [FileBlock], of node: OpenInode) {
        let started = node.state.withLock { state -> [(Fetch, ChunkContextParts)] in
            let wanted = blocks.filter { isMissing($0, state, node.inode) }
            var started: [(Fetch, ChunkContextParts)] = []
            var rest = wanted[...]
            while let first = rest.first, case .at(let place) = state.map.place(of: first.chunk) {
                var count = 1
                while count < min(rest.count, state.reads.blocksPerRead) {
                    let block = rest[rest.startIndex + count]
                    let isNext = block.rawValue == first.rawValue + UInt32(count)
                    guard isNext, block.chunk == first.chunk else { break }
                    count += 1
                }
                rest = rest.dropFirst(count)
                started.append((state.reads.add(place, first, count), state.context(of: first)))
            }
            state.reads.trim()
            return started
        }
        for (fetch, context) in started { start(fetch, context, of: node) }
    }

    /// Whether a block must be fetched from its replica set.
    private func isMissing(
        _ block: FileBlock, _ state: InodeState, _ inode: InodeID
    ) -> Bool {
        guard case .at = state.map.place(of: block.chunk) else { return false }
        return state.reads.usableFetch(for: block) == nil
            && state.buffer.overlay(of: block).isEmpty
            && !cache.withLock { $0.has(inode, block, tag: state.validity.tag) }
    }

    private func start(_ fetch: Fetch, _ parts: ChunkContextParts, of node: OpenInode) {
        let session = node.session
        guard let view = routes.view(of: fetch.place.set),
            let permits = masters.cachedPermits(
                .read, on: CollectionOfOne(fetch.place.chunk), session),
            let location = routes.readers(of: view).first
        else { return fail(fetch.id, of: node) }
        node.state.withLock { $0.reads.sent(fetch.id, to: location.disk) }
        let request = replicas.request(
            fetch.place, fetch.first, fetch.count, view, parts, session, permits)
        let replies = Monitor<[Frame]>([])
        pool.start(
            request.frame(), to: location, for: .reading, timeout: Limits.requestTimeout
        ) { result in
            guard case .success(let frame) = result else {
                return self.fail(fetch.id, of: node)
            }
            let frames = replies.withLock { frames in
                frames.append(frame)
                return frames
            }
            if ReadReply.isLast(frame) { self.receive(frames, fetch.id, of: node) }
        }
    }

    /// Handles the complete reply to a fetch. Requests the remaining blocks of a short reply.
    private func receive(_ frames: [Frame], _ id: UInt64, of node: OpenInode) {
        let replies = frames.compactMap { try? ReadReply($0) }
        guard replies.count == frames.count, let last = replies.last, last.status == .done,
            last.blocks > 0
        else { return fail(id, of: node) }
        let pieces = replies.flatMap(\.pieces)
        let bytes = pieces.reduce(0) { $0 + $1.extent.payload.count }
        let rest = node.state.update { state -> (Fetch, ChunkContextParts)? in
            guard let asked = state.reads[id]?.count else { return nil }
            let answered = min(Int(last.blocks), asked)
            state.validity.noteReply(pieces, of: answered)
            let rest = state.reads.complete(id, pieces, blocks: answered, bytes: bytes)
            return rest.map { ($0, state.context(of: $0.first)) }
        }
        if let (fetch, context) = rest { start(fetch, context, of: node) }
    }

    private func fail(_ id: UInt64, of node: OpenInode) { node.state.update { $0.reads.fail(id) } }

    /// A fetch returned damaged data. Later reads prefer other replicas.
    private func suspectSource(_ id: UInt64, of node: OpenInode) {
        let disk = node.state.withLock { $0.reads[id]?.disk }
        if let disk { routes.suspect(disk, true) }
    }

    /// Waits for a fetch. Returns nil if it failed, timed out or was evicted.
    private func take(
        _ id: UInt64, _ block: FileBlock, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> [Piece]? {
        switch try node.state.wait(deadline, { $0.reads.poll(id, for: block) }) {
        case .pieces(let pieces): return pieces
        case .failed: return nil
        case .late(let disk):
            if let disk { routes.suspect(disk, true) }
            return nil
        }
    }
}
