// The log that a release without some of today's commands has left on a master's disk.

import Base
import Consensus
import LogStore
import MasterState
import Node
import Testing
import Wire

extension MasterGroup {
    /// Replaces the disk of the only master with one whose log has this format and these commands.
    func start(onLogOfFormat format: UInt16, _ actions: [Command.Action]) throws {
        let (time, id) = (Timestamp(nanoseconds: now.nanoseconds), MasterID(rawValue: 1))
        let all = (format > 0 ? [.raise(format: format)] : []) + actions
        var batch = ByteWriter()
        batch.write(UInt32(all.count))
        for action in all { Command(time: time, action: action).encode(into: &batch) }
        let records = try Self.records(choosing: batch.bytes, at: time)

        var disk = MemoryDisk()
        var log = SegmentLog(
            LogConfiguration(
                cell: CellID(high: 1, low: 2), owner: .master(id), disk: DiskID(rawValue: 100),
                segmentSize: 4 << 20, hasCheckpoints: true))
        var outputs = log.start(disk.inventory)
        while !outputs.isEmpty {
            switch outputs.removeFirst() {
            case .disk(let effect):
                let result = disk.perform(effect)
                outputs += log.completed(effect.operation, try #require(result), now: now)
            case .identified: outputs += log.replay(from: nil)
            case .ready:
                for record in records {
                    var header = ByteWriter()
                    record.encodeHeader(into: &header)
                    _ = log.append(
                        kind: LogRecordKind(rawValue: 1), header: header.bytes,
                        payload: record.payload)
                }
            default: break
            }
            if outputs.isEmpty { outputs = log.flush(now: now) }
        }
        try #require(log.durable.rawValue == records.count)
        start(on: [disk])
    }

    /// The records that a single master writes for its election and for one entry.
    private static func records(choosing batch: [UInt8], at time: Timestamp) throws -> [PaxosRecord]
    {
        let address = PeerAddress(network: "127.0.0.1:9000", socket: "", machine: "")
        let master = MasterMember(id: MasterID(rawValue: 1), address: address)
        var (now, records) = (Instant.zero, [PaxosRecord]())
        var node = PaxosNode(
            id: master.id, disk: DiskID(rawValue: 100), members: Membership(founders: [master]),
            records: [], hasRot: false, seed: 1, now: now)
        func step(_ event: PaxosEvent) {
            var last: PaxosTicket?
            for case .persist(let record, let ticket) in node.step(event, now: now) {
                records.append(record)
                last = ticket
            }
            if let last { step(.persisted(through: last)) }
        }
        for _ in 0..<1_000 where !node.isOpen {
            now = now + .milliseconds(10)
            step(.tick(time))
        }
        try #require(node.isOpen)
        step(.propose(PaxosTag(rawValue: 1), batch))
        return records
    }
}

extension FakeServer {
    /// The command that adds this server to a cell.
    var registration: Command.Action {
        let record = ServerRecord(id: id, name: report.name, rack: "", address: report.address)
        let own = DiskRecord(
            id: disk, server: id, incarnation: Incarnation(rawValue: incarnation),
            capacity: 100 << 30)
        return .registerServer(record, disks: [own])
    }
}
