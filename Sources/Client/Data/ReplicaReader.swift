// Synchronous reads of blocks of open files. They follow changes of the files and of their sets.
//
// Invariant: `readFromAnyReplica` fails only if all replicas of the block are damaged (C17), or
// if its deadline ends.

import Base
import Blocks
import ClientPure
import ClientSessions
import Logging
import Platform
import Wire

/// Reads from individual replicas and verifies their checksums.
struct ReplicaReader: Sendable {
    /// A block of a file, and where it is stored.
    struct Target: Sendable {
        let block: FileBlock
        let place: BlockPlace
        let node: OpenInode
    }
    /// The number of attempts for a block whose replicas differ or are unavailable.
    private static let tries = 10
    /// The rounds that blocks share before each is read alone.
    private static let sharedTries = 4

    let source: BlockSource
    let files: FileMetadata
    let layers: Layers
    private let silent = SilentDisks()

    /// Returns the content of a block up to the end of the file, or nil if the file has changed and
    /// the block must be located again. Errors: io (all replicas are damaged), interrupted,
    /// timedOut.
    func readFromAnyReplica(
        _ block: FileBlock, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> [UInt8]? {
        try retrying(block, of: node, deadline) { (place) throws(FileError) in
            try contents(of: [Target(block: block, place: place, node: node)], deadline) { $0 }[0]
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
            let read = node.read(of: block, at: place)
            let before = source.route(of: read)
            source.relocate(read, waitingSince: since, deadline)
            guard before == source.route(of: node.read(of: block, at: place)) else { continue }
            // The set of a merged layer may no longer exist. This comes last, because a new chain
            // outdates the record number that lets a backup answer.
            if place.bounds != nil { node.note { $0.forgetChain(of: block.chunk) } }
            guard let pause = retry.next(now: BootClock.now()) else { throw .timedOut }
            try deadline.pause(pause.jittered)
        }
    }

    /// Reads blocks concurrently. `keep` receives the content of each.
    private func contents<Content>(
        of targets: [Target], from replicas: [DiskLocation]? = nil, _ deadline: Deadline,
        keep: ([UInt8]) -> Content
    ) throws(FileError) -> [BlockAnswer<Content>] {
        let sizes = targets.map(\.node.size)
        var isMissing = targets.map { _ in false }
        var answers = try ask(targets, count: 1, from: replicas, deadline) {
            (index, replies) -> Content? in
            let (target, pieces) = (targets[index], replies.flatMap(\.pieces))
            isMissing[index] = pieces.isEmpty
            target.node.note { $0.validity.noteReply(pieces, of: 1) }
            let own = target.place.clip(pieces)
            return assemble(own, target.block, size: sizes[index], of: target.node).map(keep)
        }
        for (index, target) in targets.enumerated() where isMissing[index] && target.place.isChained
        {
            forgetChain(at: target.place, target.block, of: target.node)
            answers[index] = .outdated
        }
        return answers
    }

    /// A layer lacks a block that it should have, or refuses the request for it.
    func forgetChain(at place: BlockPlace, _ block: FileBlock, of node: OpenInode) {
        layers.forgetMap(of: place.chunk)
        node.note { $0.forgetChain(of: block.chunk) }
    }

    /// Like `BlockSource.read`. Each file also records how current its replica is.
    func ask<Content>(
        _ targets: [Target], count: Int, from replicas: [DiskLocation]? = nil, _ deadline: Deadline,
        decode: (Int, [ReadReply]) -> Content?
    ) throws(FileError) -> [BlockAnswer<Content>] {
        guard let session = targets.first?.node.session else { return [] }
        let reads = targets.map { $0.node.read(of: $0.block, count: count, at: $0.place) }
        return try source.read(reads, from: replicas, in: session, deadline) { index, replies in
            let (content, number) = (decode(index, replies), replies[replies.count - 1].number)
            let set = targets[index].place.set
            targets[index].node.note { $0.reads.replicas.observe(set, number: number) }
            return content
        }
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
            if node.inspect({ $0.map.isLayered }) {
                let chain = try layers.chain(of: node.inode, index: chunk, deadline)
                if chain.layers.isEmpty { return nil }
                let surveyed = try layers.survey(chain, of: node.inode, index: chunk, deadline)
                return surveyed.sources.map { $0?.stored ?? 0 }
            }
            guard case .at(let place) = top else { return nil }
            let found: [UInt32]? = try retrying(first, of: node, deadline) {
                (place) throws(FileError) in
                try ask([Target(block: first, place: place, node: node)], count: 0, deadline) {
                    $1.last.flatMap(BlockMap.init)?.stored
                }[0]
            }
            guard let found else { continue }
            // The chunk may have been frozen and deleted, so only the masters confirm that it is
            // empty (V5).
            if !found.contains(where: { $0 > 0 }) {
                try files.learnLayout(of: node, first: chunk, count: 1, deadline)
            }
            // The map of one layer is not that of a file that has become layered.
            let isCurrent = node.inspect {
                !$0.map.isLayered && $0.map.place(of: chunk) == .at(place)
            }
            if isCurrent { return found }
        }
    }

