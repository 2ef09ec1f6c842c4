// Rebuilds the masters' state from an archive: its newest complete checkpoint, and the entries that
// continue that checkpoint's hash chain.

package import Base
import Consensus
package import MasterState

package struct RecoveredState {
    package let archive: ArchiveID
    package private(set) var state: MasterState
    package private(set) var slot: Slot
    private var hash: ShortHash
    private var masters: KnownMasters
    /// The highest restore count found on the disks.
    private let restores: UInt32

    /// Returns nil if the disks have no complete checkpoint of the archive. Throws if intact data
    /// cannot be decoded, which means that a later release wrote it.
    package init?(_ archive: ArchiveCatalog.Archive, _ catalog: inout ArchiveCatalog)
        throws(DecodeError)
    {
        var found: (plan: CheckpointPlan, state: MasterState)?
        let slots = Set(archive.chunks.map(\.place.checkpoint)).subtracting([.none])
        for slot in slots.sorted(by: >) where found == nil {
            found = try Self.checkpoint(slot, of: archive, &catalog)
        }
        guard let plan = found?.plan, let loaded = found.take()?.state else { return nil }
        (self.archive, restores) = (archive.id, catalog.restores)
        (state, slot, hash) = (loaded, plan.slot, plan.entry)
        masters = try KnownMasters(decoding: plan.head)
        for chunk in archive.chunks where chunk.place.isLog {
            for entry in catalog.entries(in: chunk.location)
            where entry.slot == slot.next && entry.previous == hash {
                try apply(entry)
            }
        }
    }

    private static func checkpoint(
        _ slot: Slot, of archive: ArchiveCatalog.Archive, _ catalog: inout ArchiveCatalog
    ) throws(DecodeError) -> (CheckpointPlan, MasterState)? {
        var (decoder, blocks) = (CheckpointDecoder(), [CheckpointPlan.Block]())
        for chunk in archive.chunks where chunk.place.checkpoint == slot {
            // A record that moved to another set may exist twice.
            for record in catalog.records(in: chunk.location)
            where record.place.first == blocks.count {
                if record.kind == .plan {
                    let plan = try CheckpointPlan(decoding: record.content[...])
                    return plan.blocks == blocks ? (plan, try decoder.finish()) : nil
                }
                if record.kind == .root {
                    var reader = ByteReader(record.content)
                    let root = try ShortHash(from: &reader)
                    var plan = try CheckpointPlan(decoding: reader.take(reader.remaining))
                    plan.blocks = blocks
                    return plan.mark.root == root ? (plan, try decoder.finish()) : nil
                }
                blocks.append(CheckpointPlan.Block(record.content))
                try decoder.add(record.content[...])
            }
        }
        return nil
    }

    private mutating func apply(_ entry: PaxosEntry) throws(DecodeError) {
        switch entry.content {
        case .begin(let time): _ = state.apply(Command(begin: entry.ballot, time), slot: entry.slot)
        case .members(let next): masters.follow(next, entry.slot, entry.hash)
        case .commands(let bytes):
            var reader = ByteReader(bytes)
            for _ in 0..<(try reader.read(UInt32.self)) {
                _ = state.apply(try Command(from: &reader), slot: entry.slot)
            }
            try reader.finish()
        }
        (slot, hash) = (entry.slot, entry.hash)
    }

    /// Passes the parts of a dump file to `write`. If the cell was restored after this archive, the
    /// dump skips the identifiers of those restores (S8).
    package func writeDump(of cell: CellID, at time: Timestamp, _ write: ([UInt8]) -> Void)
        throws(DumpFault)
    {
        var (state, masters) = (state, masters)
        while state.restore.count < restores {
            if let reason = state.startOver(at: slot) { throw .exhausted(reason) }
            masters = masters.loaded(by: masters.membership.members, slot, hash)
        }
        let plan = CheckpointPlan(
            slot: slot, entry: hash, head: masters.bytes, blocks: state.blocks)
        write(DumpHeader(cell: cell, plan: plan, written: time).bytes + plan.bytes)
        state.forEachBlock(write)
    }
}
