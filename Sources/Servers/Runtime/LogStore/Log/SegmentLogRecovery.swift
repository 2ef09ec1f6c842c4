// The startup of the log: it reads the superblock, then syncs, identifies and replays the segments.
// Invariants:
//  1. Every segment is synced before it is read, so a power loss cannot undo a replayed record.
//  2. A segment whose header is lost is searched before it counts as free.
//  3. A segment is live only if the checkpoint lists it, or if it is in the newest segment's chain
//     of predecessors. The remains of a torn switch to a new segment are recycled.
//  4. The segments before a confirmed checkpoint's position are not visited. Their records were
//     durable when it was written, and every read verifies the identity of its record (S5). Any
//     other checkpoint may list a file that has since been reused for the end of the log.

package import Base

struct LogRecovery: Sendable {
    struct Candidate: Hashable, Sendable {
        var file: UInt32
        var generation: UInt64
        /// nil if all headers that contain the link are lost.
        var link: SegmentLink?
    }
    var start: LogStart?
    var waiting = 0
    var candidates: [Candidate] = []
    /// Files without a header that must be searched from end to end.
    var suspects: [UInt32] = []
    var best: Candidate?
    /// Files that gave read errors and no header.
    var unreadable: [UInt32] = []
    var hadReadError = false
    /// The segments to scan, ascending by generation.
    var chain: [Candidate] = []
    var index = 0
    var scanner: SegmentScanner?
    var sequencer: Sequencer
    /// The next offset to read, the next offset to feed to the scanner, and the segment's end.
    var readOffset = 0
    var feedOffset = 0
    var scanEnd = 0
    /// The bytes of the segment's footer that have been read.
    var footer: [UInt8] = []
    var arrived: [Int: [UInt8]] = [:]
    /// The failed reads that are being retried page by page.
    var salvages: [Int: Salvage] = [:]
    var lastSalvage = 0

    /// A read that is retried page by page. Unreadable pages remain zeros.
    struct Salvage: Sendable {
        var purpose: SegmentLog.Purpose
        var bytes: [UInt8]
        /// The number of page reads in flight.
        var missing: Int
    }
}

extension SegmentLog {
    /// Reads in flight while a segment is scanned.
    static var scanDepth: Int { 4 }
    /// The bytes at the start of a segment that are read to identify it.
    static var startBytes: Int { 32 << 10 }

    /// Starts the log by reading the superblock, or by creating one on an empty disk.
    package mutating func start(_ inventory: DiskInventory) -> [LogOutput] {
        precondition(phase == .new, "a log starts once")
        (capacity, isReadOnly) = (inventory.capacity, inventory.isReadOnly)
        prewriting.isRotational = inventory.kind == .hdd
        (files, seal) = (SegmentTable(inventory.files), inventory.seal)
        let size = Superblock.fileSize
        if inventory.files.contains(where: { $0.file == .superblock }) {
            phase = .readingSuperblock
            return [.disk(.read(issue(.readSuperblock), .superblock, offset: 0, length: size))]
        }
        guard files.isEmpty else { return fail(.superblockLost) }
        phase = .writingSuperblock
        return [.disk(.create(issue(.createSuperblock), .superblock, size: size))]
    }

    mutating func superblockStep(_ purpose: Purpose, _ result: DiskResult) -> [LogOutput] {
        if case .failed(let why) = result { return fail(.disk(.superblock, why)) }
        switch (purpose, result) {
        case (.readSuperblock, .bytes(let bytes)):
            do throws(LogFailure) {
                superblock = try Superblock.newest(in: Array(bytes))
                try superblock?.check(configuration)
            } catch { return fail(error) }
            // An interrupted first startup leaves an empty superblock file and no segments.
            guard superblock != nil || files.isEmpty else { return fail(.superblockLost) }
            return isReadOnly ? announceIdentity() : [writeSuperblock()]
        case (.createSuperblock, _): return [writeSuperblock()]
        case (.writeSuperblock(copy: 0), _): return [writeCopies(from: Superblock.copies / 2)]
        case (.writeSuperblock, _) where phase != .writingSuperblock: return [.superblockWritten]
        case (.writeSuperblock, _): return announceIdentity()
        default: preconditionFailure("a read without bytes")
        }
    }

