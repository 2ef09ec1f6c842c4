// What a chunk server refuses, cuts, drops and confirms.

import Base
import ChunkServer
import LogStore
import Node
import Testing
import Wire

@Suite struct ChunkServerRequestTests {
    private let data = [UInt8](repeating: 7, count: 1_000)

    private func status(_ cell: inout TestCell, _ request: UInt64) -> ChunkStatus? {
        cell.run(.milliseconds(100))
        return cell.writeReply(request)?.status
    }

    @Test("Wrong set, epoch, checksum and session are told apart")
    func refusals() throws {
        var cell = TestCell()
        var context = cell.context()
        context.set = SetID(rawValue: 77)
        let unknown = cell.write(cell.primary, 1, [cell.extent(data)], context)
        let status1 = status(&cell, unknown)
        #expect(status1 == .unknownSet)
        let old = cell.write(
            cell.primary, 1, [cell.extent(data)], cell.context(epoch: Epoch.none))
        let status2 = status(&cell, old)
        #expect(status2 == .staleEpoch)
        let ahead = cell.write(
            cell.primary, 1, [cell.extent(data)], cell.context(epoch: Epoch(rawValue: 9)))
        let status3 = status(&cell, ahead)
        #expect(status3 == .notServing)
        var extent = cell.extent(data)
        extent.stored = Checksum(value: 1)
        let wrong = cell.write(cell.primary, 1, [extent])
        let status4 = status(&cell, wrong)
        #expect(status4 == .invalid)
        context = cell.context()
        context.session = .none
        let nobody = cell.write(cell.primary, 1, [cell.extent(data)], context)
        let status5 = status(&cell, nobody)
        #expect(status5 == .invalid)
        let garbage = cell.lastRequest + 1
        cell.lastRequest = garbage
        cell.servers[cell.primary].inbox.append(
            .frame(
                from: .client(cell.client),
                Frame(kind: .writeRequest, request: garbage, head: [1, 2, 3])))
        let status6 = status(&cell, garbage)
        #expect(status6 == .invalid)
    }

    @Test("A restarted disk serves a shard without a leader, an epoch or a lease (E7)")
    func shardWithoutEpoch() {
        var cell = TestCell()
        let (primary, context) = (cell.primary, cell.context())
        var extent = cell.extent(data)
        extent.chunk = ChunkID(shardOf: StripeID(rawValue: 1 << 32), in: TestCell.set)
        let write = cell.write(primary, 1, [extent])
        #expect(status(&cell, write) == .done)
        cell.isLeaderUnreachable = true
        for server in 0..<3 { cell.kill(server) }
        cell.start(primary)
        cell.run(.seconds(1))
        let request = cell.ask(
            primary,
            ReadRequest(context: context, chunk: extent.chunk, block: 0, count: 1, backupFrom: nil))
        cell.run(.seconds(1))
        let reply = cell.replies[request]?.last.flatMap { try? ReadReply($0) }
        #expect(reply?.status == .done && reply?.pieces.first?.extent.payload == data[...])
    }

    @Test("No replica acknowledges a write to a chunk that another set has on its disk")
    func chunkInTwoSets() {
        var cell = TestCell()
        let (primary, backup) = (cell.primary, (cell.primary + 1) % 3)
        let disk = cell.disk(backup)
        var other = cell.context()
        other.set = SetID(rawValue: 10)
        let single = SetConfiguration(
            set: other.set, epoch: other.epoch, primary: disk, members: [disk])
        let orders = ServerOrders(
            isLeader: true, leader: nil, wantsAllSets: false,
            configurations: [SetView(configuration: single, locations: [])], drops: [], cuts: [],
            scrub: cell.scrub, fences: cell.fences, isRemoved: false)
        cell.servers[backup].inbox.append(.frame(from: .master(TestCell.leader), orders.frame()))
        cell.run(.seconds(1))
        let first = cell.write(primary, 1, [cell.extent(data, chunk: 1)])
        let second = cell.write(backup, 1, [cell.extent(data)], other)
        cell.run(.seconds(1))
        #expect([first, second].map { cell.writeReply($0)?.status } == [.done, .done])

        let atPrimary = cell.write(backup, 2, [cell.extent(data, chunk: 1)], other)
        let atBackup = cell.write(primary, 2, [cell.extent([1, 2, 3])])
        cell.run(.seconds(20))
        #expect(cell.writeReply(atPrimary)?.status == .invalid)
        #expect(cell.writeReply(atBackup) == nil)
        #expect(cell.servers[primary].set?.silent == [disk])
        #expect(cell.alarms.map { $0.contains("another set") } == [true])

        cell.configuration = SetConfiguration(
            set: TestCell.set, epoch: other.epoch.next, primary: cell.disk(primary),
            members: cell.servers.indices.map(cell.disk).filter { $0 != disk })
        cell.run(.seconds(20))
        #expect(cell.writeReply(atBackup)?.status == .done)
        let (written, kept) = (cell.read(primary), cell.read(backup, other))
        #expect(written?.content(size: 3) == [1, 2, 3])
        #expect(kept?.content(size: data.count) == data)
    }

