// Keeps the session, the attributes and the layout of open files current.

package import Base
import ClientMetadata
import ClientPure
package import ClientSessions
import Logging
import Platform

/// Sends the metadata requests that reads and writes need.
package final class FileMetadata: Sendable {
    /// The number of chunks in one layout query.
    private static let layoutSpan: UInt32 = 64
    /// The interval at which files in the kernel's cache are revalidated.
    package static let revalidationInterval = Interval.milliseconds(400)
    /// The maximum age of a cached size or block when a call uses it.
    static let cacheAge = Interval.milliseconds(500)

    private let metadata: MetadataClient
    private let layers: Layers
    private let gate: WriteGate
    private let invalidations: InvalidationQueue
    private let salvage: Salvage
    private var grants: Grants { metadata.grants }

    init(
        metadata: MetadataClient, layers: Layers, gate: WriteGate, invalidations: InvalidationQueue,
        salvage: Salvage
    ) {
        (self.metadata, self.layers, self.salvage) = (metadata, layers, salvage)
        (self.gate, self.invalidations) = (gate, invalidations)
    }

    /// Returns the location of a chunk's top layer. Queries the layout if it is not cached.
    func locate(
        _ chunk: UInt32, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> FileMap.Place {
        let known = node.inspect { $0.map.place(of: chunk) }
        guard known == .unknown else { return known }
        let first = chunk / Self.layoutSpan * Self.layoutSpan
        try learnLayout(of: node, first: first, count: Self.layoutSpan, deadline)
        return node.inspect { $0.map.place(of: chunk) }
    }

    /// Returns the source of a block. It is unknown only if the file has just changed.
    func source(
        of block: FileBlock, in node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> FileMap.Source {
        let (known, isLayered) = node.inspect { ($0.map.source(of: block), $0.map.isLayered) }
        guard known == .unknown else { return known }
        if isLayered { return try resolve(block, of: node, deadline) }
        _ = try locate(block.chunk, of: node, deadline)
        return node.inspect { $0.map.source(of: block) }
    }

    /// Learns the sources of all blocks of a chunk.
    func resolve(_ chunk: UInt32, of node: OpenInode, _ deadline: Deadline) throws(FileError) {
        if node.inspect({ $0.map.isLayered }) {
            _ = try resolve(FileBlock(chunk: chunk, block: 0), of: node, deadline)
        } else {
            _ = try locate(chunk, of: node, deadline)
        }
    }

    /// Learns the first chains of layered files in one round trip.
    package func resolveTogether(_ nodes: [OpenInode], _ deadline: Deadline) {
        let first = FileBlock(at: 0)
        let unknown = nodes.filter { node in
            node.inspect { $0.size > 0 && $0.map.isLayered && $0.map.source(of: first) == .unknown }
                && !grants.mayHaveJournaled(node.inode)
        }
        guard let session = metadata.masters.liveSession else { return }
        let versions = unknown.map { $0.inspect { $0.map.layers.version } }
        do throws(FileError) {
            let chains = try metadata.masters.askTogether(
                unknown.map { Query.chain($0.inode, index: 0) }, in: session, { deadline })
            for (index, node) in unknown.enumerated() {
                guard case .success(let chain) = chains[index] else { continue }
                _ = try resolve(first, of: node, in: chain, version: versions[index], deadline)
            }
        } catch {
            // The reader of such a file repeats the query, and reports the error.
            clientLog.debug("cannot locate files in advance: \(error)")
        }
    }

    /// Learns the chain of a block's chunk, and returns the block's source.
    private func resolve(
        _ block: FileBlock, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> FileMap.Source {
        let version = node.inspect { $0.map.layers.version }
        let chain = try layers.chain(of: node.inode, index: block.chunk, deadline)
        return try resolve(block, of: node, in: chain, version: version, deadline)
    }

    /// `version` is that of the file's layers before the query for the chain.
    private func resolve(
        _ block: FileBlock, of node: OpenInode, in reported: ChunkChain, version: UInt64,
        _ deadline: Deadline
    ) throws(FileError) -> FileMap.Source {
        let index = block.chunk
        var chain = reported
        var stored: [[UInt32]] = []
        let mayGuess = node.inspect {
            $0.map.layers.mayGuess && !$0.attributes.flags.contains(.sparse)
        }
        // A doubtful or lost layer fails its whole chunk, as the account says (L6).
        let isSound = !chain.layout.sets.contains { $0.isDoubted || $0.configuration.isLost }
        let guess = mayGuess && isSound ? ChainMap(guessing: chain) : nil
        if guess == nil, !chain.frozen.isEmpty {
            let surveyed = try layers.survey(chain, of: node.inode, index: index, deadline)
            (chain, stored) = (surveyed.chain, surveyed.stored)
        }
        let map = guess ?? ChainMap(chain, stored: stored)
        return node.change { state in
            state.learn(map, chain.layout, of: index, version: version)
            let isFresh = chain.layout.truncation == state.map.truncation
            return state.map.source(of: block, isFresh: isFresh)
        }
    }

    /// Learns what the blocks of a chunk inherit.
    func resolveInheritance(_ chunk: UInt32, of node: OpenInode, _ deadline: Deadline)
        throws(FileError)
    {
        guard let known = node.inspect({ $0.map.layers.unsurveyed[chunk] }) else {
            return try resolve(chunk, of: node, deadline)
        }
        let found = try layers.survey(
            known, of: node.inode, index: chunk, isForWriter: true, deadline)
        let map = ChainMap(found.chain, stored: found.stored)
        node.change { $0.learn(map, found.chain.layout, of: chunk, version: nil) }
    }

    /// Whether no layer of a chunk is allocated.
    func isUnallocated(_ chunk: UInt32, of node: OpenInode, _ deadline: Deadline)
        throws(FileError) -> Bool
    {
        guard try locate(chunk, of: node, deadline) == .absent else { return false }
        guard node.inspect({ $0.map.isLayered }) else { return true }
        return try layers.chain(of: node.inode, index: chunk, deadline).layers.isEmpty
    }

    /// Queries chunk locations and the truncation number, bypassing the cache.
    func learnLayout(
        of node: OpenInode, first: UInt32, count: UInt32, _ deadline: Deadline
    ) throws(FileError) {
        let last = UInt32(Limits.fileSize / UInt64(Limits.chunk))
        let count = min(count, last - first)
        let layout = try metadata.ask(.layout(node.inode, first: first, count: count), deadline)
        node.change { $0.learn(layout, first: first, count: count) }
    }

    /// Returns the location of a chunk for a write, and allocates the chunk if necessary.
    func allocate(
        _ chunk: UInt32, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> LayoutChunk {
        while true {
            try reopenIfExpired(node, deadline)
            try gate.ensureWritable(node, deadline)
            if node.session.isDead { continue }
            if case .at(let place) = try locate(chunk, of: node, deadline) {
                // No data is sent for a file whose creation is not yet committed.
                try metadata.commitJournal(.firstChunk(of: node.inode), deadline)
                try layers.clearances.require(place, deadline)
                if try announceOverwrites(of: node, deadline) { return place }
                continue
            }
            let count = node.note { $0.allocation(at: chunk) }
            let change = Change.allocate(node.inode, first: chunk, count: count)
            if case .layout(let layout)? = try grants.changeLocally(change, deadline) {
                node.change { $0.learn(layout, first: chunk, count: count) }
                continue
            }
            let session = node.session
            if node.inspect({ $0.map.isLayered }),
                let new = try layers.addOverlay(to: node.inode, index: chunk, session, deadline),
                new.chain.top != nil
            {
                if chunk == 0 { grants.learnFirstChunk(new.chain.layout) }
                node.change { $0.learn(unsurveyed: new.chain, of: chunk) }
                continue
            }
            let outcome = try session.unlessEnded { () throws(FileError) in
                try metadata.change(change, in: session, deadline)
            }
            guard let outcome else { continue }
            guard case .layout(let layout) = outcome else { throw .io }
            if chunk == 0 { grants.learnFirstChunk(layout) }
            node.change { $0.learn(layout, first: chunk, count: count) }
            // Retry if the set has lost all members, or the file was just truncated.
            if case .at(let place) = node.inspect({ $0.map.place(of: chunk) }),
                try announceOverwrites(of: node, deadline)
            {
                return place
            }
            try deadline.pause(Limits.retryFirst)
        }
    }

    /// Returns false if the session has ended.
    private func announceOverwrites(of node: OpenInode, _ deadline: Deadline) throws(FileError)
        -> Bool
    {
        guard let session = node.inspect({ $0.needsAnnouncement ? $0.session : nil }) else {
            return true
        }
        let announced: Void? = try session.unlessEnded { () throws(FileError) in
            try metadata.announceOverwrite(of: node.inode, in: session, deadline)
        }
        return announced != nil
    }

    /// Bounds the age of the cached size and content (K2). Every call that uses either begins here.
    package func validate(_ node: OpenInode, maxAge: Interval = cacheAge, _ deadline: Deadline)
        throws(FileError)
    {
        try reopenIfExpired(node, deadline)
        let now = BootClock.now()
        guard node.inspect({ now - $0.validity.validatedAt > maxAge }) else { return }
        guard grants.keepsCurrent(node.inode) else {
            return try refresh([node], deadline)
        }
        node.renew(at: now)
    }

    /// Queries the current size and layout of files, both from the same moment.
    func refresh(_ nodes: [OpenInode], _ deadline: Deadline) throws(FileError) {
        var rest = nodes[...]
        while !rest.isEmpty {
            let page = rest.prefix(Limits.extendedFiles)
            rest = rest.dropFirst(page.count)
            let marks = page.map { node in
                node.inspect {
                    FileEnd(
                        inode: node.inode, end: $0.validity.isLayoutProven ? 0 : 1,
                        truncation: $0.map.truncation,
                        modified: $0.validity.validatedChange)
                }
            }
            let asked = BootClock.now()
            let outcomes = try metadata.ask(.look(marks), deadline)
            for (index, node) in page.enumerated() {
                node.change {
                    $0.applyRevalidation(
                        outcomes[index], truncation: marks[index].truncation, asked: asked)
                }
            }
            if nodes.count == 1, case .failed(let error) = outcomes[0] { throw error }
        }
    }

    /// Revalidates the files that are in the kernel's cache.
    func revalidateCached(_ nodes: [OpenInode]) {
        let start = BootClock.now()
        let kept = nodes.filter { node in
            !grants.keepsCurrent(node.inode)
                && node.inspect { $0.pages.isCached }
        }
        do throws(FileError) {
            try refresh(kept, Deadline(Limits.requestTimeout))
            invalidations.noteCheck(at: start)
        } catch {
            clientLog.debug("cannot revalidate open files: \(error)")
        }
    }

    /// Reopens a file in a new session if its session has ended. Errors: stale (the file no longer
    /// exists), interrupted, timedOut.
    package func reopenIfExpired(_ node: OpenInode, _ deadline: Deadline) throws(FileError) {
        while node.session.isDead {
            let session: ClientSession
            do throws(FileError) {
                session = try metadata.masters.session(deadline)
            } catch {
                // Without its key or its mount lock, the client gets no new session.
                if error == .accessDenied { node.change { $0.buffer.abandon(.io) } }
                throw error
            }
            do throws(FileError) {
                try session.unlessEnded { () throws(FileError) in
                    try metadata.opens.during { () throws(FileError) in
                        try reopen(node, in: session, deadline)
                    }
                }
            } catch {
                guard error == .stale else { throw error }
                if let writes = node.inspect({ $0.closedWrites }) { salvage.add(writes) }
                node.abandonMissing()
                throw error
            }
        }
    }

    private func reopen(_ node: OpenInode, in session: ClientSession, _ deadline: Deadline)
        throws(FileError)
    {
        let (epoch, isWritable) = (grants.epoch, node.inspect { $0.isWritable })
        let (attributes, layout, _) = try metadata.ask(
            .open(node.inode, forWriting: isWritable), in: session, deadline)
        // Writes under a lock must not be sent late, when another client may hold the lock.
        let neededRight = grants.holds(.lock(in: node.session), on: node.inode)
        let isCounted = node.change { state -> Bool in
            let (writes, failures) = (state.closedWrites, state.buffer.failures)
            defer { if let writes, state.buffer.failures > failures { salvage.add(writes) } }
            return state.resume(
                in: session, attributes, layout, epoch: epoch, neededRight: neededRight)
        }
        // Another thread has reopened the file first.
        if !isCounted { metadata.close(node.inode, in: session) }
    }
}
