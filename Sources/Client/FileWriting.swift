// The way of written bytes: buffer, extents, lanes; then size and mtime (K5).
//
// Invariants:
//  1. Compression and checksums happen on the thread that writes or flushes, with no lock.
//  2. A size is chosen after the data is on disk at every member (K5).
//  3. What was acknowledged under a truncation number that is no longer the file's is written
//     again under the new one: it comes after that truncation, as a whole.

import Base
import Blocks
import Caching
import Platform
import Wire

extension DataPath {
    /// Takes bytes to write. Returns when they are buffered; waits only for room. The caller has
    /// the file's turn. Once some are taken, their count is the outcome, whatever comes next.
    func write(
        _ bytes: UnsafeRawBufferPointer, to node: OpenInode, at offset: UInt64, _ now: Timestamp,
        _ deadline: Deadline
    ) throws(FileError) -> Int {
        var waits: [(SetID, WriteJob)] = []
        defer { enqueue(waits, session: node.session) }
        let (modified, failures) = node.state.withLock { state in
            state.isDated = false
            return (state.date(now), state.buffer.failures)
        }
        var taken = 0
        do throws(FileError) {
            for span in FileBlock.spans(at: offset, count: bytes.count) {
                if !budget.hasRoom(node.inode) {
                    enqueue(waits, session: node.session)
                    waits = []
                    flushList.wake()
                    try budget.waitForRoom(node.inode, deadline)
                }
                let part = UnsafeRawBufferPointer(
                    rebasing: bytes[span.offset..<span.offset + span.range.count])
                if span.isWhole,
                    let job = try sendWhole(part, span.block, of: node, modified, deadline)
                {
                    waits.append(job)
                    taken += part.count
                } else {
                    let isDue = buffer(part, span, of: node, modified)
                    taken += part.count
                    if isDue { waits += try seal(span.block, of: node, deadline) }
                }
                if waits.count >= 2 {
                    enqueue(waits, session: node.session)
                    waits = []
                }
            }
        } catch {
            if taken == 0 { throw error }
        }
        node.state.withLock { state in
            guard state.buffer.failures == failures else { return }
            state.tail.note(offset..<offset + UInt64(taken), known: state.attributes.size)
        }
        return taken
    }

    /// Keeps bytes of one block; whether it should be sealed now.
    private func buffer(
        _ bytes: UnsafeRawBufferPointer, _ span: BlockSpan, of node: OpenInode,
        _ modified: Timestamp
    ) -> Bool {
        let isDue = node.change { state in
            state.poison(span.block)
            return state.buffer.write(
                bytes, to: span.block, at: span.range.lowerBound, now: BootClock.now(),
                modified: modified)
        }
        forget(span.block, of: node)
        return isDue
    }

    /// Makes an extent of a whole block straight out of the caller's memory; nil where earlier
    /// bytes of the block are on their way.
    private func sendWhole(
        _ bytes: UnsafeRawBufferPointer, _ block: FileBlock, of node: OpenInode,
        _ modified: Timestamp, _ deadline: Deadline
    ) throws(FileError) -> (SetID, WriteJob)? {
        while true {
            let place = try allocate(block.chunk, of: node, deadline)
            let claim = node.change { state -> Claim in
                guard state.map.place(of: block.chunk) == .at(place) else { return .moved }
                let now = BootClock.now()
                guard state.buffer.claim(block, now: now, modified: modified) else {
                    return .refused
                }
                state.poison(block)
                let end = block.offset + UInt64(bytes.count)
                return .ticket(Ticket(state, place, block, end: end))
            }
            forget(block, of: node)
            switch claim {
            case .moved: continue
            case .refused: return nil
            case .ticket(var ticket):
                let extent = BlockCodec.encode(
                    bytes, at: ticket.place(from: 0), probe: &ticket.probe)
                node.change { state in
                    state.buffer.launch(block, [extent])
                    state.probe = ticket.probe
                    // Who read since the claim got what was there before.
                    state.poison(block)
                }
                forget(block, of: node)
                return (place.set, ticket.job(extent, node))
            }
        }
    }
    private enum Claim {
        /// The file was truncated since its place was known.
        case moved
        case refused
        case ticket(Ticket)
    }

