// What was written to one open file and is not yet safe in the cell (K4, K5).
//
// Each block on its own:
//
//  state            event                        next
//  clean            bytes written                dirty
//  dirty            sealed                       flying (its runs become extents)
//  flying           bytes written                flying + dirty: later bytes wait (C15)
//  flying           all extents acknowledged     unsettled; dirty again if bytes waited
//  flying           one refused as outdated      stranded: readable, waits for `restore`
//  flying           one failed                   clean, the error is noted (K6)
//  flying           abandoned                    unseen, and clean when all are answered
//  stranded         restore                      dirty
//  unsettled        size and mtime are chosen    clean
//  unsettled        Extend was outdated          dirty, by `restore`
//
// Invariants:
//  1. Two extents without an answer never lie in one block (C15).
//  2. Unsettled extents are kept until an Extend with their truncation number is chosen: a
//     truncation by another client can take away acknowledged bytes until then.
//  3. The overlay of a block shows every byte that was written and is not acknowledged.
//  4. `bytes` is what all of it holds in memory.
//  5. When a write that extends the file is lost, so are the later writes beyond it (K41).

package import Base

/// The unsafe bytes of one open file.
package struct WriteBuffer: Sendable {
    /// More runs than this in a block are sent without waiting for the gaps to be filled.
    private static let runsPerBlock = 32

    private struct Dirty {
        var runs = Runs()
        /// The number of the first write in it.
        var tick: UInt64
        var since: Instant
        /// A flush waits for it.
        var isWanted = false
    }
    private struct Flight {
        var layers: [Layer]
        var tick: UInt64
        var since: Instant
        /// Extents without an answer; nil while they are being made.
        var open: Int?
        var isOutdated = false
        var failure: FileError?
        /// Its bytes were given up while extents of it had no answer.
        var isAbandoned = false
    }
    private struct Entry {
        var dirty: Dirty?
        var flight: Flight?
    }
    private struct Unsettled {
        let block: FileBlock
        let extent: Extent
        /// Of the first write in it.
        let tick: UInt64
        let since: Instant
        /// How many extents were answered with it.
        let answers: UInt64
    }

    private var entries: [FileBlock: Entry] = [:]
    /// (tick, block) of everything dirty or flying, oldest first, and of some that no longer is.
    private var ledger: [(tick: UInt64, block: FileBlock)] = []
    private var ledgerHead = 0
    /// In the order of their first writes.
    private var unsettled: [Unsettled] = []
    private var answers: UInt64 = 0
    private var ready: [FileBlock] = []
    /// Flights whose extents are not all answered.
    private var openFlights = 0
    /// Flights that wait for `restore`.
    private var strandedFlights = 0
    /// The file was truncated by somebody else since something here was sent.
    private var isOvertaken = false
    /// Writes up to this number are durable, even if they are not settled (decision 0029).
    private var syncedTick: UInt64 = 0
    /// `close` has returned for the writes up to this number; 0 once they are safe or lost.
    private var deferredTick: UInt64 = 0
    /// A call has seen the writes up to this number on their replicas, and relies on that (K60).
    private var arrivedTick: UInt64 = 0
    /// The last number that `restore` has given out.
    private var restoredTick: UInt64 = 0
    /// The lost writes that `closeGaps` has yet to judge, and the first one that extended the file.
    private var gaps: [(tick: UInt64, block: FileBlock, end: UInt64)] = []

    /// The number of the last write.
    package private(set) var tick: UInt64 = 0
    /// Bytes of memory held.
    package private(set) var bytes = 0
    /// Bytes of memory held by extents that are acknowledged but not settled.
    package private(set) var unsettledBytes = 0
    /// The time of the oldest write that is acknowledged but not settled.
    package var unsettledSince: Instant? { unsettled.first?.since }
    /// End of the furthest byte written since all was settled.
    package private(set) var end: UInt64?
    /// Time of the last write since all was settled.
    package private(set) var modified: Timestamp?
    /// Errors so far, and the last one (K6).
    package private(set) var failures: UInt64 = 0
    /// The last error.
    package private(set) var lastFailure: FileError?
    /// Written bytes that will never be safe.
    package private(set) var lost = 0

    /// What changes of the buffer are told by.
    package var accounts: (bytes: Int, lost: Int, failures: UInt64) { (bytes, lost, failures) }

    /// Nothing written.
    package init() {}

    /// Whether everything that was written is safe, size and mtime too.
    package var isClean: Bool { entries.isEmpty && unsettled.isEmpty }
    /// Whether `restore` must come before anything more is sent or settled.
    package var isStranded: Bool { strandedFlights > 0 || isOvertaken }
    /// Whether `takeReady` would return something.
    package var hasReady: Bool { !ready.isEmpty }
    /// Whether some extent has no answer yet.
    package var hasOpenFlights: Bool { openFlights > 0 }
    /// Whether every write is in flight or acknowledged.
    package var isSent: Bool {
        !isStranded && entries.values.allSatisfy { $0.dirty == nil && $0.flight?.open != nil }
    }
    /// Whether a crash of the client would lose a write.
    package var hasUnsynced: Bool { oldestUnsynced != .max }
    /// Whether a crash would lose a write for which `close` has returned (K18).
    package var isDeferred: Bool { deferredTick > 0 }

    /// The time of the oldest write that is not settled.
    package var oldestWrite: Instant? {
        var entry: Entry?
        if let block = firstPending?.block { entry = entries[block] }
        guard let pending = entry?.flight?.since ?? entry?.dirty?.since else {
            return unsettledSince
        }
        return min(pending, unsettledSince ?? pending)
    }

    /// `close` returns without waiting for the writes so far.
    package mutating func deferWrites() {
        deferredTick = tick
        updateDeferral()
    }

    /// A sync has made the writes up to this number durable.
    package mutating func markSynced(through last: UInt64) {
        syncedTick = max(syncedTick, last)
        updateDeferral()
    }

    /// A call may now report that the writes up to this number are stored.
    package mutating func markArrived(through last: UInt64) { arrivedTick = max(arrivedTick, last) }
    /// The end of those writes, as far as they are not settled; 0 if there are none.
    package var arrivedEnd: UInt64 {
        var end: UInt64 = 0
        for item in unsettled {
            guard item.tick <= arrivedTick else { break }
            end = max(end, Self.end(of: item))
        }
        return end
    }
    /// Whether writes up to this number may have got later ones, because they are repeated.
    package func wasRestored(through last: UInt64) -> Bool { last < restoredTick }

    /// The file was removed, so no other change has to wait for its content.
    package mutating func endDeferral() { deferredTick = 0 }

    private var oldestUnsynced: UInt64 {
        guard let last = unsettled.last, last.tick > syncedTick else { return oldestPending }
        return min(oldestPending, unsettled.first { $0.tick > syncedTick }?.tick ?? .max)
    }

    private mutating func updateDeferral() {
        if isDeferred, oldestUnsynced > deferredTick { endDeferral() }
    }

    private func unsyncedLength(_ items: [Unsettled]) -> Int {
        items.reduce(0) { $0 + ($1.tick > syncedTick ? Int($1.extent.length) : 0) }
    }
}

