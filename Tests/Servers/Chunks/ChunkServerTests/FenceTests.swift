// Sessions that expired write no more (C16).

import Base
import ChunkServer
import Testing
import Wire

@Suite struct FenceTests {
    private let data = [UInt8](repeating: 7, count: 1_000)
    private let session = SessionID(rawValue: 3)

    private func status(
        _ cell: inout TestCell, _ sequence: UInt64, _ session: SessionID
    ) -> ChunkStatus? {
        var context = cell.context()
        context.session = session
        let request = cell.write(cell.primary, sequence, [cell.extent(data)], context)
        cell.run(.milliseconds(300))
        return cell.writeReply(request)?.status
    }

    @Test("A fenced session is refused, also by a new primary whose masters have forgotten it")
    func refusal() throws {
        var cell = TestCell()
        var got = status(&cell, 1, session)
        #expect(got == .done)
        cell.fences = FenceList(version: 1, sessions: [session])
        cell.run(.seconds(1))
        got = status(&cell, 2, session)
        #expect(got == .fenced)
        // What was answered before is not answered again either.
        got = status(&cell, 1, session)
        #expect(got == .fenced)
        got = status(&cell, 1, SessionID(rawValue: 4))
        #expect(got == .done)
        // Every copy has it in its log.
        cell.fences = FenceList()
        for index in cell.servers.indices {
            cell.kill(index)
            cell.start(index)
        }
        cell.run(.seconds(5))
        got = status(&cell, 2, session)
        #expect(got == .fenced)
        got = status(&cell, 2, SessionID(rawValue: 4))
        #expect(got == .done)
    }

    @Test("A session that never wrote to the set is refused too, and costs no record there")
    func unknown() throws {
        var cell = TestCell()
        var got = status(&cell, 1, session)
        #expect(got == .done)
        let before = try #require(cell.servers[cell.primary].set?.prepared)
        cell.fences = FenceList(version: 1, sessions: [SessionID(rawValue: 9)])
        cell.run(.seconds(1))
        got = status(&cell, 1, SessionID(rawValue: 9))
        #expect(got == .fenced)
        #expect(cell.servers[cell.primary].set?.prepared == before)
    }

    @Test("Nobody counts on a list while a write that was numbered without it is on its way")
    func settled() throws {
        var cell = TestCell()
        var got = status(&cell, 1, session)
        #expect(got == .done)
        let backup = (cell.primary + 1) % cell.servers.count
        cell.kill(backup)
        got = status(&cell, 2, session)
        #expect(got == nil)
        cell.fences = FenceList(version: 1, sessions: [session])
        cell.run(.seconds(1))
        #expect(cell.servers[cell.primary].fences == 0)
        got = status(&cell, 3, session)
        #expect(got == .fenced)
        cell.start(backup)
        cell.run(.seconds(5))
        #expect(cell.servers[cell.primary].fences == 1)
    }

    @Test("A server without the list that its masters have becomes the primary of nothing")
    func listFirst() throws {
        var cell = TestCell()
        cell.fences = FenceList(version: 5)
        cell.raiseEpoch()
        cell.run(.seconds(2))
        #expect(cell.servers.allSatisfy { $0.set?.epoch != cell.configuration?.epoch })
        cell.fences = FenceList(version: 5, sessions: [session])
        cell.run(.seconds(2))
        let got = status(&cell, 1, session)
        #expect(got == .fenced)
        #expect(cell.servers[cell.primary].set?.epoch == cell.configuration?.epoch)
    }

    @Test("A receipt for a list waits for a stalled write, however long that takes")
    func receipt() {
        var cell = TestCell()
        cell.deaf = cell.server((cell.primary + 1) % 3)
        #expect(status(&cell, 1, session) == nil)
        let barrier = Timestamp.zero + .seconds(1)
        cell.announceVolumes(lastBarrier: barrier)
        cell.fences = FenceList(version: 1, sessions: [session])
        cell.run(.seconds(2))
        #expect(cell.servers[cell.primary].receipt == VolumeReceipt())
        cell.run(Limits.evictionGrace)
        #expect(cell.servers[cell.primary].fences == 1)
        #expect(cell.servers[cell.primary].receipt == VolumeReceipt(lastBarrier: barrier))
        let partial = PartialReceipt(lastBarrier: barrier, fences: 1, excepted: [TestCell.set])
        #expect(cell.servers[cell.primary].partialReceipt == partial)
        cell.deaf = nil
        cell.run(.seconds(5))
        #expect(cell.servers[cell.primary].receipt.fences == 1)
    }

    @Test("A backup that has missed the commit of an ended session's write answers no read")
    func lastWrite() {
        var cell = TestCell()
        let (backup, other) = ((cell.primary + 1) % 3, (cell.primary + 2) % 3)
        cell.deaf = cell.server(other)
        #expect(status(&cell, 1, session) == nil)
        #expect(cell.read(backup, allowsBackup: true)?.status == .done)
        cell.fences = FenceList(version: 1, sessions: [session])
        cell.run(.seconds(2))
        cell.deaf = cell.server(backup)
        cell.run(.seconds(5))
        #expect(cell.read(backup, allowsBackup: true)?.status == .notServing)
        cell.deaf = nil
        cell.run(.seconds(5))
        #expect(cell.read(other, allowsBackup: true)?.content(size: data.count) == data)
    }
}
