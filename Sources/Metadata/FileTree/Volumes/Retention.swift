// Taking and expiring scheduled snapshots, and the age of mirrors.
//
// Retention counts only the snapshots that exist, so an outage or a clock jump removes none.
// A schedule that lacks room for metadata also counts those that it could not take (V31).

package import Base

extension FileTree {
    /// Takes a due snapshot, and expires the oldest of its kind.
    package mutating func takeScheduledSnapshot(
        of id: VolumeID, identity: UInt64, _ context: ChangeContext
    ) -> Outcome {
        let (time, rules) = (context.time, context.rules)
        var scheduled = volumes[id]
        // Under log format 3, a mirror follows its schedule between streams.
        if !rules.has(.retention), scheduled?.mirror?.incoming == 0 { scheduled?.mirror = nil }
        guard let kind = scheduled?.dueSnapshot(at: time)?.kind else { return .done }
        guard !leavesSnapshotsToNested(id) else {
            skipSnapshot(kind, of: id, at: time)
            return .done
        }
        var replaced: [BarrierNumber] = []
        if let volume = volumes[id], metadata(in: id).isAtLimit {
            // The history of the last snapshot could otherwise keep the volume at its limit.
            replaced = surplus(kind, in: id, beyond: 0)
            guard !replaced.isEmpty,
                missedPeriods(kind, of: volume, at: time) >= volume.schedule.kept[kind]
            else { return .refused(Refusal(.metadataLimit, 0)) }
        }
        beginChange(context)
        defer { endChange() }
        do throws(Refusal) {
            let name = scheduledName(of: kind, in: id)
            try manage(.snapshot(id, name: name, kind, identity: identity), by: .none)
            for old in replaced { snapshots.hide(old) }
        } catch {
            guard error.cause == .snapshotExists else { return .refused(error) }
        }
        volumes.update(id) { $0.dueTimes[kind] = kind.nextPeriod(after: time) }
        expire(kind, in: id)
        return .done
    }

    /// The earlier snapshots of the kind expire by their age, but only one in each period.
    private mutating func skipSnapshot(
        _ kind: VolumeSnapshot.Kind, of id: VolumeID, at time: Timestamp
    ) {
        let kept = Int64(volumes[id]?.schedule.kept[kind] ?? 0)
        let term = Interval.seconds(kept * Int64(kind.periodSeconds.lowerBound))
        if let oldest = surplus(kind, in: id, beyond: 0).first,
            time - (snapshots[oldest]?.taken ?? time) >= term
        {
            snapshots.hide(oldest)
        }
        volumes.update(id) { $0.dueTimes[kind] = kind.nextPeriod(after: time) }
    }

    /// The name for the present period. It gets a number if any other snapshot has taken it, so
    /// that no client can keep a scheduled snapshot from being taken.
    private func scheduledName(of kind: VolumeSnapshot.Kind, in id: VolumeID) -> String {
        let stem = VolumeSnapshot.name(of: kind, at: context.time)
        guard context.rules.has(.safeDefaults) else { return stem }
        let others = snapshots.all(of: id).filter {
            $0.kind != kind || VolumeSnapshot.name(of: kind, at: $0.taken) != stem
        }
        return VolumeSnapshot.name(stem, unlike: Set(others.map(\.name)))
    }

    private mutating func expire(_ kind: VolumeSnapshot.Kind, in id: VolumeID) {
        guard let kept = volumes[id]?.schedule.kept[kind] else { return }
        for old in surplus(kind, in: id, beyond: Int(kept)) { snapshots.hide(old) }
    }

    /// The snapshots of a kind that precede the newest `kept`, and that nothing keeps.
    private func surplus(_ kind: VolumeSnapshot.Kind, in id: VolumeID, beyond kept: Int)
        -> [BarrierNumber]
    {
        snapshots.all(of: id).filter { $0.kind == kind }.dropLast(kept)
            .filter { $0.holds.isEmpty && volumes.claims.reader(of: $0.id) == nil }.map { $0.id }
            .filter { !snapshots.locks.contains($0) }
    }

