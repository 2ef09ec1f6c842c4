// Creates a master's directory from a dump. The directory gets an empty log, and the dump's state
// as its first checkpoint. The master then starts normally, without any Paxos promise.
//
//   identified ─► blocks, one after the other ─► manifest ─► done
//
// Invariant: the directory has no valid checkpoint until the last step is complete.

package import Base
import Consensus
import DiskIO
package import LogStore
package import Logging
import MasterState
package import Node
import Platform

/// The state machine that issues the disk operations for a new directory.
package struct MasterFolder: Sendable {
    private var log: SegmentLog
    private var files = CheckpointFiles()
    private var encoder: CheckpointEncoder
    private let inventory: DiskInventory
    private let masters: KnownMasters
    private let slot: Slot
    private let entry: ShortHash
    private var isEncoded = false
    /// Whether the new directory's checkpoint is durable.
    package private(set) var isDone = false
    package private(set) var failure: String?

    /// Prepares to write a dump on which `startOver` has been called. `disk` is a new identifier,
    /// and `masters` lists all masters of the restored cell.
    package init(
        _ dump: MetadataDump, id: MasterID, masters: [MasterMember], disk: DiskID,
        segmentSize: Int?, inventory: DiskInventory
    ) {
        log = SegmentLog(
            LogConfiguration(
                cell: dump.header.cell, owner: .master(id), disk: disk, segmentSize: segmentSize,
                hasCheckpoints: true))
        encoder = CheckpointEncoder(dump.state)
        self.inventory = inventory
        self.masters = dump.masters.loaded(by: masters, dump.header.mark.slot, dump.entry)
        slot = dump.header.mark.slot
        entry = dump.entry
    }

    /// Returns the first disk operations.
    package mutating func start() -> [DiskEffect] { take(log.start(inventory)) }

    /// Handles the result of a disk operation, and returns the next operations.
    package mutating func completed(
        _ operation: DiskOperation, _ result: DiskResult
    ) -> [DiskEffect] {
        if case .failed(let why) = result, failure == nil { failure = "\(why)" }
        guard failure == nil, !isDone else { return [] }
        let effects =
            files.owns(operation)
            ? take(files.completed(operation, result, &log))
            : take(log.completed(operation, result, now: .zero))
        return effects + writeBlocks()
    }

    private mutating func take(_ outputs: [LogOutput]) -> [DiskEffect] {
        var effects: [DiskEffect] = []
        for output in outputs {
            switch output {
            case .disk(let effect): effects.append(effect)
            case .identified: effects += take(files.start(inventory, &log))
            case .ready: effects += take(files.begin(&log))
            case .failed(let why): failure = "\(why)"
            case .replayed, .damaged: failure = "the directory already has a master's data"
            case .placed, .durable, .superblockWritten: break
            }
        }
        return effects
    }

    private mutating func take(_ outputs: [CheckpointOutput]) -> [DiskEffect] {
        var effects: [DiskEffect] = []
        for output in outputs {
            switch output {
            case .disk(let effect): effects.append(effect)
            case .none: effects += take(log.replay(from: nil))
            case .written: isDone = true
            case .failed(let why): failure = "\(why)"
            case .full: failure = "the file system has no space for the checkpoint"
            case .loading, .block, .loaded, .damaged, .page:
                failure = "the directory already has a master's data"
            }
        }
        return effects
    }

    /// Encodes and writes further blocks while the write queue has room.
    private mutating func writeBlocks() -> [DiskEffect] {
        var effects: [DiskEffect] = []
        while !isEncoded, files.hasRoom, failure == nil {
            switch encoder.advance(items: Limits.checkpointItems) {
            case .more: break
            case .block(let block): effects += take(files.add(block, &log))
            case .end:
                isEncoded = true
                let base = PaxosBase.loaded(slot, entry, masters.started)
                var note = ByteWriter(capacity: 64)
                base.encode(into: &note)
                let plan = files.plan(slot: slot, entry: entry, head: masters.bytes)
                effects += take(
                    files.finish(plan, note: note.bytes, position: log.position, &log))
            }
        }
        return effects
    }

    /// Creates the directory on this machine, and blocks until its checkpoint is durable.
    package static func make(
        at path: String, _ dump: MetadataDump, id: MasterID, masters: [MasterMember],
        disk name: DiskID, segmentSize: Int?, key: StorageKey?, logger: Logger
    ) throws(NodeError) {
        let ended = Monitor<[(DiskOperation, DiskResult)]>([])
        do throws(StorageError) {
            let disk = try PosixDisk(folder: path, key: key, logger: logger) { operation, result in
                ended.change { waiting in
                    waiting.append((operation, result))
                    return 1
                }
            }
            defer { disk.close() }
            var folder = MasterFolder(
                dump, id: id, masters: masters, disk: name, segmentSize: segmentSize,
                inventory: disk.inventory)
            var open = 0
            var effects = folder.start()
            while true {
                for effect in effects { disk.perform(effect) }
                open += effects.count
                guard open > 0 else { break }
                let (operation, result) = ended.wait { $0.isEmpty ? nil : $0.removeFirst() }
                open -= 1
                effects = folder.completed(operation, result)
            }
            guard folder.isDone else {
                throw StorageError.system(call: folder.failure ?? "write", path: path, errno: 5)
            }
        } catch { throw .storage(error) }
    }
}
