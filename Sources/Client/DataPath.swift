// What reading and writing files share: the way to chunk servers, the cache, and the places of
// chunks.

import Base
import Caching
import Logging
import Platform
import Synchronization
import Transport
import Wire

/// The client's side of the chunk servers. Its reading and writing are in files of their own.
final class DataPath: Sendable {
    static let log = Logger(label: "martlet.client")
    /// Chunks whose places are asked for at once.
    private static let layoutSpan: UInt32 = 64

    let metadata: MetadataClient
    let delegations: DelegationCache
    let routes: SetRoutes
    let pool: ConnectionPool
    let queues: WriteQueues
    let cache: Monitor<BlockCache>
    let budget: WriteBudget
    let reachability: Reachability
    let names = NameHints()
    let losses: LossLog
    let flushList = FlushList()
    let invalidations = InvalidationQueue()
    /// Whether what was written to a file needed a right of its session (K7, K8).
    let rights = Mutex<Hook<OpenInode, Bool>?>(nil)

    init(
        metadata: MetadataClient, delegations: DelegationCache, connector: any ServerConnector,
        options: ClientOptions
    ) {
        self.metadata = metadata
        self.delegations = delegations
        losses = LossLog(names: names)
        reachability = Reachability(connector: connector)
        routes = SetRoutes(metadata: metadata, reachability: reachability)
        pool = ConnectionPool(connector: connector, reachability: reachability)
        queues = WriteQueues(metadata: metadata, routes: routes, pool: pool)
        cache = Monitor(BlockCache(bound: options.cacheBytes))
        budget = WriteBudget(bound: options.writeBufferBytes)
    }

    /// Asks the masters for the places around a chunk, unless they are known.
    func locate(
        _ chunk: UInt32, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> FileMap.Place {
        let known = node.state.withLock { $0.map.place(of: chunk) }
        guard known == .unknown else { return known }
        let first = chunk / Self.layoutSpan * Self.layoutSpan
        try learnLayout(of: node, first: first, count: Self.layoutSpan, deadline)
        return node.state.withLock { $0.map.place(of: chunk) }
    }

    /// Asks for places and for the truncation number, whatever is known.
    func learnLayout(
        of node: OpenInode, first: UInt32, count: UInt32, _ deadline: Deadline
    ) throws(FileError) {
        let last = UInt32(Limits.fileSize / UInt64(Limits.chunk))
        let count = min(count, last - first)
        let query = MetadataQuery.layout(node.inode, first: first, count: count)
        guard case .layout(let layout) = try metadata.outcome(of: query, deadline) else {
            throw .io
        }
        routes.learn(layout.sets)
        node.state.update { $0.learn(layout, first: first, count: count) }
    }

    /// The place of a chunk that is to be written: it gets one if it has none.
    func allocate(
        _ chunk: UInt32, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> LayoutChunk {
        while true {
            try reopenIfExpired(node, deadline)
            if case .at(let place) = try locate(chunk, of: node, deadline) {
                // Nothing is written to a file that the masters may never hear of.
                try delegations.confirmMade(node.inode, deadline)
                return place
            }
            let count = node.state.withLock { $0.map.allocation(at: chunk) }
            let change = Change.allocate(node.inode, first: chunk, count: count)
            if case .layout(let layout)? = try delegations.make(
                change, deadline, returnsDelegation: false)
            {
                node.state.update { $0.learn(layout, first: chunk, count: count) }
                continue
            }
            let session = node.session
            let outcome: Outcome
            do throws(FileError) {
                outcome = try metadata.change(change, session: session, deadline)
            } catch {
                if error == .io, session.isDead { continue }
                throw error
            }
            guard case .layout(let layout) = outcome else { throw .io }
            routes.learn(layout.sets)
            if chunk == 0 { delegations.learn(layout) }
            node.state.update { $0.learn(layout, first: chunk, count: count) }
            // A set that all members left behind, or a truncation just now: asked again.
            if case .at(let place) = node.state.withLock({ $0.map.place(of: chunk) }) {
                return place
            }
            try deadline.pause(Limits.retryFirst)
        }
    }
}