    /// Reads every replica of the blocks, at first in one round trip. Nil stands for a block that
    /// has become a hole.
    func copies(of targets: [Target], _ deadline: @escaping @Sendable () -> Deadline)
        throws(FileError) -> [BlockCopies?]
    {
        let known = try readCopies(of: targets, deadline())
        // A coded block needs requests of its own.
        let results = inParallel(
            Array(zip(targets, known)), threads: known.count(where: \.isEmpty) / 8
        ) {
            target, answers in
            Result { () throws(FileError) -> BlockCopies? in
                let found = try compare(target, answers, deadline())
                found.map(silent.note)
                return found
            }
        }
        return try results.map { (result) throws(FileError) in try result.get() }
    }

    /// The answers of the replicas that have returned their copies, or have found them damaged.
    private func readCopies(of targets: [Target], _ deadline: Deadline) throws(FileError)
        -> [[DiskID: BlockAnswer<BlockSum>]]
    {
        let reads = targets.map { $0.node.read(of: $0.block, at: $0.place) }
        var calls = try source.replicas(of: reads, without: silent, deadline).enumerated()
            .flatMap { index, replicas in replicas.map { (index: index, replica: $0) } }
        var known = targets.map { _ in [DiskID: BlockAnswer<BlockSum>]() }
        for round in 0..<Self.sharedTries where !calls.isEmpty {
            // A backup refuses until it has learned of the set's last commit (C13).
            if round > 0 { try deadline.pause(Limits.commitBeacon) }
            let asked = exchange(&calls, with: [])
            let answers = try contents(
                of: asked.map { targets[$0.index] }, from: asked.map(\.replica), deadline,
                keep: BlockSum.init)
            for (call, answer) in zip(asked, answers) {
                switch answer {
                case .content, .damaged: known[call.index][call.replica.disk] = answer
                case .unavailable: if source.routes.isHealthy(call.replica) { calls.append(call) }
                case .outdated, .fenced: break
                }
            }
        }
        return known
    }

    /// The `known` answers belong to the first attempt.
    private func compare(
        _ target: Target, _ known: [DiskID: BlockAnswer<BlockSum>], _ deadline: Deadline
    ) throws(FileError) -> BlockCopies? {
        let (block, node) = (target.block, target.node)
        var last: BlockCopies?
        for attempt in 0..<Self.tries {
            if attempt > 0 { try deadline.pause(Limits.replicaRetry) }
            guard case .at(let place) = try files.source(of: block, in: node, deadline) else {
                return nil
            }
            let answer = try source.compare(
                node.read(of: block, at: place), at: block.offset, without: silent,
                isRepeated: attempt > 0, in: node.session, deadline
            ) { (replica) throws(FileError) -> BlockAnswer<BlockSum> in
                if attempt == 0, place == target.place, let replica, let sum = known[replica.disk] {
                    return sum
                }
                return try contents(
                    of: [Target(block: block, place: place, node: node)],
                    from: replica.map { [$0] },
                    deadline, keep: BlockSum.init)[0]
            }
            if case .outdated = answer { forgetChain(at: place, block, of: node) }
            guard case .content(let (copies, isFinal)) = answer else { continue }
            if isFinal { return copies }
            last = copies
        }
        return last
    }
}