    /// Makes extents of the dirty bytes of a block; none where it has none or they must wait.
    private func seal(
        _ block: FileBlock, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> [(SetID, WriteJob)] {
        while true {
            let place: LayoutChunk
            do throws(FileError) {
                place = try allocate(block.chunk, of: node, deadline)
            } catch {
                if error == .interrupted || error == .timedOut { throw error }
                // The masters' disks are full. Nobody could report the loss of a closed file.
                if error == .noSpace, node.state.withLock({ $0.buffer.isDeferred }) { throw error }
                node.change { $0.buffer.drop(block, error) }
                return []
            }
            let (isMoved, sealed) = node.change { state -> (Bool, (Ticket, [Run])?) in
                guard state.map.place(of: block.chunk) == .at(place) else { return (true, nil) }
                guard let runs = state.buffer.seal(block) else { return (false, nil) }
                return (false, (Ticket(state, place, block), runs))
            }
            if isMoved { continue }
            guard case (var ticket, let runs)? = sealed else { return [] }
            let extents = runs.map { run in
                BlockCodec.encode(
                    run.bytes, at: ticket.place(from: run.start), probe: &ticket.probe)
            }
            node.change { state in
                state.buffer.launch(block, extents)
                state.probe = ticket.probe
            }
            return extents.map { (place.set, ticket.job($0, node)) }
        }
    }

    /// What the extents of one block have in common.
    private struct Ticket {
        let chunk: ChunkID
        let block: FileBlock
        let truncation: UInt32
        let cuts: [Cut]
        let end: UInt64
        let modified: Timestamp
        var probe: CompressionProbe

        /// `end`: of the file when they are in it.
        init(
            _ state: OpenInode.State, _ place: LayoutChunk, _ block: FileBlock, end: UInt64 = 0
        ) {
            chunk = place.chunk
            self.block = block
            truncation = state.map.truncation
            cuts = state.map.cuts(of: block.chunk)
            self.end = max(state.size, end)
            modified = state.shown.modified
            probe = state.probe
        }
        func place(from start: Int) -> ExtentPlace {
            ExtentPlace(
                chunk: chunk, block: block.blockInChunk, start: UInt32(start), fileEnd: end,
                modified: modified)
        }
        func job(_ extent: Extent, _ node: OpenInode) -> WriteJob {
            WriteJob(node: node, block: block, extent: extent, truncation: truncation, cuts: cuts)
        }
    }

    /// Gives extents to the lanes of their sets.
    private func enqueue(_ jobs: [(SetID, WriteJob)], session: ClientSession) {
        var rest = jobs[...]
        while let (set, _) = rest.first {
            let same = rest.prefix { $0.0 == set }
            queues.add(same.map { $0.1 }, to: set, session: session)
            rest = rest.dropFirst(same.count)
        }
    }

    /// Makes extents of blocks and sends them, front to back, so that they travel together.
    func send(
        _ blocks: [FileBlock], of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) {
        var waits: [(SetID, WriteJob)] = []
        defer { enqueue(waits, session: node.session) }
        for block in blocks.sorted() {
            waits += try seal(block, of: node, deadline)
            if waits.count >= WriteRequest.extents {
                enqueue(waits, session: node.session)
                waits = []
            }
        }
    }

    private func forget(_ block: FileBlock, of node: OpenInode) {
        cache.withLock { $0.remove(node.inode, block) }
    }
}

/// What a sync is to make safe: fsync all, fdatasync no times.
enum SyncScope { case all, data }

// Flushing.
extension DataPath {
    private enum Step {
        case send([FileBlock])
        case restore
        /// The session has.
        case ended
        case arrived
    }

    /// Everything written before the call is on disk at every member when it returns, and the
    /// size and mtime are chosen; or it is lost, and noted as an error of the file (K6). `sync`:
    /// what the masters would find should this client die may follow by itself within a second.
    func settle(
        _ node: OpenInode, for sync: SyncScope? = nil, _ deadline: Deadline
    ) throws(FileError) {
        while true {
            do throws(FileError) {
                try reopenIfExpired(node, deadline)
            } catch {
                // The file is gone: what was written to it is noted as lost.
                if error == .stale { return }
                throw error
            }
            let (last, blocks) = node.change { $0.demandAll() }
            let hasArrived = try node.session.extends.expecting { () throws(FileError) in
                try send(blocks, of: node, deadline)
                return try arrive(node, through: last, deadline)
            }
            guard hasArrived else { continue }
            if let sync, try isRecoverable(sync, of: node, deadline) { return }
            if try extend(node, deadline) { return }
        }
    }