    /// Applies a change that may alter the schedule. A new kind is due at once. The snapshots of a
    /// removed kind expire at the end of the period, as after any other reduction.
    mutating func reschedule(_ id: VolumeID, _ change: (inout Volume) -> Void) {
        let (time, isCurrent) = (context.time, context.rules.has(.retention))
        volumes.update(id) { volume in
            let old = volume.schedule.kept
            change(&volume)
            for kind in isCurrent ? VolumeSnapshot.Kind.scheduled : [.hourly, .daily] {
                let isOff = isCurrent && volume.schedule.kept[kind] == 0
                guard isOff != (old[kind] == 0) else { continue }
                volume.supplement.isRetiring[kind] = isOff
                volume.dueTimes[kind] = isOff ? kind.nextPeriod(after: time) : time
            }
        }
        expireMirror(id)
    }

    // MARK: Expiry without a new snapshot

    /// The kinds that were removed from the schedule, and whose snapshots are due to expire.
    private func retiredKinds(of volume: Volume, at time: Timestamp) -> [VolumeSnapshot.Kind] {
        VolumeSnapshot.Kind.scheduled.filter {
            volume.supplement.isRetiring[$0] && volume.dueTimes[$0] <= time
        }
    }

    /// The snapshots of a due kind that should have been taken. A clock jump restarts the count.
    private func missedPeriods(_ kind: VolumeSnapshot.Kind, of volume: Volume, at time: Timestamp)
        -> Int
    {
        let since = min(time, max(volume.dueTimes[kind], volumes.counters.clockJump))
        return 1 + Int((time - since).wholeSeconds) / kind.periodSeconds.upperBound
    }

    /// The snapshots that expire although a limit stops the schedule. The newest of a kind stays.
    private func stalledSurplus(of volume: Volume, at time: Timestamp, isShortOfMemory: Bool)
        -> [BarrierNumber]
    {
        guard volume.dueSnapshot(at: time) != nil else { return [] }
        let lacksRoom = isShortOfMemory || metadata(in: volume.id).isAtLimit
        guard lacksRoom || snapshots.count(of: volume.id) >= Limits.snapshots else { return [] }
        return VolumeSnapshot.Kind.scheduled.flatMap { kind -> [BarrierNumber] in
            let (kept, due) = (Int(volume.schedule.kept[kind]), volume.dueTimes[kind])
            guard kept > 0, due <= time else { return [] }
            let missed = lacksRoom ? missedPeriods(kind, of: volume, at: time) : 0
            return surplus(kind, in: volume.id, beyond: max(1, kept - missed))
        }
    }

    /// Whether `expireSnapshots` has work.
    func hasDueSnapshots(in id: VolumeID, at time: Timestamp, isShortOfMemory: Bool) -> Bool {
        guard let volume = volumes[id] else { return false }
        return !retiredKinds(of: volume, at: time).isEmpty
            || !stalledSurplus(of: volume, at: time, isShortOfMemory: isShortOfMemory).isEmpty
    }

    mutating func expireSnapshots(in id: VolumeID, isShortOfMemory: Bool) {
        guard let volume = volumes[id] else { return }
        let time = context.time
        for old in stalledSurplus(of: volume, at: time, isShortOfMemory: isShortOfMemory) {
            snapshots.hide(old)
        }
        for kind in retiredKinds(of: volume, at: time) {
            expire(kind, in: id)
            let hasHeld = snapshots.all(of: id).contains { $0.kind == kind }
            volumes.update(id) {
                $0.supplement.isRetiring[kind] = hasHeld
                $0.dueTimes[kind] = kind.nextPeriod(after: time)
            }
        }
    }

    // MARK: Mirrors

    /// Applies a mirror's schedule between streams. It spares the kinds that it does not name.
    mutating func expireMirror(_ id: VolumeID) {
        guard context.rules.has(.retention), let volume = volumes[id], let mirror = volume.mirror
        else { return }
        volumes.update(id) { $0.supplement.isRetiring = PerPeriod(repeating: false) }
        guard mirror.incoming == 0, mirror.base != .none else { return }
        for kind in VolumeSnapshot.Kind.scheduled where volume.schedule.kept[kind] > 0 {
            expire(kind, in: id)
        }
    }
}

extension SnapshotTable {
    /// The age of a mirror's last snapshot in seconds. Without one, the age of the mirror itself.
    package func age(ofMirror volume: Volume, at time: Timestamp) -> UInt64? {
        guard let mirror = volume.mirror,
            let since = self[mirror.base]?.taken ?? volume.supplement.mirrorSince
        else { return nil }
        return UInt64(clamping: (time - since).wholeSeconds)
    }
}
