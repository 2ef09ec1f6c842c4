// Clients with a client key read and write what a leader permitted, and nothing else (S13).

import Base
import ChunkServer
import Node
import Testing
import Wire

private let data = [UInt8](repeating: 7, count: 1_000)
private let chunk = ChunkID(inode: InodeID(rawValue: 5), index: 0, version: 0)
private let holder = Permit.Holder(key: 8, session: SessionID(rawValue: 3), set: TestCell.set)

private func secret(_ number: UInt8, time: Timestamp = .zero) -> PermitSecret {
    PermitSecret(number: UInt64(number), bytes: [number], time: time)
}
/// A leader's whole list of keys.
private func keyList(_ secret: PermitSecret, keys: [UInt64] = [8, 9]) -> KeyListUpdate {
    KeyListUpdate(secret: secret, base: 0, version: keys.reduce(0, +), added: keys)
}
private func permit(
    _ rights: Rights = .all, on chunk: ChunkID = chunk, for holder: Permit.Holder = holder,
    truncation: UInt32 = 1, seconds: Int64 = 600, by secret: PermitSecret = secret(5)
) -> Permit {
    Permit(
        rights, on: chunk, truncation: truncation, for: holder, until: .zero + .seconds(seconds),
        by: secret)
}

extension TestCell {
    /// The client of this cell uses a client key.
    fileprivate static func visited() -> TestCell {
        var cell = TestCell()
        for index in cell.servers.indices {
            cell.servers[index].inbox.append(.clientKey(cell.client, key: holder.key))
        }
        cell.tell(keyList(secret(5)))
        return cell
    }
    fileprivate mutating func tell(_ message: some Message) {
        for index in servers.indices {
            servers[index].inbox.append(.frame(from: .master(Self.leader), message.frame()))
        }
    }
    /// The times are in seconds.
    mutating func voidPermits(of sessions: [SessionID], after previous: Int64, through last: Int64)
    {
        let notice = PermitNotice(
            previous: .zero + .seconds(previous), lastBarrier: .zero + .seconds(last),
            sessions: sessions, wantsReceipt: true)
        for index in servers.indices {
            servers[index].inbox.append(.frame(from: .master(Self.leader), notice.frame()))
        }
    }
    fileprivate func context(showing permit: Permit) -> ChunkContext {
        var context = context()
        context.permits = [permit]
        return context
    }
    fileprivate mutating func status(of request: UInt64) -> ChunkStatus? {
        run(.milliseconds(100))
        return writeReply(request)?.status
    }
    /// What a write and a read come to.
    fileprivate mutating func use(_ context: ChunkContext) -> [ChunkStatus?] {
        [
            status(of: write(primary, lastRequest + 1, [extent(data)], context)),
            read(primary, context)?.status,
        ]
    }
    fileprivate mutating func use(_ permit: Permit) -> [ChunkStatus?] {
        use(context(showing: permit))
    }
}

@Suite struct PermitTests {
    private let done: [ChunkStatus?] = [.done, .done]
    private let refused: [ChunkStatus?] = [.unpermitted, .unpermitted]

