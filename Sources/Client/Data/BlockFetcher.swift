// Asynchronous reads of consecutive blocks. Replies wait in the file's `ReadState` until a reader
// consumes them. A fetch goes to one replica; `ReplicaReader` handles its failure.

import Base
import ClientMetadata
import ClientPure
import ClientSessions
import Logging
import Platform
import Transport
import Wire

/// Starts fetches and stores their replies.
final class BlockFetcher: Sendable {
    private let metadata: MetadataClient
    private let files: FileMetadata
    private let source: BlockSource
    private let routes: SetRoutes
    private let cache: Monitor<BlockCache>
    private let selector: ReplicaSelector

    init(
        metadata: MetadataClient, files: FileMetadata, source: BlockSource, routes: SetRoutes,
        pool: ConnectionPool, cache: Monitor<BlockCache>
    ) {
        (self.metadata, self.files, self.source) = (metadata, files, source)
        (self.routes, self.cache) = (routes, cache)
        selector = ReplicaSelector(source: source, routes: routes, pool: pool)
    }

    /// Like `fetch`, but first locates the chunks of the blocks, so that read-ahead continues
    /// across chunk boundaries.
    func fetchAhead(
        _ blocks: [FileBlock], of node: OpenInode, _ origin: Fetch.Origin, _ deadline: Deadline
    ) {
        do throws(FileError) {
            for chunk in Set(blocks.lazy.map(\.chunk)).sorted()
            where !node.inspect({ $0.map.isLocated(chunk) }) {
                let limit = Deadline(deadline.bounded(MasterSession.briefTimeout))
                try files.resolve(chunk, of: node, limit)
            }
        } catch {
            // The reader of such a block locates it again, and reports the error.
            clientLog.debug("cannot locate a chunk of inode \(node.inode): \(error)")
        }
        fetch(blocks, of: node, origin)
    }

    /// Starts fetches for the blocks that are not cached, buffered or in flight. Waits only for the
    /// choice of a replica, and only briefly.
    func fetch(_ blocks: [FileBlock], of node: OpenInode, _ origin: Fetch.Origin) {
        start(plan(blocks, of: node, origin), of: node)
    }

    /// Starts to fetch the beginnings of files. The requests for one server leave in one write.
    func fetchTogether(_ nodes: [OpenInode], upTo end: UInt64, in session: ClientSession) {
        let planned = nodes.flatMap { node in
            let spans = FileBlock.spans(at: 0, count: Int(min(node.size, end)))
            return plan(spans.map(\.block), of: node, .read).map { (node, $0.0, $0.1) }
        }
        prepareRoutes(to: planned.map { ($0.1.place, $0.2) }, session)
        let servers = planned.map { node, fetch, _ in
            routes.view(of: fetch.place.set)
                .flatMap { selector.replica(of: $0, for: fetch, of: node) }?.0.server
        }
        for (index, (node, fetch, read)) in planned.enumerated() {
            let isLast = !servers[(index + 1)...].contains(servers[index])
            selector.choose(for: fetch, of: node)
            start(fetch, read, of: node, isUrgent: isLast)
        }
    }

    /// Requests the locations and permits that did not fit into the replies with the layouts.
    private func prepareRoutes(to places: [(BlockPlace, BlockRead)], _ session: ClientSession) {
        let missing = places.filter { source.request(for: $0.1, in: session) == nil }.map(\.0)
        guard !missing.isEmpty else { return }
        let deadline = Deadline(MasterSession.briefTimeout)
        let sets = Set(missing.map(\.set)).filter { routes.view(of: $0) == nil }
        // The permit for a frozen layer comes only with its chain.
        let chunks = missing.filter { $0.bounds == nil }.map(\.chunk)
        do throws(FileError) {
            try routes.refresh(sets.sorted(), deadline)
            _ = try metadata.permits(.read, on: chunks, session, deadline)
        } catch {
            // The fetch fails. Its reader repeats the query, and reports the error.
            clientLog.debug("cannot prepare to read ahead: \(error)")
        }
    }

    /// Adds fetches for the missing blocks to the file. The caller must start them.
    private func plan(_ blocks: [FileBlock], of node: OpenInode, _ origin: Fetch.Origin)
        -> [(Fetch, BlockRead)]
    {
        node.note { state -> [(Fetch, BlockRead)] in
            let wanted = blocks.filter { isMissing($0, state, node.inode) }
            var started: [(Fetch, BlockRead)] = []
            var rest = wanted[...]
            while let first = rest.first, case .at(let place) = state.map.source(of: first) {
                var count = 1
                while count < min(rest.count, state.reads.blocksPerRead) {
                    let block = rest[rest.startIndex + count]
                    let isNext = block.rawValue == first.rawValue + UInt32(count)
                    guard isNext, block.chunk == first.chunk else { break }
                    if state.map.isLayered, state.map.source(of: block) != .at(place) { break }
                    count += 1
                }
                rest = rest.dropFirst(count)
                let fetch = state.reads.add(place, first, count, origin)
                started.append((fetch, state.read(of: first, count: count, at: place)))
            }
            state.reads.trim()
            return started
        }
    }