    /// The same of several files by ascending inode, whose content travels at the same time, and of
    /// which the masters are told together.
    func settle(_ nodes: [OpenInode], _ deadline: Deadline) throws(FileError) {
        var sent: [(node: OpenInode, last: UInt64)] = []
        for node in nodes {
            let (last, blocks) = node.change { $0.demandAll() }
            try send(blocks, of: node, deadline)
            sent.append((node, last))
        }
        var arrived: [OpenInode] = []
        for (node, last) in sent where try arrive(node, through: last, deadline) {
            arrived.append(node)
        }
        try extendTogether(arrived, deadline)
        // Those that were changed meanwhile, or that something is wrong with.
        for node in nodes { try settle(node, deadline) }
    }

    /// Waits until the writes up to a number are answered; false if some must be done again.
    private func arrive(
        _ node: OpenInode, through last: UInt64, _ deadline: Deadline
    ) throws(FileError) -> Bool {
        while true {
            let step = try node.state.wait(deadline) { state -> Step? in
                if state.session.isDead { return .ended }
                let ready = state.buffer.takeReady()
                if !ready.isEmpty { return .send(ready) }
                if state.buffer.isStranded, !state.buffer.hasOpenFlights { return .restore }
                return state.buffer.isPending(through: last) ? nil : .arrived
            }
            switch step {
            case .send(let blocks): try send(blocks, of: node, deadline)
            case .restore:
                try restore(node, deadline)
                return false
            case .ended: return false
            case .arrived: return true
            }
        }
    }

    /// Has size and mtime chosen for what is acknowledged; false if it must be written again.
    /// `least`: the file is to be so long, with zeros at its end.
    func extend(
        _ node: OpenInode, to least: UInt64 = 0, _ deadline: Deadline
    ) throws(FileError) -> Bool {
        try node.beginExtend(deadline)
        defer { node.endExtend() }
        let now = least > 0 ? metadata.writeTime() : .zero
        let next = node.state.withLock { $0.nextEnd(of: node.inode, atLeast: least, now) }
        guard let (settlement, end) = next else { return true }
        let session = node.session
        let outcome: FileEndOutcome
        do throws(FileError) {
            if let here = try extendLocally(
                end, isSynced: settlement.isSynced && least == 0, deadline)
            {
                outcome = here
            } else {
                outcome = try session.extends.submit(end, deadline) { files throws(FileError) in
                    try extend(files, session, deadline)
                }
            }
        } catch {
            if error == .interrupted || error == .timedOut { throw error }
            // It is told again in the next session.
            if session.isDead { return false }
            outcome = .failed(error)
        }
        switch outcome {
        case .done(let attributes):
            node.change { $0.settle(settlement, end, attributes) }
            return true
        case .failed(let error):
            if settlement.extents == 0 { throw error }
            // The masters refuse it for good: the bytes will never count.
            node.change { $0.buffer.refuse(settlement, error) }
            return true
        case .outdated(let attributes, let layout):
            node.state.update { state in
                state.adopt(attributes, layout, first: 0, count: 0)
                state.buffer.overtake()
            }
            try restoreWhenAnswered(node, deadline)
            return false
        }
    }

    /// Tells the masters where files end that others can see, as far as their data arrived.
    func extendTogether(_ nodes: [OpenInode], _ deadline: Deadline) throws(FileError) {
        guard nodes.count > 1, let session = metadata.liveSession else { return }
        var rest = nodes.filter { $0.session === session && !delegations.serves($0.inode) }[...]
        while !rest.isEmpty {
            try extend(batch: rest.prefix(Limits.extendedFiles), session, deadline)
            rest = rest.dropFirst(Limits.extendedFiles)
        }
    }

    private func extend(
        batch arrived: ArraySlice<OpenInode>, _ session: ClientSession, _ deadline: Deadline
    ) throws(FileError) {
        var pending: [(node: OpenInode, settlement: Settlement, end: FileEnd)] = []
        defer { for file in pending { file.node.endExtend() } }
        for node in arrived {
            try node.beginExtend(deadline)
            if let (settlement, end) = node.state.withLock({ $0.nextEnd(of: node.inode) }) {
                pending.append((node, settlement, end))
            } else {
                node.endExtend()
            }
        }
        guard !pending.isEmpty, !session.isDead else { return }
        let outcomes: [FileEndOutcome]
        do throws(FileError) {
            outcomes = try extend(pending.map(\.end), session, deadline)
        } catch {
            if error == .interrupted || error == .timedOut { throw error }
            // Each file is told of by itself, in the next session if this one is over.
            return
        }
        for (file, outcome) in zip(pending, outcomes) {
            guard case .done(let attributes) = outcome else { continue }
            file.node.change { $0.settle(file.settlement, file.end, attributes) }
        }
    }