// Writing and sending.
extension WriteBuffer {
    /// Takes bytes of one block. Returns whether the block should be sealed now.
    package mutating func write(
        _ content: UnsafeRawBufferPointer, to block: FileBlock, at start: Int, now: Instant,
        modified time: Timestamp
    ) -> Bool {
        note(time)
        extend(to: block, start + content.count)
        if entries[block]?.dirty == nil {
            entries[block, default: Entry()].dirty = Dirty(tick: tick, since: now)
            ledger.append((tick, block))
        }
        let before = entries[block]?.dirty?.runs.count ?? 0
        entries[block]?.dirty?.runs.write(content, at: start)
        guard let entry = entries[block], let dirty = entry.dirty else { return false }
        bytes += dirty.runs.count - before
        return entry.flight == nil && isDue(dirty)
    }

    /// Claims a block for a write of all of it that the caller makes an extent of at once.
    /// False where an earlier extent of the block is flying, or blocks are stranded: use `write`.
    /// Until `launch` readers have what was there before, and the file ends where it did.
    package mutating func claim(
        _ block: FileBlock, now: Instant, modified time: Timestamp
    ) -> Bool {
        guard entries[block]?.flight == nil, !isStranded else { return false }
        note(time)
        let dirty = entries[block]?.dirty
        if dirty == nil { ledger.append((tick, block)) }
        let layers = dirty?.runs.list.map(Layer.run) ?? []
        let flight = Flight(layers: layers, tick: dirty?.tick ?? tick, since: dirty?.since ?? now)
        entries[block] = Entry(dirty: nil, flight: flight)
        openFlights += 1
        return true
    }