    @Test("A permit that is changed, old or for something else opens nothing")
    func forged() {
        var cell = TestCell.visited()
        #expect(cell.use(permit()) == done)
        #expect(cell.use(permit(.read)) == [.unpermitted, .done])
        #expect(cell.use(cell.context()) == refused)
        let other = ChunkID(inode: InodeID(rawValue: 6), index: 0, version: 0)
        var changed = [permit([]), permit(seconds: 1), permit(on: other), permit(by: secret(6))]
        for wrong in changed { #expect(cell.use(wrong) == refused) }
        (changed[0].rights, changed[1].until) = (.all, permit().until)
        (changed[2].chunk, changed[3].secret) = (chunk, 5)
        var holders = [holder, holder, holder]
        holders[0].key = 9
        holders[1].session = SessionID(rawValue: 4)
        holders[2].set = SetID(rawValue: 1)
        for wrong in changed + holders.map({ permit(for: $0) }) {
            #expect(cell.use(wrong) == refused)
        }
        let both = [cell.extent(data), cell.extent(data, chunk: 1)]
        let request = cell.write(cell.primary, 90, both, cell.context(showing: permit()))
        #expect(cell.status(of: request) == .unpermitted)
    }

    @Test("A permit to read gives no byte that was overwritten within a block (V39)")
    func hiddenBytes() {
        var cell = TestCell.visited()
        let erased = [UInt8](repeating: 1, count: 10)
        for bytes in [data, erased] {
            var extent = cell.extent(bytes)
            extent.pages = [Checksum(of: bytes).value]
            let context = cell.context(showing: permit())
            let request = cell.write(cell.primary, cell.lastRequest + 1, [extent], context)
            #expect(cell.status(of: request) == .done)
        }
        let reply = cell.read(cell.primary, cell.context(showing: permit(.read)))
        #expect(reply?.pieces.map { Array($0.extent.payload) } == [erased + data[10...]])
    }

    @Test("A disk that missed a change of the key list serves no key until it has caught up")
    func keyChanges() {
        var cell = TestCell.visited()
        cell.tell(KeyListUpdate(secret: secret(5), base: 0, version: 1, added: [9]))
        #expect(cell.use(permit()) == refused)
        let next = secret(6)
        cell.tell(KeyListUpdate(secret: next, base: 1, version: 2, added: [8]))
        cell.tell(KeyListUpdate(secret: secret(5), base: 1, version: 1))
        #expect(cell.use(permit()) == done)
        cell.tell(KeyListUpdate(secret: next, base: 3, version: 3))
        #expect(cell.use(permit()) == [.notServing, .notServing])
        #expect(cell.keyRequests == cell.servers.map { _ in KeyListRequest(version: 2) })
        cell.tell(KeyListUpdate(secret: next, base: 2, version: 3, removed: [8]))
        #expect(cell.use(permit()) == refused)
    }

    @Test("Permits outlive their leader and end with their key; only masters say so")
    func leaders() {
        var cell = TestCell.visited()
        cell.tell(keyList(secret(6)))
        #expect(cell.use(permit()) == done)
        _ = cell.ask(cell.primary, keyList(secret(7)))
        #expect(cell.use(permit(by: secret(7))) == refused)
        cell.tell(keyList(secret(6), keys: [9]))
        cell.tell(keyList(secret(5)))
        #expect(cell.use(permit()) == refused)
        // Masters that were loaded from a dump.
        cell.run(Limits.serverSilence)
        cell.tell(keyList(secret(1)))
        #expect(cell.use(permit(by: secret(1))) == done)
    }

    @Test("A permit from before a barrier allows only reads without cuts")
    func barrier() {
        var cell = TestCell.visited()
        let seconds = Int64(Limits.permitTime.wholeSeconds)
        cell.announceVolumes(lastBarrier: .zero + .seconds(2))
        // A deposed leader does not take the barrier back.
        cell.announceVolumes(lastBarrier: .zero + .seconds(1))
        #expect(cell.use(permit(seconds: seconds + 2)) == [.unpermitted, .done])
        var cutting = cell.context(truncation: 1, cuts: [Cut(truncation: 1, size: 0)])
        cutting.permits = [permit(seconds: seconds + 2)]
        #expect(cell.use(cutting) == refused)
        #expect(cell.use(permit(seconds: seconds + 3)) == done)
    }

    @Test("A notice voids the permits of its sessions, and all permits after a gap (V24)")
    func sessions() {
        var cell = TestCell.visited()
        let seconds = Int64(Limits.permitTime.wholeSeconds)
        cell.voidPermits(of: [SessionID(rawValue: 4)], after: 0, through: 2)
        cell.voidPermits(of: [], after: 2, through: 2)
        #expect(cell.use(permit(seconds: seconds + 1)) == done)
        cell.voidPermits(of: [holder.session], after: 2, through: 3)
        #expect(cell.use(permit(seconds: seconds + 3)) == [.unpermitted, .done])
        #expect(cell.use(permit(seconds: seconds + 4)) == done)
        cell.voidPermits(of: [], after: 5, through: 6)
        #expect(cell.use(permit(seconds: seconds + 5)) == [.unpermitted, .done])
        #expect(cell.use(permit(seconds: seconds + 6)) == done)
    }

    enum Interruption: CaseIterable {
        case foreignBarrier, barrier, barrierAfterDisconnect, expiry, fence
    }

    @Test(
        "A waiting write, fill or copy is checked again when it is numbered (V10, C16)",
        arguments: Interruption.allCases)
    func waiting(interruption: Interruption) {
        var cell = TestCell.visited()
        let (primary, context) = (cell.primary, cell.context(showing: permit(seconds: 60)))
        var source = cell.extent(data)
        source.pages = [Checksum(of: data).value]
        #expect(cell.status(of: cell.write(primary, 1, [source], context)) == .done)
        let target = cell.extent(data, chunk: 1).chunk
        let fill = WriteRequest(
            context: context, sequence: RequestNumber(rawValue: 0),
            firstUnacked: RequestNumber(rawValue: 0), extents: [cell.extent(data, block: 2)])
        let copy = CopyRequest(
            context: cell.context(showing: permit(on: target, seconds: 60)), chunk: target,
            block: 0, fileEnd: 0, modified: .zero,
            source: ReadRequest(context: context, chunk: chunk, block: 0, count: 1, backupFrom: nil)
        )
        // The server takes all events of a turn before it numbers a write.
        let requests = [
            cell.write(primary, 2, [cell.extent(data, block: 1)], context),
            cell.ask(primary, FillRequest(fill, needsChunk: false)), cell.ask(primary, copy),
        ]
        var expected: [ChunkStatus?] = [.unpermitted, .unpermitted, .unpermitted]
        switch interruption {
        case .foreignBarrier:
            cell.voidPermits(of: [SessionID(rawValue: 4)], after: 0, through: 60)
            expected = [.done, .done, .done]
        case .barrier: cell.voidPermits(of: [holder.session], after: 0, through: 60)
        case .barrierAfterDisconnect:
            cell.servers[primary].inbox.append(.disconnected(.client(cell.client)))
            cell.voidPermits(of: [holder.session], after: 0, through: 60)
            expected[2] = nil
        case .expiry:
            cell.tell(keyList(secret(5, time: .zero + .seconds(60)), keys: [8]))
        case .fence:
            cell.fences = FenceList(version: 1, sessions: [holder.session])
            cell.tell(
                ServerOrders(
                    isLeader: true, leader: nil, wantsAllSets: false, configurations: [], drops: [],
                    cuts: [], scrub: cell.scrub, fences: cell.fences, isRemoved: false))
            expected = [.fenced, .fenced, .notServing]
        }
        cell.run(.seconds(1))
        #expect(requests.map { cell.writeReply($0)?.status } == expected)
    }

    @Test("Who may read cuts nothing, and a copy takes permits for both files")
    func sideDoors() {
        var cell = TestCell.visited()
        #expect(cell.use(permit()) == done)
        var cutting = cell.context(truncation: 1, cuts: [Cut(truncation: 1, size: 0)])
        cutting.permits = [permit(.read)]
        #expect(cell.read(cell.primary, cutting)?.status == .outdated)
        var invented = cell.context(showing: permit())
        invented.cuts = [Cut(truncation: 2, size: 0)]
        #expect(cell.use(invented) == refused)
        let new = ChunkID(inode: InodeID(rawValue: 6), index: 0, version: 0)
        func copy(_ source: ChunkContext, _ rights: Rights) -> ChunkStatus? {
            let request = CopyRequest(
                context: cell.context(showing: permit(rights, on: new)), chunk: new, block: 0,
                fileEnd: 0, modified: .zero,
                source: ReadRequest(
                    context: source, chunk: chunk, block: 0, count: 1, backupFrom: nil))
            return cell.status(of: cell.ask(cell.primary, request))
        }
        let reading = cell.context(showing: permit(.read))
        #expect(copy(cell.context(), .all) == .unpermitted)
        #expect(copy(reading, .read) == .unpermitted)
        #expect(copy(cutting, .all) == .notServing)
        (cutting.permits, cutting.cuts) = ([permit()], [Cut(truncation: 1, size: .max)])
        #expect(copy(cutting, .all) != .done)
        #expect(cell.read(cell.primary, reading)?.content(size: data.count) == data)
    }

    @Test("A copy is not made of another read that has its number")
    func sameNumber() {
        var cell = TestCell()
        let extents = (0..<2).map { block in
            var extent = cell.extent(data, block: UInt16(block))
            extent.pages = [Checksum(of: data).value]
            return extent
        }
        #expect(cell.status(of: cell.write(cell.primary, 1, extents)) == .done)
        var read = ReadRequest(
            context: cell.context(), chunk: chunk, block: 0, count: 2, backupFrom: nil)
        let number = cell.ask(cell.primary, read)
        (cell.lastRequest, read.count) = (number - 1, 1)
        let copy = CopyRequest(
            context: cell.context(), chunk: chunk, block: UInt16(Limits.blocksPerChunk - 1),
            fileEnd: 0, modified: .zero, source: read)
        _ = cell.ask(cell.primary, copy)
        cell.run(.seconds(1))
        #expect(cell.use(cell.context()) == done)
    }

    @Test("Whatever numbers a client puts into requests, no server ends, now or at its next start")
    func wild() {
        var cell = TestCell.visited()
        var random = SeededRandom(seed: 3)
        func number<Value: FixedWidthInteger>() -> Value {
            [0, 1, Value(random.below(100)), .max / 2, .max - 3, .max][random.below(6)]
        }
        var successes = 0
        for round in 0..<1_500 {
            var extent = cell.extent(
                data, chunk: UInt32(round / 10), start: UInt32(random.below(9)))
            (extent.fileEnd, extent.modified) = (number(), Timestamp(nanoseconds: number()))
            if random.chance(1, of: 3) { extent.codec = .lz4 }
            var own = holder
            own.session = SessionID(rawValue: UInt64(1 + round / 7))
            var context = cell.context(
                showing: permit(on: extent.chunk, for: own, truncation: .max))
            (context.session, context.truncation) = (own.session, number())
            if random.chance(1, of: 5) {
                context.cuts = [Cut(truncation: number(), size: number())]
            }
            let write = WriteRequest(
                context: context, sequence: RequestNumber(rawValue: number()),
                firstUnacked: RequestNumber(rawValue: number()), extents: [extent])
            let read = ReadRequest(
                context: context, chunk: extent.chunk, block: 0, count: UInt16(random.below(3)),
                backupFrom: RecordNumber(rawValue: number()))
            let copy = CopyRequest(
                context: context, chunk: extent.chunk, block: UInt16(random.below(9)),
                fileEnd: number(), modified: .zero, source: read)
            _ = (cell.ask(random.below(3), read), cell.ask(cell.primary, copy))
            if cell.status(of: cell.ask(cell.primary, write)) == .done { successes += 1 }
        }
        for index in cell.servers.indices {
            cell.kill(index)
            cell.start(index)
        }
        cell.run(.seconds(5))
        #expect(successes > 100 && cell.halted.isEmpty)
        #expect(cell.servers.allSatisfy { $0.set?.hasRot == false })
    }
}