    /// The same where nobody else can see the file; nil: others can.
    private func extendLocally(
        _ end: FileEnd, isSynced: Bool, _ deadline: Deadline
    ) throws(FileError) -> FileEndOutcome? {
        guard delegations.serves(end.inode) else { return nil }
        let numbers = routes.numbers { $0.toAnnounce }
        let change = Change.extend([end], numbers: numbers)
        let outcome = try delegations.make(change, deadline, isRecoverable: isSynced)
        guard case .extended(let outcomes)? = outcome else { return nil }
        routes.numbers { $0.announced(numbers) }
        return outcomes.first
    }

    /// Tells the masters, while the data of a sync is on its way, that a file which nobody else can
    /// see may be newer or longer than they know. Returns how many changes they know when they know
    /// that; nil: they have to be told of size and time after it.
    func announceSync(
        _ node: OpenInode, _ what: SyncScope, _ deadline: Deadline
    ) throws(FileError) -> UInt64? {
        let isLonger = node.state.withLock { state -> Bool? in
            guard !state.buffer.isStranded, state.buffer.modified != nil, state.hasPlainEnd else {
                return nil
            }
            return state.size > state.attributes.size
        }
        guard let isLonger, delegations.serves(node.inode) else { return nil }
        if isLonger || what == .all {
            guard try delegations.openEnd(of: node.inode, isLonger: isLonger, deadline) else {
                return nil
            }
        }
        return delegations.hurry()
    }
    /// Whether the masters know what has arrived, or find it should this client die.
    private func isRecoverable(
        _ what: SyncScope, of node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> Bool {
        let (isSizeKnown, hasPlainEnd) = node.state.withLock { ($0.isSizeKnown, $0.hasPlainEnd) }
        if isSizeKnown, what == .data { return true }
        guard hasPlainEnd else { return false }
        // What is being told says nothing of it, and closes the end.
        try node.beginExtend(deadline)
        defer { node.endExtend() }
        return delegations.isEndOpen(of: node.inode, isLonger: !isSizeKnown)
    }

    private func extend(
        _ files: [FileEnd], _ session: ClientSession, _ deadline: Deadline
    ) throws(FileError) -> [FileEndOutcome] {
        // What is settled was acknowledged, so its numbers are among these.
        let numbers = routes.numbers { $0.toAnnounce }
        let change = Change.extend(files, numbers: numbers)
        let reply = try metadata.change(change, session: session, deadline)
        guard case .extended(let outcomes) = reply, outcomes.count == files.count else {
            throw .io
        }
        routes.numbers { $0.announced(numbers) }
        return outcomes
    }

    /// The file was truncated by somebody else: learns its state and makes dirty again what was
    /// refused or could be lost.
    func restore(_ node: OpenInode, _ deadline: Deadline) throws(FileError) {
        // An Extend under way settles what it names before anything is written again.
        try node.beginExtend(deadline)
        defer { node.endExtend() }
        guard node.state.withLock({ $0.buffer.isStranded }) else { return }
        let before = node.state.withLock { $0.map.truncation }
        do throws(FileError) {
            try refresh([node], deadline)
        } catch {
            guard error == .stale else { throw error }
            return node.abandonMissing()
        }
        if node.state.withLock({ $0.map.truncation }) == before {
            // The chunk server heard of it first.
            try deadline.pause(Limits.retryFirst * 5)
        }
        try restoreWhenAnswered(node, deadline)
    }

    /// Called with `isExtending` set.
    private func restoreWhenAnswered(
        _ node: OpenInode, _ deadline: Deadline
    ) throws(FileError) {
        // Nothing is sealed while the buffer is stranded, so this ends.
        try node.state.wait(deadline) { $0.buffer.hasOpenFlights ? nil : () }
        node.change { state in
            state.buffer.restore(now: BootClock.now()) { try? BlockCodec.decode($0) }
        }
    }
}