    /// Takes the dirty runs of a block to make extents of; nil if there are none, an earlier
    /// extent of the block is flying, or blocks are stranded, so that `restore` comes soon.
    /// `launch` must follow.
    package mutating func seal(_ block: FileBlock) -> [Run]? {
        guard let entry = entries[block], entry.flight == nil, let dirty = entry.dirty,
            !isStranded
        else { return nil }
        let flight = Flight(
            layers: dirty.runs.list.map(Layer.run), tick: dirty.tick, since: dirty.since)
        entries[block] = Entry(dirty: nil, flight: flight)
        openFlights += 1
        return dirty.runs.list
    }

    /// The length of what `seal` would take if that is one run from the start of the block, and
    /// otherwise 0. Returns nil if `seal` would take nothing.
    package func sealedPrefix(of block: FileBlock) -> Int? {
        guard let entry = entries[block], entry.flight == nil, let runs = entry.dirty?.runs.list,
            !isStranded
        else { return nil }
        return runs.count == 1 && runs[0].start == 0 ? runs[0].end : 0
    }

    /// The extents of a sealed or claimed block: they are about to be sent.
    package mutating func launch(_ block: FileBlock, _ extents: [Extent]) {
        guard let flight = entries[block]?.flight, flight.open == nil else {
            preconditionFailure("launched without a seal")
        }
        precondition(!extents.isEmpty, "launched nothing")
        let layers = extents.map(Layer.extent)
        bytes += Self.count(layers) - Self.count(flight.layers)
        entries[block]?.flight?.layers = layers
        entries[block]?.flight?.open = extents.count
        if !flight.isAbandoned {
            for extent in extents { extend(to: block, Int(extent.start + extent.length)) }
        }
    }

    /// Takes the answer to one extent of a block.
    package mutating func answer(_ block: FileBlock, _ outcome: ExtentOutcome) {
        guard var flight = entries[block]?.flight, let open = flight.open, open > 0 else {
            preconditionFailure("an answer to nothing")
        }
        switch outcome {
        case .done: break
        case .outdated: flight.isOutdated = true
        case .failed(let error): flight.failure = error
        }
        flight.open = open - 1
        entries[block]?.flight = flight
        guard open == 1 else { return }
        openFlights -= 1
        if flight.isAbandoned {
            bytes -= Self.count(flight.layers)
            return land(block)
        }
        if flight.failure == nil, flight.isOutdated {
            strandedFlights += 1
            return
        }
        if let failure = flight.failure {
            fail(failure, losing: Self.length(flight.layers))
            gaps.append((flight.tick, block, Self.end(of: flight.layers, in: block)))
            bytes -= Self.count(flight.layers)
        } else {
            settleLater(flight, in: block)
        }
        land(block)
    }

    /// Blocks that wait to be sealed because of an answer since the last call.
    package mutating func takeReady() -> [FileBlock] {
        defer { ready.removeAll(keepingCapacity: true) }
        return ready
    }

    /// Asks for every write up to number `through` to be sent. Returns the blocks to be sealed
    /// now; the others turn up in `takeReady` when they can be.
    package mutating func demand(through last: UInt64) -> [FileBlock] {
        select { dirty, _ in dirty.tick <= last }
    }

    /// The same for blocks dirty since before `time`.
    package mutating func demand(dirtySince time: Instant) -> [FileBlock] {
        select { dirty, _ in dirty.since <= time }
    }

    /// Whether something of the writes up to number `through` is dirty, flying or stranded.
    package mutating func isPending(through last: UInt64) -> Bool {
        trimLedger()
        return ledgerHead < ledger.count && ledger[ledgerHead].tick <= last
    }

    /// Notes an error for every descriptor of the file (K6), and how many bytes it took.
    private mutating func fail(_ error: FileError, losing count: Int) {
        failures += 1
        lastFailure = error
        lost += count
    }

    /// The masters refuse for good what Extend said: these bytes will never count.
    package mutating func refuse(_ settled: Settlement, _ error: FileError) {
        fail(error, losing: take(settled).reduce(0) { $0 + Int($1.extent.length) })
    }