    @Test("A lost set refuses to read a chunk that it lacks, which is no hole (C29)")
    func lostSet() {
        var cell = TestCell()
        #expect(cell.read(cell.primary)?.status == .done)
        cell.raiseEpoch()
        cell.configuration?.isLost = true
        cell.run(.seconds(1))
        #expect(cell.read(cell.primary)?.status == .damaged)
    }

    @Test("A cut that the primary has not seen is logged before the write that carries it")
    func cutBeforeWrite() throws {
        var cell = TestCell()
        _ = cell.write(cell.primary, 1, [cell.extent(data)])
        cell.run(.milliseconds(100))
        let context = cell.context(truncation: 1, cuts: [Cut(truncation: 1, size: 400)])
        // Two in a row carry the same cut: the second must not cut the first.
        let first = cell.write(
            cell.primary, 2, [cell.extent([9, 9], start: 600)], context)
        let second = cell.write(
            cell.primary, 3, [cell.extent([8, 8], start: 700)], context)
        let status7 = status(&cell, first)
        #expect(status7 == .done)
        let status8 = status(&cell, second)
        #expect(status8 == .done)
        var expected = Array(data[..<400]) + [UInt8](repeating: 0, count: 600)
        expected.replaceSubrange(600..<602, with: [9, 9])
        expected.replaceSubrange(700..<702, with: [8, 8])
        let reply = cell.read(cell.primary, context)
        #expect(reply?.content(size: 1_000) == expected)
        let late = cell.write(cell.primary, 4, [cell.extent(data)])
        let status9 = status(&cell, late)
        #expect(status9 == .outdated)
        let read10 = cell.read(cell.primary)
        #expect(read10?.status == .outdated)
    }

    @Test("A read that carries a cut sees it; a backup that lacks it sends the reader away")
    func cutBeforeRead() throws {
        var cell = TestCell()
        _ = cell.write(cell.primary, 1, [cell.extent(data)])
        cell.run(.milliseconds(100))
        let context = cell.context(truncation: 1, cuts: [Cut(truncation: 1, size: 400)])
        let backup = (cell.primary + 1) % 3
        let read11 = cell.read(backup, allowsBackup: true, context)
        #expect(read11?.status == .notPrimary)
        let expected = Array(data[..<400]) + [UInt8](repeating: 0, count: 600)
        let read12 = cell.read(cell.primary, context)
        #expect(read12?.content(size: 1_000) == expected)
        let copy = cell.read(backup, allowsBackup: true, context)
        #expect(copy?.content(size: 1_000) == expected)
    }

    @Test("A backup returns no truncated bytes before it learns that their cut is committed (C13)")
    func confirmedCut() throws {
        var cell = TestCell()
        _ = cell.write(cell.primary, 1, [cell.extent(data)])
        cell.run(.seconds(1))
        let chunk = cell.extent(data).chunk
        cell.cuts = [CutOrder(set: TestCell.set, chunk: chunk, truncation: 1, from: 400)]
        for _ in 0..<2_000 where cell.confirmedCuts.isEmpty { cell.run(.milliseconds(1)) }
        try #require(cell.confirmedCuts == cell.cuts)
        let (backup, context) = ((cell.primary + 1) % 3, cell.context(truncation: 1))
        let early = cell.read(backup, allowsBackup: true, context)
        #expect(early?.status == .notPrimary)
        let later = cell.read(backup, allowsBackup: true, context)
        #expect(later?.pieces.map(\.visible) == [400])
    }

