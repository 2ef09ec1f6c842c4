// The options of coded volumes, their cold barriers, and the freezing of cold files (E1 to E3).

package import Base

extension VolumeTable {
    /// The volume's own and inherited options.
    package func storage(of id: VolumeID) -> StorageOptions {
        chain(id).reduce(StorageOptions()) { $0.inheriting($1.volume.storage) }
    }
    /// Nil if the volume keeps all data in replicas.
    package func code(of id: VolumeID) -> ErasureCode? { storage(of: id).ownCode }

    /// Data of the volume with a lower stamp is cold. Snapshots can refer to a removed volume,
    /// which passes no barriers.
    func coldBefore(in id: VolumeID) -> BarrierNumber {
        chain(id).first { $0.volume.state != .removed }?.volume.cold.previous ?? .none
    }

    /// The barrier of a write lease: the last one of any kind, also in enclosing volumes.
    func leaseBarrier(of id: VolumeID) -> BarrierNumber {
        chain(id).reduce(.none) { max($0, $1.volume.barrier, $1.volume.cold.last) }
    }

    /// The volumes with a cold barrier that is due at a log time, the most overdue first. Half of
    /// the barrier numbers are left to snapshots.
    package func dueForColdBarrier(at time: Timestamp) -> [VolumeID] {
        guard counters.barrier.rawValue < 1 << 31 else { return [] }
        return index.volumes(.cold, in: 0...UInt64(clamping: time.nanoseconds))
    }

    /// The classes that volumes may need: each of their codes on each of their media.
    package var groupClasses: [GroupClass] {
        let media = media(.coldMedium)
        return ErasureCode.all.filter { index.contains(.code, UInt64($0.rawValue)) }
            .flatMap { code in media.map { GroupClass(code, on: $0) } }
    }

    /// Whether the options give other classes to the volume, or to one that is nested in it.
    func movesData(of id: VolumeID, to options: StorageOptions) -> Bool {
        let (old, new) = (
            storage(of: id), options.inheriting(storage(of: self[id]?.parent ?? .none))
        )
        return old.ownCode != new.ownCode || old.medium != new.medium
            || old.coldMedia != new.coldMedia
    }
}

extension FileTree {
    /// Whether the cell has ever had a code. Always false for a partial tree.
    package var hasCodes: Bool { layers.stripes.settings != nil }

    package mutating func enableCodes(countsServers: Bool) {
        var settings = layers.stripes.settings ?? StripeTable.Settings()
        settings.countsServers = countsServers
        layers.stripes.settings = settings
    }

    /// Like a new goal, a new code or medium freezes a file at its next write, and starts a sweep.
    /// A new code also makes all existing data cold.
    mutating func setStorage(_ options: StorageOptions, of id: VolumeID) throws(Refusal) {
        guard try active(id).storage != options else { return }
        let old = volumes.covered(by: id).map { ($0, volumes.code(of: $0)) }
        if volumes.movesData(of: id, to: options) { try passGoalBarrier(of: id) }
        changeSettings(of: id) { $0.storage = options }
        for (inner, code) in old {
            let (new, barrier) = (volumes.code(of: inner), volumes.counters.barrier)
            let due = nextColdBarrier(in: inner)
            volumes.update(inner) {
                $0.cold.due = min($0.cold.due, due)
                guard new != code else { return }
                ($0.cold.previous, $0.cold.swept, $0.cold.remaining) = (barrier, barrier, 0)
            }
        }
    }

    private func nextColdBarrier(in volume: VolumeID) -> Timestamp {
        calendar.logTime(of: context.time) + .seconds(Int64(volumes.storage(of: volume).coldAfter))
    }

    package mutating func passColdBarrier(of id: VolumeID, _ context: ChangeContext) -> Outcome {
        beginChange(context)
        defer { endChange() }
        do throws(Refusal) {
            let old = try active(id).cold
            guard old.remaining > 0, old.due <= calendar.logTime(of: context.time) else {
                return .done
            }
            if let obstacle = obstacle(toBarrierOf: id) { throw obstacle }
            var new = old
            (new.last, new.previous) = (try nextBarrier(), max(old.previous, old.last))
            (new.swept, new.remaining) = (new.previous, old.remaining - 1)
            new.due = nextColdBarrier(in: id)
            volumes.update(id) { $0.cold = new }
            if old.swept < new.previous { layers.noteCold(in: id, from: old.swept) }
            return .done
        } catch {
            return .refused(error)
        }
    }

    /// Requests the barriers that make a file cold. It must follow each change of the file's stamp,
    /// size or volume.
    mutating func noteWarm(_ slot: Int) {
        guard hasCodes, inodes[slot].size > neverCodedLength else { return }
        let (id, stamp) = (inodes[slot].volume, history[slot].content)
        guard let cold = volumes[id]?.cold,
            cold.remaining < ColdBarriers.needed || stamp < cold.swept, volumes.code(of: id) != nil
        else { return }
        volumes.update(id) {
            ($0.cold.remaining, $0.cold.swept) = (ColdBarriers.needed, min(cold.swept, stamp))
        }
    }

    /// Requests the barriers and the sweeps for data that earlier releases left in replicas.
    package mutating func reviewColdData() {
        codesSmallChunks = true
        for id in volumes.all.map(\.id) where volumes.code(of: id) != nil {
            volumes.update(id) { ($0.cold.remaining, $0.cold.swept) = (ColdBarriers.needed, .none) }
            layers.noteGoal(of: id, volumes.counters.barrier)
        }
    }

    private var neverCodedLength: Int { codesSmallChunks ? 0 : Limits.replicatedChunk }

    /// Whether every writer of the file must thaw it first, and its volume has a code (E2).
    func isCold(_ slot: Int) -> Bool {
        let id = inodes[slot].volume
        return inodes[slot].size > 0 && hasCodes
            && history[slot].content < volumes.coldBefore(in: id) && volumes.code(of: id) != nil
    }

    /// Freezes the chunks that can become stripes. Snapshots and readers see the same content, so
    /// the file keeps its stamp and its times, and needs no history row.
    mutating func freezeCold(_ file: InodeID) throws(FileError) -> Outcome {
        let slot = try fileSlot(file)
        let record = inodes[slot]
        guard isCold(slot), record.size > neverCodedLength,
            volumes[record.volume]?.state == .active, chunks.cuts[file] == nil,
            record.truncation < .max - 1
        else { return .refused(Refusal(.changedChain, 0)) }
        let wanted = layout(slot, first: 0, count: .max).chunks.filter {
            chunkLength($0.chunk.index, size: record.size) > neverCodedLength
                && (context.rules.has(.safeDefaults)
                    || layers.reference(of: file, $0.chunk.index) == nil)
        }
        freeze(slot, only: wanted)
        return .done
    }

    /// The length of the coded layers in a volume and in those nested in it.
    package func codedBytes(in volume: VolumeID) -> UInt64 {
        volumes.covered(by: volume).reduce(0) { $0 + (layers.stripes.bytesByVolume[$1] ?? 0) }
    }
}