    private mutating func announceIdentity() -> [LogOutput] {
        guard let superblock else { return fail(.superblockLost) }
        phase = .identified
        let replay = configuration.hasCheckpoints ? [] : replay(from: nil)
        return [.identified(superblock)] + replay
    }

    private mutating func writeSuperblock() -> LogOutput {
        phase = .writingSuperblock
        var block =
            superblock
            ?? Superblock(
                cell: configuration.cell, owner: configuration.owner, disk: configuration.disk,
                incarnation: Incarnation(rawValue: 0), sequence: 0,
                segmentSize: configuration.segmentSize(on: capacity))
        (block.owner, block.seal) = (configuration.owner, seal)
        // `configuration.disk` is random at each startup, so it serves as a salt.
        block.incarnation = block.incarnation.next(salt: configuration.disk.rawValue)
        block.sequence += 1
        superblock = block
        return writeCopies(from: 0)
    }

    /// Changes the ID under which the master votes (M18). `.superblockWritten` follows.
    package mutating func rename(_ vote: DiskID) -> LogOutput {
        precondition(phase == .ready && superblock != nil, "a name for a log that is not known")
        superblock?.vote = vote
        superblock?.sequence += 1
        return writeCopies(from: 0)
    }

    /// Names the confirmed checkpoint in the superblock, or none for 0.
    /// `.superblockWritten` follows.
    mutating func confirm(checkpoint sequence: UInt64) -> LogOutput {
        superblock?.checkpoint = sequence
        superblock?.sequence += 1
        return writeCopies(from: 0)
    }

    mutating func writeCopies(from copy: Int) -> LogOutput {
        guard let page = superblock?.encode() else { preconditionFailure("no superblock") }
        return .disk(
            .write(
                issue(.writeSuperblock(copy: copy)), .superblock,
                offset: copy * Superblock.copySize,
                pieces: Array(repeating: page[...], count: Superblock.copies / 2), durable: true))
    }

    /// Starts the replay after `.identified`, for a log with checkpoints. nil replays the whole
    /// log.
    /// `isConfirmed`: no segment that `start` lists has been reused (invariant 4).
    package mutating func replay(from start: LogStart?, isConfirmed: Bool = false) -> [LogOutput] {
        precondition(phase == .identified, "replay out of order")
        let position = start?.position ?? .start
        end = position
        recovery = LogRecovery(start: start, sequencer: Sequencer(after: position.number))
        if isConfirmed, let start {
            files.keep(
                start.segments.filter { $0.generation > 0 && $0.generation < position.generation })
        }
        let unknown = files.unknown
        recovery?.waiting = unknown.count
        phase = .syncing
        if unknown.isEmpty { return planReplay(now: .zero) }
        if isReadOnly { return unknown.flatMap { _ in synced() } }
        return unknown.map { .disk(.sync(issue(.syncSegment(file: $0)), .segment($0))) }
    }

    mutating func recoveryStep(
        _ purpose: Purpose, _ result: DiskResult, now: Instant
    ) -> [LogOutput] {
        var bytes = Array(result.content)
        if case .failed = result, let reads = salvage(purpose) { return reads }
        switch purpose {
        case .syncSegment(let file):
            if case .failed(let why) = result { return fail(.disk(.segment(file), why)) }
            return synced()
        case .readStart(let file): return identify(file, bytes, now: now)
        case .readEnd(let file):
            let isComplete = bytes.count == SegmentHeader.pageSize
            files.measure(file, size: isComplete ? superblock?.segmentSize ?? 0 : 0)
            return identified(now: now)
        case .searchSegment(let file, let offset):
            return search(file, offset: offset, bytes, now: now)
        case .salvage(let number, let page):
            return salvaged(number, page: page, bytes, now: now)
        case .readFooter: return footerRead(bytes, now: now)
        case .scan(let offset):
            // A failed or short read is damage like any other (S4).
            let length = min(Limits.diskWrite, (recovery?.scanEnd ?? offset) - offset)
            bytes.append(contentsOf: repeatElement(0, count: max(0, length - bytes.count)))
            recovery?.arrived[offset] = bytes
            return scan(now: now)
        default: preconditionFailure("not a step of the start")
        }
    }

