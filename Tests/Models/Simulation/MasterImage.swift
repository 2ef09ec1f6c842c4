// Builds the disks of masters that start from a prepared state, without running a log.

import Base
import Consensus
import LogStore
import Master
import MasterState

extension MetadataDump {
    init(bytes: [UInt8]) throws(DumpFault) {
        var rest = bytes[...]
        try self.init { count in
            defer { rest = rest.dropFirst(count) }
            return Array(rest.prefix(count))
        }
    }

    /// The dump of a state whose commands were all applied in slot 1.
    init(of state: MasterState, cell: CellID, masters: [MasterMember]) throws(DumpFault) {
        var head = ByteWriter(capacity: 0)
        Membership(founders: masters).encode(into: &head)
        ConfigurationStart(first: 1).encode(into: &head)
        var plan = CheckpointPlan(slot: Slot(rawValue: 1), entry: .none, head: head.bytes)
        var encoder = CheckpointEncoder(state)
        var blocks: [UInt8] = []
        encoding: while true {
            switch encoder.advance(items: Limits.checkpointItems) {
            case .more: break
            case .block(let block):
                plan.blocks.append(.init(length: UInt32(block.count), hash: ShortHash(of: block)))
                blocks += block
            case .end: break encoding
            }
        }
        let header = DumpHeader(cell: cell, plan: plan, written: .zero)
        try self.init(bytes: header.bytes + plan.bytes + blocks)
    }
}

extension MasterFolder {
    /// Writes the folder to an empty disk. Returns the reason if that fails.
    mutating func write(to disk: inout SimDisk, at now: Instant) -> String? {
        var effects = start()
        while !effects.isEmpty {
            let effect = effects.removeFirst()
            disk.issue(effect)
            guard let result = disk.complete(effect.operation, at: now) else { break }
            effects += completed(effect.operation, result)
        }
        return isDone ? nil : failure ?? "the checkpoint is incomplete"
    }
}