    @Test("Ordered cuts and drops are carried out once and confirmed when they are committed")
    func orders() throws {
        var cell = TestCell()
        _ = cell.write(cell.primary, 1, [cell.extent(data), cell.extent(data, block: 1)])
        _ = cell.write(cell.primary, 3, [cell.extent(data, chunk: 1)])
        cell.run(.milliseconds(100))
        let chunk = cell.extent(data).chunk
        cell.cuts = [CutOrder(set: TestCell.set, chunk: chunk, truncation: 1, from: 10)]
        cell.drops = [
            DropOrder(order: 5, set: TestCell.set, chunks: [cell.extent(data, chunk: 1).chunk])
        ]
        cell.run(.seconds(1))
        #expect(cell.confirmedCuts == cell.cuts)
        #expect(cell.droppedOrders == [5])
        // Masters that were loaded from a dump may still know the chunk (decision 0014).
        let loaded = cell.context(truncation: Limits.loadedTruncations)
        let lost = cell.write(cell.primary, 8, [cell.extent(data, chunk: 1)], loaded)
        let status8 = status(&cell, lost)
        #expect(status8 == .invalid)
        let read8 = cell.read(cell.primary, chunk: 1, loaded)
        #expect(read8?.status == .damaged)
        let context = cell.context(truncation: 1)
        let read13 = cell.read(cell.primary, context)
        #expect(read13?.pieces.first?.visible == 10)
        let read14 = cell.read(cell.primary, block: 1, context)
        #expect(read14?.pieces.isEmpty == true)
        cell.run(.seconds(1))
        for server in cell.servers { #expect(server.set?.stored == 1_000) }
        // Two writes, one more, a trim and a drop: nothing was logged twice.
        let next = cell.write(cell.primary, 9, [cell.extent(data, block: 3)], context)
        let status15 = status(&cell, next)
        #expect(status15 == .done)
        #expect(cell.writeReply(next)?.number == RecordNumber(rawValue: 6))
    }

    @Test("The primary finds how far content goes on without a gap, after all that is under way")
    func ends() throws {
        var cell = TestCell()
        let whole = [UInt8](repeating: 1, count: Limits.block)
        let extents = [
            cell.extent(data, start: 900), cell.extent(data), cell.extent(data, block: 1),
            cell.extent(whole, chunk: 1), cell.extent(data, chunk: 1, block: 1),
            cell.extent(data, chunk: 2, start: 50),
        ]
        cell.ends = [10, UInt32(Limits.block), 0, 7].enumerated().map { index, from in
            let chunk = cell.extent(data, chunk: UInt32(index)).chunk
            return CutOrder(set: TestCell.set, chunk: chunk, truncation: 0, from: from)
        }
        _ = cell.write(cell.primary, 1, extents)
        cell.run(.seconds(1))
        let found = cell.foundEnds.sorted { $0.chunk < $1.chunk }.map(\.from)
        #expect(found == [1_900, UInt32(Limits.block) + 1_000, 0, 7])
    }

    @Test("A full disk refuses writes with noSpace before they have a number; drops go on")
    func fullDisk() throws {
        var cell = TestCell(capacity: 8 << 20)
        var sequence: UInt64 = 0
        var refused: UInt64?
        while refused == nil, sequence < 400 {
            sequence += 1
            let block = [UInt8](repeating: UInt8(sequence % 251), count: Limits.block)
            let extent = cell.extent(
                block, chunk: 1 + UInt32(sequence) / 1_000, block: UInt16(sequence))
            let request = cell.write(cell.primary, sequence, [extent])
            if status(&cell, request) == .noSpace { refused = request }
        }
        #expect(refused != nil)
        #expect(sequence > 30)
        #expect(cell.halted.isEmpty)
        cell.drops = [
            DropOrder(order: 1, set: TestCell.set, chunks: [cell.extent(data, chunk: 1).chunk])
        ]
        cell.run(.seconds(1))
        #expect(cell.droppedOrders == [1])
        #expect(cell.halted.isEmpty)
    }

    @Test("A connection may have a bounded number of requests open (S10)")
    func boundedRequests() throws {
        var cell = TestCell()
        cell.kill((cell.primary + 1) % 3)
        var last: UInt64 = 0
        for sequence in 1...UInt64(Limits.requestsPerConnection) + 1 {
            last = cell.write(cell.primary, sequence, [cell.extent([1])])
        }
        let status16 = status(&cell, last)
        #expect(status16 == .busy)
        #expect(cell.writeReply(last - 1) == nil)
    }
}