    /// Retries a failed read page by page, so that a bad sector loses only its own page.
    private mutating func salvage(_ purpose: Purpose) -> [LogOutput]? {
        guard var recovery else { return nil }
        let file: UInt32
        let first: Int
        let length: Int
        switch purpose {
        case .searchSegment(let segment, let offset):
            (file, first, length) = (segment, offset, Limits.diskWrite)
            recovery.hadReadError = true
        case .scan(let offset):
            file = recovery.chain[recovery.index].file
            (first, length) = (offset, min(Limits.diskWrite, recovery.scanEnd - offset))
        default: return nil
        }
        recovery.lastSalvage += 1
        let number = recovery.lastSalvage
        let page = Limits.groupAlignment
        let pages = Array(stride(from: 0, to: length, by: page))
        recovery.salvages[number] = LogRecovery.Salvage(
            purpose: purpose, bytes: [UInt8](repeating: 0, count: length), missing: pages.count)
        self.recovery = recovery
        return pages.map { start in
            .disk(
                .read(
                    issue(.salvage(number: number, page: start)), .segment(file),
                    offset: first + start, length: min(page, length - start)))
        }
    }

    private mutating func salvaged(
        _ number: Int, page: Int, _ bytes: [UInt8], now: Instant
    ) -> [LogOutput] {
        guard var salvage = recovery?.salvages.removeValue(forKey: number) else { return [] }
        salvage.bytes.replaceSubrange(page..<page + bytes.count, with: bytes)
        salvage.missing -= 1
        if salvage.missing == 0 {
            return recoveryStep(salvage.purpose, .bytes(salvage.bytes[...]), now: now)
        }
        recovery?.salvages[number] = salvage
        return []
    }

    private mutating func synced() -> [LogOutput] {
        recovery?.waiting -= 1
        guard recovery?.waiting == 0 else { return [] }
        phase = .identifying
        let page = SegmentHeader.pageSize
        let lastPage = (superblock?.segmentSize ?? page) - page
        // The size matters only if a file may turn out to be free.
        let listed = Set(recovery?.start?.segments.map(\.number) ?? [])
        var reads: [DiskEffect] = []
        for file in files.unknown {
            let start = issue(.readStart(file: file))
            reads.append(.read(start, .segment(file), offset: 0, length: Self.startBytes))
            if files.isMeasured(file) || listed.contains(file) { continue }
            let end = issue(.readEnd(file: file))
            reads.append(.read(end, .segment(file), offset: lastPage, length: page))
        }
        recovery?.waiting = reads.count
        return reads.map { .disk($0) }
    }

    // Identifying the segments

    private func identity(_ generation: UInt64) -> SegmentIdentity {
        guard let superblock else { preconditionFailure("no superblock") }
        return SegmentIdentity(
            cell: superblock.cell, disk: superblock.disk, generation: generation)
    }

    private mutating func identify(
        _ file: UInt32, _ bytes: [UInt8], now: Instant
    ) -> [LogOutput] {
        let page = SegmentHeader.pageSize
        do throws(DecodeError) {
            let header = try SegmentHeader(decoding: bytes.prefix(page))
            let generation = header.identity.generation
            if header.identity == identity(generation), header.number == file {
                recovery?.candidates.append(
                    .init(file: file, generation: generation, link: header.link))
            } else {
                recovery?.suspects.append(file)
            }
        } catch .version(let format, let found) {
            return fail(.version(format, found: found))
        } catch {
            // A file of zeros was never written. Any other may be a segment with a corrupt header.
            if !bytes.allSatisfy({ $0 == 0 }) || bytes.isEmpty {
                recovery?.suspects.append(file)
            }
        }
        return identified(now: now)
    }

    private mutating func identified(now: Instant) -> [LogOutput] {
        recovery?.waiting -= 1
        return recovery?.waiting == 0 ? searchNext(now: now) : []
    }