    /// The file has a new truncation number that was not made here: what was sent under the old
    /// one must be written again.
    package mutating func overtake() { isOvertaken = !isClean }

    /// Drops the dirty bytes of a block, which can never be written, and notes the error.
    package mutating func drop(_ block: FileBlock, _ error: FileError) {
        guard let dirty = entries[block]?.dirty else { return }
        bytes -= dirty.runs.count
        fail(error, losing: dirty.runs.count)
        gaps.append((dirty.tick, block, block.offset + UInt64(dirty.runs.list.last?.end ?? 0)))
        entries[block]?.dirty = nil
        if entries[block]?.flight == nil { entries[block] = nil }
        forgetSettled()
    }

    /// The file got another time than that of its last write.
    package mutating func date(_ time: Timestamp) { if modified != nil { modified = time } }
    /// What the masters were told of the file is lost.
    package mutating func noteLoss() { fail(.io, losing: 0) }
    /// Continues the count of errors that an earlier process has begun.
    package mutating func inherit(failures count: UInt64, _ error: FileError) {
        if count > failures { (failures, lastFailure) = (count, error) }
    }

    /// Gives up all of it, because it must never be written, and notes the error; nil: nobody will
    /// miss it. What is flying is no longer seen, and is dropped when it is answered.
    package mutating func abandon(_ error: FileError?) {
        guard !isClean else { return }
        endDeferral()
        let count = discard { _, _ in true }
        if count > 0, let error { fail(error, losing: count) }
        isOvertaken = false
        end = nil
        modified = nil
        forgetSettled()
    }

    package var hasGaps: Bool { !gaps.isEmpty }
    /// The loss was reported, so the program decides where later writes go.
    package mutating func forgetGaps() { gaps = [] }

    /// Gives up the writes that would leave a lost one as a gap in a file that has `size` (K41).
    package mutating func closeGaps(beyond size: UInt64) {
        let first = gaps.filter { $0.end > size }.min { $0.tick < $1.tick }
        gaps = first.map { [$0] } ?? []
        guard let first else { return }
        let count = discard { tick, block in tick > first.tick && block.offset >= first.block.offset
        }
        if count > 0 { fail(lastFailure ?? .io, losing: count) }
        let pending = entries.keys.map { Self.end(of: overlay(of: $0), in: $0) }
        end = (pending + unsettled.map(Self.end)).max()
        if isClean { isOvertaken = false }
        forgetSettled()
    }

    /// Gives up writes by their number and block. Returns the length of those that were not synced.
    private mutating func discard(where isLost: (UInt64, FileBlock) -> Bool) -> Int {
        let acknowledged = unsettled.filter { isLost($0.tick, $0.block) }
        unsettled.removeAll { isLost($0.tick, $0.block) }
        let held = acknowledged.reduce(0) { $0 + $1.extent.payload.count }
        (bytes, unsettledBytes) = (bytes - held, unsettledBytes - held)
        var count = unsyncedLength(acknowledged)
        trimLedger()
        for index in ledgerHead..<ledger.count {
            let block = ledger[index].block
            guard var entry = entries[block] else { continue }
            if let dirty = entry.dirty, isLost(dirty.tick, block) {
                bytes -= dirty.runs.count
                count += dirty.runs.count
                entry.dirty = nil
            }
            if let flight = entry.flight, !flight.isAbandoned, isLost(flight.tick, block) {
                count += Self.length(flight.layers)
                entry.flight?.isAbandoned = true
                if flight.open == 0 {
                    bytes -= Self.count(flight.layers)
                    strandedFlights -= 1
                    entry.flight = nil
                }
            }
            entries[block] = entry.flight == nil && entry.dirty == nil ? nil : entry
        }
        return count
    }
}

// Reading, settling, restoring.
extension WriteBuffer {
    /// What to lay over the content of a block that the cell has, in order.
    package func overlay(of block: FileBlock) -> [Layer] {
        guard let entry = entries[block] else { return [] }
        let runs = entry.dirty?.runs.list.map(Layer.run) ?? []
        guard let flight = entry.flight, !flight.isAbandoned else { return runs }
        return flight.layers + runs
    }

