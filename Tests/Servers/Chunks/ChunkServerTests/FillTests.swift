// Fills write only blocks that a layer lacks (V4), and scrub keeps an absent block absent.

import Base
import ChunkServer
import LogStore
import Node
import Testing
import Wire

private let old = [UInt8](repeating: 1, count: 1_000)
private let new = [UInt8](repeating: 2, count: 1_000)

extension TestCell {
    fileprivate mutating func fill(
        _ extents: [Extent], needsChunk: Bool = false, since: UInt64 = 0,
        _ context: ChunkContext? = nil
    ) -> UInt64 {
        let unused = RequestNumber(rawValue: 0)
        let write = WriteRequest(
            context: context ?? self.context(), sequence: RequestNumber(rawValue: since),
            firstUnacked: unused,
            extents: extents)
        return ask(primary, FillRequest(write, needsChunk: needsChunk))
    }
    fileprivate mutating func write(
        _ sequence: UInt64, _ extents: [Extent], after fill: OverlayWrite.Fill
    ) -> UInt64 {
        let write = WriteRequest(
            context: context(), sequence: RequestNumber(rawValue: sequence),
            firstUnacked: RequestNumber(rawValue: 1), extents: extents)
        return ask(primary, OverlayWrite(write, fill: fill))
    }
    fileprivate mutating func status(of request: UInt64) -> ChunkStatus? {
        run(.milliseconds(100))
        return writeReply(request)?.status
    }
    fileprivate mutating func content(block: UInt16) -> [UInt8]? {
        read(primary, block: block)?.content(from: block, size: old.count)
    }
    /// The blocks that a member has.
    fileprivate mutating func blocks(on index: Int) -> [Int]? {
        guard let reply = read(index, count: 0, allowsBackup: true), reply.status == .done else {
            return nil
        }
        return reply.stored.indices.filter { reply.stored[$0] > 0 }
    }
    mutating func announceVolumes(lastBarrier: Timestamp = .zero) {
        let notice = PermitNotice(
            previous: lastBarrier, lastBarrier: lastBarrier, sessions: [], wantsReceipt: true
        ).frame()
        for index in servers.indices {
            servers[index].inbox.append(.frame(from: .master(Self.leader), notice))
        }
    }
}