    private mutating func searchNext(now: Instant) -> [LogOutput] {
        if let best = recovery?.best { recovery?.candidates.append(best) }
        recovery?.best = nil
        guard let file = recovery?.suspects.popLast() else { return planReplay(now: now) }
        return [searchRead(file, offset: 0)]
    }

    private mutating func searchRead(_ file: UInt32, offset: Int) -> LogOutput {
        let operation = issue(.searchSegment(file: file, offset: offset))
        return .disk(
            .read(operation, .segment(file), offset: offset, length: Limits.diskWrite))
    }

    /// Looks for the newest valid header anywhere in a segment.
    private mutating func search(
        _ file: UInt32, offset: Int, _ bytes: [UInt8], now: Instant
    ) -> [LogOutput] {
        for start in stride(from: 0, to: bytes.count, by: Limits.recordAlignment) {
            guard let frame = RecordFrame(decoding: bytes[start...]),
                frame.identity == identity(frame.identity.generation),
                Int(frame.offset) == offset + start, frame.isIntact(bytes[start...])
            else { continue }
            let generation = frame.identity.generation
            let best = recovery?.best
            if generation < best?.generation ?? 0 { continue }
            var link = generation == best?.generation ? best?.link : nil
            if frame.kind == .group {
                let body = start + RecordFrame.size
                let header = try? GroupHeader(
                    decoding: bytes[body..<body + Int(frame.headerLength)])
                link = header?.link ?? link
            }
            recovery?.best = .init(file: file, generation: generation, link: link)
        }
        let next = offset + Limits.diskWrite
        guard next < superblock?.segmentSize ?? 0 else {
            let isUnreadable = recovery?.best == nil && recovery?.hadReadError == true
            if isUnreadable { recovery?.unreadable.append(file) }
            recovery?.hadReadError = false
            return searchNext(now: now)
        }
        return [searchRead(file, offset: next)]
    }

    // Replay

    private mutating func planReplay(now: Instant) -> [LogOutput] {
        guard var recovery else { return [] }
        let position = recovery.start?.position ?? .start
        recovery.chain = Self.chain(
            of: recovery.candidates.filter { $0.generation >= position.generation })
        recovery.candidates = []
        // The first entry for a file wins. An unreadable file is kept, and never overwritten.
        files.keep(
            recovery.chain.map { LogSegment(number: $0.file, generation: $0.generation) }
                + (recovery.start?.segments ?? [])
                + recovery.unreadable.map { LogSegment(number: $0, generation: 0) })
        // A crash interrupted the creation of a short file, so a write to it could hit ENOSPC.
        let short = files.freeUnknown(size: superblock?.segmentSize ?? 0)
        var outputs = isReadOnly ? [] : short.map { removeSegment($0) }
        if !recovery.unreadable.isEmpty {
            let lost = position.number.next
            outputs.append(.damaged(LogDamage(numbers: lost...lost, records: [])))
        }
        if position.generation > 0, recovery.chain.first?.generation != position.generation {
            // The segment with the checkpoint's position is lost, and so are its later records.
            let lost = position.number.next
            outputs.append(.damaged(LogDamage(numbers: lost...lost, records: [])))
        }
        phase = .scanning
        self.recovery = recovery
        return outputs + beginScan(now: now)
    }

    /// Sorts candidates by generation, without those that a later segment's link skips.
    private static func chain(of candidates: [LogRecovery.Candidate]) -> [LogRecovery.Candidate] {
        let sorted = candidates.sorted { $0.generation < $1.generation }
        var chain: [LogRecovery.Candidate] = []
        // The lowest predecessor generation in the links of the candidates from `later` on.
        var lowest = UInt64.max
        var later = sorted.count
        for candidate in sorted.reversed() {
            while sorted[later - 1].generation > candidate.generation {
                later -= 1
                lowest = min(lowest, sorted[later].link?.previous.generation ?? .max)
            }
            if lowest >= candidate.generation { chain.append(candidate) }
        }
        return chain.reversed()
    }