    /// What Extend must say now; nil if nothing waits for it. Where the file gets longer than the
    /// masters know it, all that was written before has to be there: else it would have a hole if
    /// this client died.
    package func settlement(of size: UInt64 = 0) -> Settlement? {
        guard let modified, !unsettled.isEmpty, !isStranded else { return nil }
        let pending = oldestPending
        var settlement = Settlement(extents: 0, answers: answers, end: 0, modified: modified)
        for item in unsettled {
            let end = Self.end(of: item)
            guard end <= size || item.tick < pending else { break }
            settlement.extents += 1
            settlement.isSynced = item.tick <= syncedTick
            settlement.end = max(settlement.end, end)
        }
        return settlement.extents > 0 ? settlement : nil
    }
    /// The first write of which something is dirty, flying or stranded.
    private var oldestPending: UInt64 { firstPending?.tick ?? .max }
    private var firstPending: (tick: UInt64, block: FileBlock)? {
        // This is a loop because a closure would copy the whole buffer.
        for index in ledgerHead..<ledger.count where isPending(ledger[index]) {
            return ledger[index]
        }
        return nil
    }

    /// Extend was chosen: what it was made of is safe.
    package mutating func settle(_ settled: Settlement) { _ = take(settled) }
    /// The acknowledged content that `settle` would release, oldest first.
    package func content(of settled: Settlement) -> [PlacedLayer] {
        unsettled.lazy.filter { $0.answers <= settled.answers }.prefix(settled.extents)
            .map { PlacedLayer(block: $0.block, layer: .extent($0.extent)) }
    }
    /// All content that is not settled. The layers of each block are in the order of their writes.
    package var content: [PlacedLayer] {
        var layers = unsettled.map { PlacedLayer(block: $0.block, layer: .extent($0.extent)) }
        for block in entries.keys.sorted() {
            layers += overlay(of: block).map { PlacedLayer(block: block, layer: $0) }
        }
        return layers
    }
    /// Others may have been answered since, and come before some of it.
    private mutating func take(_ settled: Settlement) -> [Unsettled] {
        var (taken, rest): ([Unsettled], [Unsettled]) = ([], [])
        for item in unsettled {
            if taken.count < settled.extents, item.answers <= settled.answers {
                bytes -= item.extent.payload.count
                unsettledBytes -= item.extent.payload.count
                taken.append(item)
            } else {
                rest.append(item)
            }
        }
        unsettled = rest
        forgetSettled()
        return taken
    }

    /// Makes everything dirty again that was refused as outdated or is acknowledged but not
    /// settled, below what was written since. `decode` gives the content of an extent, nil if
    /// memory damaged it. No extent may be without an answer.
    package mutating func restore(now: Instant, decode: (Extent) -> [UInt8]?) {
        precondition(openFlights == 0, "restored while extents fly")
        isOvertaken = false
        let lost = unsettled
        unsettled = []
        bytes -= unsettledBytes
        unsettledBytes = 0
        var order: [FileBlock] = []
        var contents: [FileBlock: [Run?]] = [:]
        func add(_ block: FileBlock, _ extent: Extent) {
            if contents[block] == nil { order.append(block) }
            contents[block, default: []].append(
                decode(extent).map { Run(start: Int(extent.start), bytes: $0) })
        }
        for item in lost { add(item.block, item.extent) }
        var flights: [FileBlock: Flight] = [:]
        trimLedger()
        for index in ledgerHead..<ledger.count {
            let block = ledger[index].block
            guard let flight = entries[block]?.flight, flights[block] == nil else { continue }
            flights[block] = flight
            for case .extent(let extent) in flight.layers { add(block, extent) }
            entries[block]?.flight = nil
            strandedFlights -= 1
        }
        // The restored writes get new numbers.
        let wasDeferred = isDeferred
        defer { if wasDeferred { deferWrites() } }
        for block in order {
            tick += 1
            restoredTick = tick
            let flight =
                flights[block] ?? Flight(layers: [], tick: tick, since: lost.first?.since ?? now)
            if flights[block] == nil { ledger.append((tick, block)) }
            putBack(flight, below: block, contents: contents[block] ?? [])
        }
    }
}

extension WriteBuffer {
    private mutating func note(_ time: Timestamp) {
        tick += 1
        modified = time
    }
    private mutating func extend(to block: FileBlock, _ last: Int) {
        end = max(end ?? 0, block.offset + UInt64(last))
    }

