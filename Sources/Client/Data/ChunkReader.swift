// The read path. The content of a block comes from the first source that applies:
//
//   condition                      source
//   buffered, the whole range      the write buffer alone
//   cached under the file's tag    the block cache, overlaid with the write buffer
//   no chunk or layer has it       zeros, overlaid with the write buffer
//   a fetch is in flight           its reply, overlaid with the write buffer
//   otherwise                      a new fetch; for a small random direct read, of its pages only
//
// Invariants:
//  1. Checksums are verified before any byte reaches the caller. A damaged reply is replaced by
//     that of another replica; the read fails with `io` only if all replicas are damaged.
//  2. A read sees every write that completed before it began. The overlay is taken no later than
//     the start of a fetch, and again after it.
//  3. A reader that arrives after a fetch has started uses it only for blocks not written since.
//  4. A read returns content and a size that existed at one moment. It restarts if it observes a
//     change by another client. If a replica has no data for a block of an allocated chunk, the
//     masters confirm that the chunk is still allocated. A block that is missing from a layer
//     makes the read query the chain again (V5).

package import Base
import Blocks
package import ClientPure
package import ClientSessions
import Platform

/// Reads files through the block cache, with read-ahead.
package final class ChunkReader: Sendable {
    /// Whole blocks of larger files are not cached, because the kernel has their pages.
    private static let smallFile: UInt64 = 1 << 20
    /// The limit on restarts of a read while other clients keep writing to the file.
    private static let maxRestarts = 8
    private enum Source {
        /// The write buffer covers the whole span.
        case overlay
        case cached([UInt8])
        case hole
        case unknownPlace
        case fetch(Fetch)
        case missing
    }

    /// What a read fetches and caches.
    package enum Mode {
        /// Whole blocks. A block is cached if the read uses only a part of it.
        case blocks
        /// Whole blocks, all of which are cached.
        case keptBlocks
        /// Only the pages that the read needs, where the stored form allows that.
        case pages
    }

    /// The state of a block, captured before the reader waits.
    private struct View {
        var source: Source
        var overlay: [Layer]
        var size: UInt64
        var tag: CacheTag
    }

    let files: FileMetadata
    let replicas: ReplicaReader
    private let fetcher: BlockFetcher
    private let memory: ReadAheadMemory
    private let cache: Monitor<BlockCache>
    package let windows = StandardWindows()

    init(
        files: FileMetadata, replicas: ReplicaReader, fetcher: BlockFetcher,
        memory: ReadAheadMemory, cache: Monitor<BlockCache>
    ) {
        self.files = files
        self.replicas = replicas
        self.fetcher = fetcher
        self.memory = memory
        self.cache = cache
    }

    /// Reads up to `buffer.count` bytes; less only at the end of the file. `isDirect` means that
    /// the caller does its own caching, and `isKept` that the kernel keeps the pages across opens.
    package func read(
        _ file: OpenFile, at offset: UInt64, into buffer: UnsafeMutableRawBufferPointer,
        isDirect: Bool, isKept: Bool = false, _ deadline: Deadline
    ) throws(FileError) -> Int {
        let node = file.node
        try files.validate(node, deadline)
        var restarts = 0
        while true {
            let (changes, truncation) = try prepare(node, deadline)
            let count = try readOnce(
                file, at: offset, into: buffer, isDirect: isDirect, isKept: isKept, deadline)
            let (isProven, isSame, size) = node.inspect { state in
                (state.validity.isLayoutProven, state.contentVersion == changes, state.size)
            }
            if !isProven { try files.refresh([node], deadline) }
            // A concurrent local write may have extended the file.
            let isWhole = count == buffer.count || size <= offset + UInt64(count)
            if isSame, isWhole, isProven || node.inspect({ $0.contentVersion == changes }) {
                return count
            }
            restarts += 1
            guard restarts > Self.maxRestarts else { continue }
            // A read may mix concurrent writes, but truncated bytes must not appear as zeros.
            let isTruncated = node.inspect { $0.map.truncation != truncation }
            guard isTruncated, buffer.prefix(count).contains(0) else { return count }
            try deadline.check()
        }
    }

    /// Ensures that the file has a live session and a layout that matches its size. Returns the
    /// version of its content, and its number of truncations.
    private func prepare(_ node: OpenInode, _ deadline: Deadline) throws(FileError) -> (Int, UInt32)
    {
        while true {
            let (isDead, isInconsistent, version) = node.note { state in
                state.pages.markCached()
                let version = (state.contentVersion, state.map.truncation)
                return (state.session.isDead, state.validity.isInconsistent, version)
            }
            if isDead {
                try files.reopenIfExpired(node, deadline)
            } else if isInconsistent {
                try files.refresh([node], deadline)
            } else {
                return version
            }
        }
    }

    private func readOnce(
        _ file: OpenFile, at offset: UInt64, into buffer: UnsafeMutableRawBufferPointer,
        isDirect: Bool, isKept: Bool, _ deadline: Deadline
    ) throws(FileError) -> Int {
        let node = file.node
        let size = node.size
        guard offset < size, !buffer.isEmpty else { return 0 }
        let count = Int(min(UInt64(buffer.count), size - offset))
        let start = BootClock.now()
        let share = memory.share(of: file, at: start)
        let (ahead, pattern) = windows.note(
            offset..<offset + UInt64(count), of: file, size: size, share: share ?? 0)
        let spans = FileBlock.spans(at: offset, count: count)
        // A lock drops the kernel's pages of a file with one block.
        let cachedSize = isKept ? UInt64(Limits.block) : Self.smallFile
        var mode: Mode = !pattern.isStreaming && size <= cachedSize ? .keptBlocks : .blocks
        if isDirect, pattern.isRandom, spans.count == 1, !spans[0].isWhole {
            mode = .pages
        } else {
            fetcher.fetch(spans.map(\.block), of: node, .read)
        }
        if !ahead.isEmpty {
            let wanted = ahead.flatMap { FileBlock.spans(at: $0.lowerBound, count: $0.count) }
            let blocks = Set(wanted.map(\.block)).sorted()
            let origin: Fetch.Origin = share ?? 0 > 0 ? .stream(file.number) : .read
            fetcher.fetchAhead(blocks, of: node, origin, deadline)
        }
        let wait = try read(spans, of: node, into: buffer, mode, deadline)
        if pattern.isStreaming { file.withReadAhead { $0.noteWait(wait, now: start + wait) } }
        if share != nil, offset + UInt64(count) == size { memory.release(file) }
        return count
    }

    /// Starts fetches for the blocks that are not cached, buffered or in flight.
    package func fetch(_ blocks: [FileBlock], of node: OpenInode) {
        fetcher.fetch(blocks, of: node, .read)
    }

    /// The same for all blocks of small files, with one write to each server.
    package func fetchTogether(_ nodes: [OpenInode]) {
        guard let session = nodes.first?.session else { return }
        fetcher.fetchTogether(nodes, upTo: .max, in: session)
    }

    /// Reads spans that were passed to `fetch`, each to its offset in `buffer`. Returns how long it
    /// has waited for those fetches.
    @discardableResult package func read(
        _ spans: [BlockSpan], of node: OpenInode, into buffer: UnsafeMutableRawBufferPointer,
        _ mode: Mode, _ deadline: Deadline
    ) throws(FileError) -> Interval {
        var wait = Interval.zero
        for (index, span) in spans.enumerated() {
            let target = UnsafeMutableRawBufferPointer(
                rebasing: buffer[span.offset..<span.offset + span.range.count])
            try read(spans[index...], of: node, into: target, mode, &wait, deadline)
        }
        return wait
    }

    /// Returns the time that it has waited, or zero unless `isTimed`.
    private func awaitEnd(of fetch: Fetch, isTimed: Bool, _ deadline: Deadline) throws(FileError)
        -> Interval
    {
        let since = isTimed && fetch.isPending ? BootClock.now() : nil
        try fetch.hasEnded.wait(deadline) { $0 ? () : nil }
        return since.map { BootClock.now() - $0 } ?? .zero
    }

    /// Reads the first span. If it must be fetched, the others are fetched with it.
    private func read(
        _ spans: ArraySlice<BlockSpan>, of node: OpenInode,
        into target: UnsafeMutableRawBufferPointer, _ mode: Mode, _ wait: inout Interval,
        _ deadline: Deadline
    ) throws(FileError) {
        let span = spans[spans.startIndex]
        while true {
            try files.reopenIfExpired(node, deadline)
            var view = self.view(of: span, in: node)
            if mode == .pages, case .missing = view.source, view.overlay.isEmpty {
                guard let fetch = fetcher.fetchPages(span, of: node) else { continue }
                view.source = .fetch(fetch)
            }
            var content: [UInt8]?
            switch view.source {
            case .overlay: return try fill(target, span, from: nil, view.overlay)
            case .cached(let content): return try fill(target, span, from: content, view.overlay)
            case .hole: return try fill(target, span, from: [], view.overlay)
            case .unknownPlace:
                let source = try files.source(of: span.block, in: node, deadline)
                // Other writers can outdate each chain before it is used.
                guard source != .unknown,
                    node.inspect({ $0.map.source(of: span.block) }) == .unknown
                else { continue }
                if source == .absent { content = [] } else { fallthrough }
            case .missing:
                if case .missing = view.source, view.overlay.isEmpty {
                    fetcher.fetch(spans.map(\.block), of: node, .retry)
                    continue
                }
                content = try replicas.readFromAnyReplica(span.block, of: node, deadline)
            case .fetch(let fetch):
                wait = wait + (try awaitEnd(of: fetch, isTimed: mode != .pages, deadline))
                let (pieces, isPartial) = node.inspect { [id = fetch.id] in
                    ($0.reads.pieces(of: id, for: span.block), $0.reads[id]?.pages != nil)
                }
                guard let pieces else {
                    // This read finds a replica that works, from which the rest is then fetched.
                    content = try replicas.readFromAnyReplica(span.block, of: node, deadline)
                    fetcher.retryFailed(except: span.block, of: node)
                    break
                }
                let stored = chunkPieces(pieces, span.block)
                if stored.isEmpty, fetch.place.isChained {
                    // Empty pages may be a gap. Only the whole block shows that the layer lacks it.
                    if !isPartial { replicas.forgetChain(at: fetch.place, span.block, of: node) }
                    finish(fetch.id, span.block, keep: nil, view.tag, of: node)
                    content = try replicas.readFromAnyReplica(span.block, of: node, deadline)
                    break
                }
                let own = fetch.place.clip(stored)
                if mode != .keptBlocks, view.overlay.isEmpty, isPartial || isAll(of: view, span),
                    replicas.assemble(own, into: target, from: span.range.lowerBound, of: node)
                {
                    finish(fetch.id, span.block, keep: nil, view.tag, of: node)
                    let newer = node.inspect { $0.buffer.overlay(of: span.block) }
                    return try newer.isEmpty ? () : overlay(target, span, newer)
                }
                content = replicas.assemble(own, span.block, size: view.size, of: node)
                if content == nil { fetcher.suspectSource(fetch.id, of: node) }
                // Only the leader can confirm that a missing block is a hole.
                finish(fetch.id, span.block, keep: own.isEmpty ? nil : content, view.tag, of: node)
                if content != nil { break }
                content = try replicas.readFromAnyReplica(span.block, of: node, deadline)
            }
            guard let content else { continue }
            let newer = node.inspect { $0.buffer.overlay(of: span.block) }
            return try fill(target, span, from: content, view.overlay + newer)
        }
    }

    /// Captures the state of a block under one lock.
    private func view(of span: BlockSpan, in node: OpenInode) -> View {
        node.inspect { state in
            let overlay = state.buffer.overlay(of: span.block)
            var view = View(
                source: .overlay, overlay: overlay, size: state.size, tag: state.validity.tag)
            if overlay.contains(where: { $0.covers(span.range) }) { return view }
            let tag = state.validity.tag
            if let found = cache.withLock({ $0.find(node.inode, span.block, tag: tag) }) {
                view.source = .cached(found)
                return view
            }
            switch state.map.source(of: span.block) {
            case .unknown: view.source = .unknownPlace
            case .absent: view.source = .hole
            case .at:
                view.source =
                    state.reads.usableFetch(for: span.block).map { .fetch($0) } ?? .missing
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
        if pieces.count == 1, pieces[0].extent.block == block.blockInChunk { return pieces }
        return pieces.filter { $0.extent.block == block.blockInChunk }
    }

    /// Consumes a block of a fetch. Caches `content` unless the block was written after the fetch
    /// began, or only some of its pages were fetched.
    private func finish(
        _ id: UInt64, _ block: FileBlock, keep content: [UInt8]?, _ tag: CacheTag,
        of node: OpenInode
    ) {
        node.note { state in
            if let content, state.validity.tag == tag, state.reads[id]?.isUsable(for: block) == true
            {
                cache.withLock { $0.insert(node.inode, block, tag: tag, content: content) }
            }
            state.reads.consume(block, of: id)
        }
    }
}