    /// Starts to replay the segment at `index` of the chain, or ends the replay.
    mutating func beginScan(now: Instant) -> [LogOutput] {
        guard var recovery, let size = superblock?.segmentSize else { return [] }
        guard recovery.index < recovery.chain.count else {
            self.recovery = recovery
            return endReplay(now: now)
        }
        let candidate = recovery.chain[recovery.index]
        let next = recovery.chain.dropFirst(recovery.index + 1).first?.link
        let isNamed = next?.previous.generation == candidate.generation
        let position = recovery.start?.position ?? .start
        let isFirst = candidate.generation == position.generation
        let offset = isFirst ? Int(position.offset) : SegmentHeader.pageSize
        recovery.scanner = SegmentScanner(
            segment: candidate.file, identity: identity(candidate.generation), segmentSize: size,
            from: offset, copiesPayloads: configuration.replaysPayloads)
        recovery.sequencer.begin(
            segment: candidate.file, link: isFirst ? nil : candidate.link,
            limit: isNamed ? next?.previous.number : nil)
        recovery.readOffset = offset
        recovery.feedOffset = offset
        recovery.scanEnd = isNamed ? min(size, Int(next?.previous.offset ?? 0)) : size
        recovery.arrived = [:]
        recovery.footer = []
        self.recovery = recovery
        let hasFooter = isNamed && configuration.hasFooters && recovery.scanEnd < size
        return hasFooter ? [readFooter()] : scan(now: now)
    }

    /// Scans the bytes that have arrived, in order, and reads ahead.
    mutating func scan(now: Instant) -> [LogOutput] {
        guard var recovery, var scanner = recovery.scanner else { return [] }
        self.recovery = nil
        recovery.scanner = nil
        while let bytes = recovery.arrived.removeValue(forKey: recovery.feedOffset) {
            scanner.feed(bytes)
            recovery.feedOffset += bytes.count
            while let found = scanner.next() {
                switch found {
                case .group(let first, let header, let copies):
                    recovery.sequencer.group(first, header, copies: copies)
                case .record(let record, let isIntact):
                    recovery.sequencer.record(record, isIntact: isIntact)
                }
            }
        }
        var outputs = Self.take(&recovery.sequencer)
        let isDone = recovery.feedOffset >= recovery.scanEnd
        let file = recovery.chain[recovery.index].file
        recovery.scanner = scanner
        if isDone { recovery.index += 1 }
        self.recovery = recovery
        if isDone { return outputs + beginScan(now: now) }
        let window = Self.scanDepth * Limits.diskWrite
        while recovery.readOffset < min(recovery.scanEnd, recovery.feedOffset + window) {
            let length = min(Limits.diskWrite, recovery.scanEnd - recovery.readOffset)
            let operation = issue(.scan(offset: recovery.readOffset))
            outputs.append(
                .disk(
                    .read(
                        operation, .segment(file), offset: recovery.readOffset, length: length)))
            recovery.readOffset += length
        }
        self.recovery = recovery
        return outputs
    }

    static func take(_ sequencer: inout Sequencer) -> [LogOutput] {
        let outputs = sequencer.verdicts.map { verdict -> LogOutput in
            switch verdict {
            case .good(let record): .replayed(record)
            case .rot(let damage): .damaged(damage)
            }
        }
        sequencer.verdicts.removeAll()
        return outputs
    }

    private mutating func endReplay(now: Instant) -> [LogOutput] {
        guard var recovery else { return [] }
        recovery.sequencer.finish()
        let outputs = Self.take(&recovery.sequencer)
        let sequencer = recovery.sequencer
        durable = LogNumber(rawValue: sequencer.expected.rawValue - 1)
        nextNumber = sequencer.expected
        if let last = recovery.chain.last, let scanner = recovery.scanner {
            end = LogPosition(
                generation: last.generation, offset: UInt32(scanner.end), number: durable)
            if let link = last.link, !sequencer.isTorn {
                open = OpenSegment(
                    file: last.file, identity: identity(last.generation), link: link,
                    offset: scanner.end, isFresh: false)
            } else {
                // Skips all numbers that a torn group may have used. One group and the queue behind
                // it use far fewer than this gap.
                nextNumber = LogNumber(rawValue: sequencer.highest.rawValue + (1 << 20))
            }
            isUnmarked = true
        }
        lastGroup = now
        phase = .ready
        self.recovery = nil
        return outputs + [.ready]
    }
}