    private func isDue(_ dirty: Dirty) -> Bool {
        dirty.isWanted || dirty.runs.isWhole || dirty.runs.list.count > Self.runsPerBlock
    }

    /// A flight ended; what was written meanwhile may follow.
    private mutating func land(_ block: FileBlock) {
        entries[block]?.flight = nil
        if let dirty = entries[block]?.dirty {
            if isDue(dirty) { ready.append(block) }
        } else {
            entries[block] = nil
            if isClean { forgetSettled() }
        }
    }

    private mutating func settleLater(_ flight: Flight, in block: FileBlock) {
        let place = unsettled.lastIndex { $0.tick <= flight.tick }.map { $0 + 1 } ?? 0
        var items: [Unsettled] = []
        for case .extent(let extent) in flight.layers {
            answers += 1
            items.append(
                Unsettled(
                    block: block, extent: extent, tick: flight.tick, since: flight.since,
                    answers: answers))
            unsettledBytes += extent.payload.count
        }
        unsettled.insert(contentsOf: items, at: place)
    }

    /// Makes the content of a flight dirty again, below what was written since.
    private mutating func putBack(
        _ flight: Flight, below block: FileBlock, contents: [Run?]
    ) {
        bytes -= Self.count(flight.layers)
        let newer = entries[block]?.dirty
        if let newer { bytes -= newer.runs.count }
        var dirty = Dirty(tick: min(flight.tick, newer?.tick ?? flight.tick), since: flight.since)
        dirty.isWanted = newer?.isWanted ?? false
        for run in contents {
            if let run {
                run.bytes.withUnsafeBytes { dirty.runs.write($0, at: run.start) }
            } else {
                fail(.io, losing: 0)
            }
        }
        for run in newer?.runs.list ?? [] {
            run.bytes.withUnsafeBytes { dirty.runs.write($0, at: run.start) }
        }
        if dirty.runs.count == 0 {
            entries[block] = nil
            if isClean { forgetSettled() }
        } else {
            bytes += dirty.runs.count
            entries[block] = Entry(dirty: dirty, flight: nil)
        }
    }

    private mutating func select(_ matches: (Dirty, FileBlock) -> Bool) -> [FileBlock] {
        trimLedger()
        var chosen: [FileBlock] = []
        for index in ledgerHead..<ledger.count {
            let (tick, block) = ledger[index]
            guard let entry = entries[block], let dirty = entry.dirty, dirty.tick == tick,
                matches(dirty, block)
            else { continue }
            entries[block]?.dirty?.isWanted = true
            if entry.flight == nil { chosen.append(block) }
        }
        return chosen
    }

    private func isPending(_ item: (tick: UInt64, block: FileBlock)) -> Bool {
        let entry = entries[item.block]
        return entry?.dirty?.tick == item.tick || entry?.flight?.tick == item.tick
    }
    /// Drops what is neither dirty nor flying any more from the front of the ledger.
    private mutating func trimLedger() {
        while ledgerHead < ledger.count, !isPending(ledger[ledgerHead]) { ledgerHead += 1 }
        if ledgerHead > 64, ledgerHead * 2 > ledger.count {
            ledger.removeFirst(ledgerHead)
            ledgerHead = 0
        }
    }

    private mutating func forgetSettled() {
        if unsettled.isEmpty { unsettledBytes = 0 }
        updateDeferral()
        if isClean {
            end = nil
            modified = nil
        }
    }

    private static func count(_ layers: [Layer]) -> Int { layers.reduce(0) { $0 + $1.count } }
    private static func length(_ layers: [Layer]) -> Int { layers.reduce(0) { $0 + $1.length } }
    /// The file offset after the last byte; 0 without layers.
    private static func end(of layers: [Layer], in block: FileBlock) -> UInt64 {
        layers.reduce(0) { end, layer in
            switch layer {
            case .run(let run): max(end, block.offset + UInt64(run.end))
            case .extent(let extent): max(end, block.offset + UInt64(extent.start + extent.length))
            }
        }
    }
    private static func end(of item: Unsettled) -> UInt64 {
        item.block.offset + UInt64(item.extent.start + item.extent.length)
    }
}
