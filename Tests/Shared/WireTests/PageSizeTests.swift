// The largest reports and orders that the paging rules allow fit one frame.

import Base
import Testing
import Wire

@Suite struct PageSizeTests {
    private static func text(_ length: Int) -> String { String(repeating: "x", count: length) }
    private let address = PeerAddress(network: text(300), socket: text(108), machine: text(64))
    private let set = SetID(rawValue: 1)
    private let disks = (1...UInt64(Limits.members)).map { DiskID(rawValue: $0) }
    private let chunk = ChunkID(inode: .root, index: 0, version: 0)

    private func cuts(_ count: Int) -> [CutOrder] {
        Array(repeating: CutOrder(set: set, chunk: chunk, truncation: 0, from: 0), count: count)
    }
    private func page<Item: Coded>(_ item: Item) -> [Item] {
        repeatElement(item, count: 20_000).prefix(fitting: ServerOrders.bytesPerList)
    }

    @Test("A full page of the largest set reports fits a frame")
    func report() throws {
        let replica = SetReport(
            set: set, disk: disks[0], epoch: .none, members: disks, prepared: .none, hasRot: false,
            isServing: true, stored: 0, chunks: 0,
            learner: LearnerProgress(
                disk: disks[0], durable: .none, isCounted: true, isReady: true),
            silent: disks, slow: (disks + [disks[0]]).map { SlowMember(disk: $0, windows: 1) })
        let frame = ServerReport(
            server: ServerID(rawValue: 1), name: Self.text(300), rack: Self.text(300),
            address: address, disks: [],
            sets: Array(repeating: replica, count: ServerReport.fullPage),
            dropped: Array(repeating: 0, count: 4_096), cut: cuts(4_096), ends: cuts(4_096)
        ).frame()
        // The margin covers the disk report.
        #expect(frame.head.count + (16 << 10) <= Limits.frameHead)
        #expect(try ServerReport(frame).sets.count == ServerReport.fullPage)
    }

    @Test("Orders with every list full fit a frame and decode", arguments: [false, true])
    func orders(isWide: Bool) throws {
        let members = isWide ? disks : [disks[0]]
        let place = isWide ? address : PeerAddress(network: "", socket: "", machine: "")
        let locations = members.map {
            DiskLocation(disk: $0, server: ServerID(rawValue: 1), address: place, isUp: true)
        }
        let current = SetConfiguration(set: set, epoch: .none, primary: disks[0], members: members)
        let drop = DropOrder(
            order: 1, set: set, chunks: Array(repeating: chunk, count: Record.chunksPerDrop))
        let orders = ServerOrders(
            isLeader: true, leader: nil, wantsAllSets: true,
            configurations: page(SetView(configuration: current, locations: locations)),
            drops: Array(repeating: drop, count: ServerOrders.dropsPerPage),
            cuts: cuts(ServerOrders.cutsPerPage), ends: cuts(ServerOrders.cutsPerPage),
            fills: page(FillOrder(set: set, epoch: .none, learner: locations[0])),
            discards: page(current),
            fences: FenceList(version: 1, sessions: Array(repeating: .none, count: Limits.fences)))
        // The margin covers the addresses of the masters.
        #expect(orders.frame().head.count + (16 << 10) <= Limits.frameHead)
        #expect(try ServerOrders(orders.frame()) == orders)
    }
}