@Suite struct FillTests {
    @Test("A fill skips blocks with committed content, and a repetition changes nothing")
    func committed() {
        var cell = TestCell()
        #expect(cell.status(of: cell.write(cell.primary, 1, [cell.extent(new)])) == .done)
        #expect(
            cell.status(of: cell.fill([cell.extent(old), cell.extent(old, block: 1)])) == .done)
        #expect(cell.status(of: cell.fill([cell.extent(new, block: 1)])) == .done)
        #expect(cell.content(block: 0) == new && cell.content(block: 1) == old)
    }

    @Test("A fill skips a block whose write is not committed, and is answered after that write")
    func prepared() {
        var cell = TestCell()
        let write = cell.write(cell.primary, 1, [cell.extent(new)])
        let fill = cell.fill([cell.extent(old)])
        #expect(cell.status(of: fill) == .done)
        #expect(cell.content(block: 0) == new)
        #expect(cell.writeReply(fill)?.number ?? .none > cell.writeReply(write)?.number ?? .none)
    }

    @Test("A fill that was read before a truncation is outdated, and one after it brings its cut")
    func truncated() {
        var cell = TestCell()
        #expect(cell.status(of: cell.write(cell.primary, 1, [cell.extent(new)])) == .done)
        let cut = cell.context(truncation: 1, cuts: [Cut(truncation: 1, size: 10)])
        #expect(cell.status(of: cell.fill([cell.extent(old)], cut)) == .done)
        #expect(cell.read(cell.primary, cut)?.pieces.map(\.visible) == [10])
        #expect(cell.status(of: cell.fill([cell.extent(old, block: 1)])) == .outdated)
    }

    @Test("Overlay writes share the first fill, whether or not it is committed")
    func overlays() {
        var cell = TestCell()
        let fill = OverlayWrite.Fill.content(cell.extent(old))
        _ = cell.write(1, [cell.extent([7])], after: fill)
        #expect(cell.status(of: cell.write(2, [cell.extent([8], start: 1)], after: fill)) == .done)
        #expect(cell.status(of: cell.write(3, [cell.extent([9], start: 2)], after: fill)) == .done)
        #expect(cell.content(block: 0) == [7, 8, 9] + old.dropFirst(3))
    }

    @Test("An overlay write that is malformed, unfilled or outdated changes nothing")
    func refusedOverlays() {
        var cell = TestCell()
        let (first, second) = (cell.extent(new), cell.extent(new, block: 1))
        #expect(cell.status(of: cell.write(1, [first, second], after: .omitted)) == .invalid)
        for fill in [second, cell.extent(old, chunk: 1), cell.extent(old, start: 1)] {
            #expect(cell.status(of: cell.write(1, [first], after: .content(fill))) == .invalid)
        }
        #expect(cell.status(of: cell.write(1, [first], after: .omitted)) == .damaged)
        #expect(cell.blocks(on: cell.primary) == [])
        let cut = cell.context(truncation: 1, cuts: [Cut(truncation: 1, size: 10)])
        #expect(cell.status(of: cell.fill([cell.extent([1])], cut)) == .done)
        #expect(cell.status(of: cell.write(1, [second], after: .content(second))) == .outdated)
    }

    @Test("A late fill does not revive a deleted chunk")
    func dropped() {
        var cell = TestCell()
        let extent = cell.extent(old)
        #expect(cell.status(of: cell.fill([extent], needsChunk: true)) == .outdated)
        #expect(cell.status(of: cell.fill([extent])) == .done)
        #expect(cell.status(of: cell.fill([cell.extent(old, block: 1)], needsChunk: true)) == .done)
        cell.drops = [DropOrder(order: 1, set: TestCell.set, chunks: [extent.chunk])]
        cell.run(.seconds(2))
        #expect(cell.status(of: cell.fill([extent])) == .outdated)
        #expect(cell.blocks(on: cell.primary) == [])
    }

    @Test("An empty chunk is filled only while the set would remember its deletion")
    func forgotten() {
        var cell = TestCell()
        #expect(cell.status(of: cell.fill([cell.extent(old)], needsChunk: true, since: 1)) == .done)
        let extents = (0..<64).map { cell.extent([1], chunk: 1, block: $0) }
        for round in 0..<64 as Range<UInt64> {
            #expect(cell.status(of: cell.write(cell.primary, 1 + round * 64, extents)) == .done)
        }
        let late = [cell.extent(old, chunk: 2)]
        #expect(cell.status(of: cell.fill(late, needsChunk: true, since: 1)) == .outdated)
        #expect(cell.status(of: cell.fill(late, needsChunk: true, since: 4_000)) == .done)
    }

    @Test("A fill with two chunks, or with two extents of one block, is invalid")
    func malformed() {
        var cell = TestCell()
        for second in [cell.extent(old, start: 2_000), cell.extent(old, chunk: 1, block: 1)] {
            #expect(cell.status(of: cell.fill([cell.extent(old), second])) == .invalid)
        }
    }

    @Test("On a full disk, a fill uses the reserve only within the claim of a merge")
    func reserve() {
        var cell = TestCell(count: 1, capacity: 12 << 20)
        let bytes = [UInt8](repeating: 1, count: Limits.block)
        func status(of request: UInt64) -> ChunkStatus? {
            for _ in 0..<300 where cell.writeReply(request) == nil { cell.run(.milliseconds(100)) }
            return cell.writeReply(request)?.status
        }
        let refusal = (1..<UInt16(200)).lazy.map {
            status(of: cell.write(cell.primary, UInt64($0), [cell.extent(bytes, block: $0)]))
        }.first { $0 != .done }
        #expect(refusal == .noSpace)
        #expect(status(of: cell.fill([cell.extent(bytes)])) == .noSpace)

        func claim(_ count: Int, chunk: UInt32 = 0) -> ChunkStatus? {
            let target = cell.extent(bytes, chunk: chunk).chunk
            return status(
                of: cell.ask(cell.primary, ReserveRequest(chunk: target, bytes: UInt32(count))))
        }
        func merge(block: UInt16) -> ChunkStatus? {
            status(of: cell.fill([cell.extent(bytes, block: block)], needsChunk: true))
        }
        #expect(claim(12 << 20) == .noSpace && merge(block: 0) == .noSpace)
        #expect(claim(Limits.block) == .done)
        // The claim is not for a writer's fills, and covers one block.
        #expect(status(of: cell.fill([cell.extent(bytes)])) == .noSpace)
        #expect(merge(block: 0) == .done && merge(block: 500) == .noSpace)
        let refused = (1..<UInt32(64)).first { claim(4 * Limits.block, chunk: $0) == .busy }
        #expect(refused ?? 0 > 1)
        #expect(claim(0, chunk: 1) == .done && claim(4 * Limits.block, chunk: 100) == .done)
    }

    @Test("A lost block is copied as lost, and the block map lists it")
    func lost() {
        var cell = TestCell()
        let chunk = cell.extent(old).chunk
        let lost = Extent(lost: chunk, block: 3, start: 0, length: UInt32(Limits.block))
        #expect(cell.status(of: cell.write(cell.primary, 1, [lost])) == .invalid)
        #expect(cell.status(of: cell.fill([lost])) == .done)
        #expect(cell.blocks(on: cell.primary) == [3])
        let reply = cell.read(cell.primary, block: 3)
        #expect(reply?.status == .damaged && reply?.pieces.map(\.extent.codec) == [.lost])
    }

    @Test("Scrub does not write zeros over a block that most members lack", arguments: [0, 1])
    func scrubbed(offset: Int) {
        var cell = TestCell()
        let odd = (cell.primary + offset) % 3
        let zeros = cell.extent([UInt8](repeating: 0, count: 100), block: 1)
        _ = cell.write(cell.primary, 1, [cell.extent(old), zeros])
        cell.run(.seconds(1))
        let cut = cell.context(truncation: 1, cuts: [Cut(truncation: 1, size: 54_321)])
        _ = cell.write(cell.primary, 3, [cell.extent(new, block: 2)], cut)
        cell.run(.seconds(1))
        // One member replays the truncation with another offset.
        cell.kill(odd)
        #expect(cell.servers[odd].disk.forge(header: 54_321, as: 100_000) == 1)
        cell.start(odd)
        cell.run(.seconds(3))
        func blocks(_ index: Int) -> [Bool]? {
            let reply = cell.read(index, count: 0, allowsBackup: true, cell.context(truncation: 1))
            return reply?.stored.prefix(3).map { $0 > 0 }
        }
        #expect(blocks(odd) == [true, true, true])
        cell.announceVolumes()
        cell.scrub.start(asRun: 1)
        cell.run(.seconds(20))
        #expect(cell.alarms.contains { $0.contains("copies differ") })
        for index in cell.servers.indices { #expect(blocks(index) == [true, false, true]) }
        cell.kill(odd)
        cell.start(odd)
        cell.run(.seconds(3))
        #expect(blocks(odd) == [true, false, true])
    }
}