    /// Starts a fetch of only the pages of a span, for the caller alone. Returns nil if the block
    /// is cached, buffered or in flight.
    func fetchPages(_ span: BlockSpan, of node: OpenInode) -> Fetch? {
        let range = span.range
        let pages = range.lowerBound / Limits.page..<(range.upperBound - 1) / Limits.page + 1
        let started = node.note { state -> (Fetch, BlockRead)? in
            guard isMissing(span.block, state, node.inode),
                case .at(let place) = state.map.source(of: span.block)
            else { return nil }
            let fetch = state.reads.add(place, span.block, 1, .pages(pages))
            return (fetch, state.read(of: span.block, count: 1, at: place))
        }
        if let started { start([started], of: node) }
        return started?.0
    }

    private func start(_ started: [(Fetch, BlockRead)], of node: OpenInode) {
        var previous: BlockPlace?
        for (fetch, read) in started {
            if exchange(&previous, with: fetch.place) != fetch.place {
                selector.choose(for: fetch, of: node)
            }
            start(fetch, read, of: node)
        }
    }

    /// Repeats the failed fetches of a file in requests of full size, except for a block that the
    /// caller has read itself.
    func retryFailed(except block: FileBlock, of node: OpenInode) {
        let blocks = node.note { $0.reads.removeFailed() }
        fetch(blocks.filter { $0 != block }, of: node, .retry)
    }

    /// A fetch returned damaged data. Later reads prefer other replicas.
    func suspectSource(_ id: UInt64, of node: OpenInode) {
        if let disk = node.inspect({ $0.reads[id]?.disk }) { routes.suspect(disk, true) }
    }

    /// Whether a block must be fetched from its replica set.
    private func isMissing(_ block: FileBlock, _ state: InodeState, _ inode: InodeID) -> Bool {
        guard case .at = state.map.source(of: block) else { return false }
        return state.reads.usableFetch(for: block) == nil
            && state.buffer.overlay(of: block).isEmpty
            && !cache.withLock { $0.has(inode, block, tag: state.validity.tag) }
    }

    private func start(_ fetch: Fetch, _ read: BlockRead, of node: OpenInode, isUrgent: Bool = true)
    {
        let isStarted = source.start(
            read, pages: fetch.pages, in: node.session, isUrgent: isUrgent,
            choose: { selector.replica(of: $0, for: fetch, of: node) },
            willSend: { disk in node.note { $0.reads.sent(fetch.id, to: disk) } },
            completion: { self.finish(fetch, of: node, $0) })
        if !isStarted { fail(fetch.id, of: node) }
    }

    private func finish(
        _ fetch: Fetch, of node: OpenInode, _ result: Result<[ReadReply], TransportError>
    ) {
        switch result {
        case .failure(.overloaded): fail(fetch.id, of: node)
        case .failure: wake(node.note { $0.reads.abandonDisk(of: fetch.id) })
        case .success(let replies): receive(replies, fetch, of: node)
        }
    }

    /// Handles the complete reply to a fetch. Requests the remaining blocks of a short reply.
    private func receive(_ replies: [ReadReply], _ fetch: Fetch, of node: OpenInode) {
        guard let last = replies.last, last.status == .done, last.blocks > 0 || fetch.pages != nil
        else { return fail(fetch.id, of: node) }
        let pieces = replies.flatMap(\.pieces)
        let bytes = pieces.reduce(0) { $0 + $1.extent.payload.count }
        let latency = BootClock.now() - fetch.started
        let rest = node.note { state -> (Fetch, BlockRead)? in
            guard let asked = state.reads[fetch.id]?.count else { return nil }
            let answered = min(Int(last.blocks), asked)
            state.validity.noteReply(pieces, of: max(answered, 1))
            state.reads.replicas.observe(fetch.place.set, number: last.number, latency: latency)
            state.reads.replicas.noteReceived(bytes, at: fetch.started + latency)
            let rest = state.reads.complete(fetch.id, pieces, blocks: answered, bytes: bytes)
            state.reads.trim()
            return rest.map { ($0, state.read(of: $0.first, count: $0.count, at: $0.place)) }
        }
        wake([fetch])
        if let (fetch, read) = rest { start(fetch, read, of: node) }
    }

    private func fail(_ id: UInt64, of node: OpenInode) {
        wake(node.note { $0.reads.fail(id) })
    }
    private func wake(_ ended: [Fetch]) {
        for fetch in ended { fetch.hasEnded.update { $0 = true } }
    }
}
