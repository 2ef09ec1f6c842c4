// The operator's changes of volumes and snapshots, barriers (V2), and background work.

package import Base

/// An event for the cell's log.
package struct VolumeEvent: Sendable {
    package let kind: CellEvent.Kind
    package let subject: UInt64
    package let name: String
    package var remarks: [String] = []
}

extension FileTree {
    /// The most inodes that one step of background work relabels, and the most rows that it frees.
    private static let step = (inodes: 2_048, rows: 256)

    // MARK: Barriers

    /// The volume that must have no writers when the change is applied.
    package func barrier(of change: VolumeChange, by session: SessionID) -> VolumeID? {
        switch change {
        case .snapshot(let id, _, _, _), .reapplyGoal(let id): return id
        case .configure(let id, let new):
            guard let old = volumes[id]?.settings else { return nil }
            return new.quota.covers(old.quota) && new.goal == old.goal ? nil : id
        // Leases that were granted without a limit have unlimited allowances.
        case .limitMetadata(let id, let bytes):
            let new = bytes ?? volumes.metadataLimit(of: volumes[id]?.parent ?? .none)
            return new < volumes.metadataLimit(of: id) ? id : nil
        case .setStorage(let id, let new): return volumes.movesData(of: id, to: new) ? id : nil
        case .limitOwner(let id, let owner, let quota):
            return tightens(quota, of: owner, in: id) ? id : nil
        case .mirror(let id, .some): return volumes[id]?.mirror?.receiver == session ? nil : id
        default: return nil
        }
    }
    /// The leases in a volume and in those nested in it.
    package func leases(within volume: VolumeID) -> [HeldLease] {
        leases.leases(in: volumes.covered(by: volume))
    }
    package func obstacle(toBarrierOf volume: VolumeID) -> Refusal? {
        if let lease = leases(within: volume).first {
            return Refusal(.leaseHeld, lease.session.rawValue)
        }
        let sets = volumes.covered(by: volume).compactMap { chunks.firstSet(truncatingIn: $0) }
        return sets.min().map { Refusal(.truncationPending, $0.rawValue) }
    }
    /// The reason for which the change fails even without writers.
    package func refusal(of change: VolumeChange, by session: SessionID) -> Refusal? {
        if let other = claimant(against: change, by: session), other != session {
            return Refusal(.claimed, other.rawValue)
        }
        do throws(Refusal) {
            switch change {
            case .snapshot(let id, let name, _, _):
                _ = try active(id)
                let extra = volumes.rewriter(of: id) == session ? ClaimTable.extraSnapshots : 0
                if snapshots.count(of: id) >= Limits.snapshots + extra {
                    throw Refusal(.tooManySnapshots, 0)
                }
                try checkFree(name, in: id)
            case .keepSnapshot(let id, let name, _, _):
                guard let old = snapshots[id], old.session == session else {
                    throw Refusal(.unknownSnapshot, 0)
                }
                try checkFree(name, in: old.volume)
            case .claim(.clone?) where !hasVolumes: throw Refusal(.unknownVolume, 0)
            case .claim(.rewrite(let id, _, let source)?):
                _ = try active(id)
                if conversions.running.contains(where: { volumes.covers(id, $0.volume) }) {
                    throw Refusal(.conversionOpen, 0)
                }
                if source != .none, snapshots[source] == nil { throw Refusal(.unknownSnapshot, 0) }
            case .configure(let id, let new):
                var changed = try active(id)
                let old = exchange(&changed.settings, with: new).quota
                guard changed.isScheduleWithinLimit else { throw Refusal(.tooManySnapshots, 0) }
                let used = volumes.entries[id].map(volumes.committed) ?? .zero
                if new.quota.bytes < min(old.bytes, used.bytes) {
                    throw Refusal(.bytesAboveQuota, used.bytes)
                }
                if new.quota.files < min(old.files, used.files) {
                    throw Refusal(.filesAboveQuota, used.files)
                }
            case .mirror(let id, _):
                let receiver = try active(id).mirror?.receiver ?? .none
                if receiver != .none, receiver != session {
                    throw Refusal(.claimed, receiver.rawValue)
                }
            default: break
            }
            return nil
        } catch {
            return error
        }
    }
    /// A session whose claim forbids the change for all other sessions (V20).
    private func claimant(against change: VolumeChange, by session: SessionID) -> SessionID? {
        switch change {
        case .claim(let claim?): volumes.rival(of: claim, in: volume(of: claim), by: session)
        case .mirror(let id, _), .remove(let id):
            volumes.rival(of: .rewrite(id), in: id, by: session)
        case .create(let directory): volumes.rewriter(of: volume(of: directory))
        case .removeSnapshot(let id) where id != .none: volumes.claims.reader(of: id)
        // The rewrite has checked the quotas of nested volumes, but reserved nothing in them.
        case .configure(let id, let new):
            volumes[id].flatMap {
                new.quota.covers($0.settings.quota) ? nil : volumes.rewriter(of: $0.parent)
            }
        default: nil
        }
    }
    private func checkFree(_ name: String, in volume: VolumeID) throws(Refusal) {
        if snapshots.all(of: volume).contains(where: { $0.name.utf8.elementsEqual(name.utf8) }) {
            throw Refusal(.snapshotExists, 0)
        }
    }
    func active(_ id: VolumeID) throws(Refusal) -> Volume {
        guard let volume = volumes[id], volume.state != .removed else {
            throw Refusal(.unknownVolume, 0)
        }
        guard volume.state == .active else { throw Refusal(.conversionOpen, 0) }
        return volume
    }
    mutating func nextBarrier() throws(Refusal) -> BarrierNumber {
        var number = volumes.counters.barrier
        repeat {
            guard number.rawValue < .max - 1 else { throw Refusal(.tooManySnapshots, 0) }
            number = BarrierNumber(rawValue: number.rawValue + 1)
        } while number.handle == 0 || snapshots.id(withHandle: number.handle) != nil
        (volumes.counters.barrier, volumes.counters.barrierTime) = (
            number, calendar.logTime(of: context.time)
        )
        return number
    }
    private mutating func passBarrier(of volume: VolumeID) throws(Refusal) -> BarrierNumber {
        let number = try nextBarrier()
        volumes.update(volume) { $0.barrier = number }
        return number
    }
    mutating func passGoalBarrier(of volume: VolumeID) throws(Refusal) {
        let number = try passBarrier(of: volume)
        volumes.update(volume) { $0.goalBarrier = number }
        layers.noteGoal(of: volume, number)
    }

    // MARK: Operators' changes

    mutating func manage(_ change: VolumeChange, by session: SessionID) throws(Refusal) {
        let obstacle = barrier(of: change, by: session).flatMap(obstacle(toBarrierOf:))
        if let refusal = refusal(of: change, by: session) ?? obstacle { throw refusal }
        switch change {
        case .create(let directory): try createVolume(at: directory)
        case .configure(let id, let settings): try configure(id, settings)
        case .reapplyGoal(let id): try passGoalBarrier(of: active(id).id)
        case .remove(let id): try removeVolume(id)
        case .snapshot(let volume, let name, let kind, let identity):
            let id = try passBarrier(of: volume)
            var new = VolumeSnapshot(
                id: id, volume: volume, name: name, kind: kind, identity: identity)
            (new.time, new.usage) = (context.time, volumes.used(in: volume))
            if kind == .temporary { new.session = session }
            let isAdded = snapshots.append(SnapshotTable.Entry(new))
            precondition(isAdded, "barrier numbers ascend")
            lockBySchedule(id)
            if kind == .manual { note(.snapshotCreated, of: volume, name + "/") }
        case .removeSnapshot(let id):
            guard let old = snapshots[id] else { throw Refusal(.unknownSnapshot, 0) }
            guard !snapshots.locks.contains(id) else { throw Refusal(.snapshotLocked, 0) }
            guard old.holds.isEmpty else { throw Refusal(.snapshotHeld, 0) }
            snapshots.hide(id)
            if old.kind != .temporary { note(.snapshotRemoved, of: old.volume, old.name + "/") }
        case .hold(let id, let tag, let isHeld): try setHold(tag, on: id, isHeld)
        case .lockSnapshot(let id, let seconds): try lock(id, for: seconds)
        case .unlockSnapshot(let id): try unlock(id)
        case .mirror(let id, var state):
            if state == nil, volumes[id]?.mirror != nil { note(.volumePromoted, of: id) }
            state?.receiver = session
            if context.rules.has(.retention) {
                let since = state.map { _ in volumes[id]?.supplement.mirrorSince ?? context.time }
                volumes.update(id) { $0.supplement.mirrorSince = since }
            }
            volumes.update(id) { $0.mirror = state }
            expireMirror(id)
        case .claim(nil): volumes.claims.remove(session)
        case .claim(let claim?):
            let since = volumes.claims.entries[session]?.since ?? context.time
            let entry = ClaimTable.Entry(claim, of: session, in: volume(of: claim), since: since)
            volumes.claims.insert(entry)
        case .keepSnapshot(let id, let name, let origin, let identity):
            snapshots.update(id) {
                ($0.name, $0.supplement, $0.identity, $0.session) = (name, origin, identity, .none)
            }
            lockBySchedule(id)
            if origin.kind == .manual, let volume = snapshots[id]?.volume {
                note(.snapshotCreated, of: volume, name + "/")
            }
        case .schedule(let id, let schedule, let seconds):
            try setSchedule(of: id, schedule, lockSeconds: seconds)
        case .scheduleNested(let id, let isOn):
            guard try active(id).schedulesNested != isOn else { return }
            changeSettings(of: id) { $0.schedulesNested = isOn }
        case .limitMetadata(let id, let bytes):
            guard try active(id).supplement.metadataLimit != bytes else { return }
            changeSettings(of: id) { $0.supplement.metadataLimit = bytes }
        case .keepSourceSettings(let id, let bytes):
            volumes.annotate(try active(id).id) { $0.sourceSettings = bytes }
        case .setStorage(let id, let options): try setStorage(options, of: id)
        case .limitOwner(let id, let owner, let quota): try limit(owner, in: id, to: quota)
        case .keepChanges(let id, let retention): try keepChanges(of: id, retention)
        default: preconditionFailure("not an operator's change")
        }
    }

    private mutating func setHold(_ tag: String, on id: BarrierNumber, _ isHeld: Bool)
        throws(Refusal)
    {
        guard let old = snapshots[id] else { throw Refusal(.unknownSnapshot, 0) }
        let holds = (old.holds.filter { !$0.utf8.elementsEqual(tag.utf8) } + (isHeld ? [tag] : []))
            .sorted { $0.utf8.lexicographicallyPrecedes($1.utf8) }
        guard holds.count <= Limits.holds else { throw Refusal(.tooManyHolds, 0) }
        snapshots.update(id) { $0.holds = holds }
    }

    private mutating func setSchedule(
        of id: VolumeID, _ schedule: VolumeSchedule, lockSeconds: UInt32?
    ) throws(Refusal) {
        let old = try active(id)
        var new = old
        (new.schedule, new.lockSeconds) = (schedule, lockSeconds ?? old.lockSeconds)
        guard new.isScheduleWithinLimit else { throw Refusal(.tooManySnapshots, 0) }
        if new != old { changeSettings(of: id) { $0 = new } }
    }

    private mutating func createVolume(at directory: InodeID) throws(Refusal) {
        guard !isVolumeRoot(directory) else { throw Refusal(.isVolume, 0) }
        guard !conversions.delaysCreation(at: directory, self) else {
            throw Refusal(.conversionOpen, 0)
        }
        // From log format 4 on, history rows and leases bound the records of removed volumes.
        guard volumes.index.liveCount < Limits.volumes,
            context.rules.has(.concurrentConversions) || volumes.entries.count < 2 * Limits.volumes,
            volumes.counters.volume.rawValue < .max
        else { throw Refusal(.tooManyVolumes, 0) }
        let id = VolumeID(rawValue: volumes.counters.volume.rawValue + 1)
        volumes.counters.volume = id
        let volume = Volume(id: id, root: directory, parent: self.volume(of: directory))
        volumes.insert(volume)
        if context.rules.has(.safeDefaults) {
            let (outer, time) = (changes.retention(of: volume.parent), context.time)
            changes.set(outer.isOn ? outer : .standard, of: id, at: time, isNew: true)
        }
        inheritSchedule(id)
        Conversions.begin(volume, isRemoval: false, &self)
    }

    private mutating func removeVolume(_ id: VolumeID) throws(Refusal) {
        let volume = try active(id)
        guard !conversions.delaysRemoval(of: volume) else { throw Refusal(.conversionOpen, 0) }
        guard snapshots.count(of: id) == 0 else { throw Refusal(.hasSnapshots, 0) }
        guard deleted.usage(in: id).files == 0 else { throw Refusal(.hasDeletedFiles, 0) }
        guard volume.settings.goal == nil else { throw Refusal(.hasOwnGoal, 0) }
        guard !volumes.movesData(of: id, to: StorageOptions()) else {
            throw Refusal(.hasOwnCode, 0)
        }
        volumes.update(id) {
            ($0.settings, $0.mirror, $0.supplement) = (VolumeSettings(), nil, Volume.Supplement())
            ($0.storage, $0.scheduleOptions) = (StorageOptions(), .none)
        }
        for limit in Array(volumes.limits(in: id)) { volumes.limits.remove(limit.key) }
        Conversions.begin(volume, isRemoval: true, &self)
    }

    private mutating func configure(_ id: VolumeID, _ new: VolumeSettings) throws(Refusal) {
        let old = try active(id).settings
        guard new != old else { return }
        if new.goal != old.goal { try passGoalBarrier(of: id) }
        let hasGrace =
            context.rules.has(.volumeNotes) && new.keepDeletedSeconds != old.keepDeletedSeconds
        let retentions = (hasGrace ? volumes.covered(by: id) : []).map {
            ($0, volumes.keepDeletedSeconds(in: $0))
        }
        changeSettings(of: id) { $0.settings = new }
        for (volume, seconds) in retentions
        where volumes.keepDeletedSeconds(in: volume) < seconds
            && deleted.usage(in: volume).files > 0
        {
            volumes.annotate(volume) { [time = context.time] in $0.shortenedAt = time }
        }
    }

    mutating func changeSettings(of id: VolumeID, _ change: (inout Volume) -> Void) {
        guard let old = volumes[id] else { return }
        reschedule(id, change)
        passSchedule(of: id, after: old)
        note(.volumeChanged, of: id, remarks: volumes[id]?.settings(changedFrom: old) ?? [])
    }

    // MARK: Background work

    /// Whether a conversion or the removal of a snapshot can make progress.
    package var hasSteps: Bool {
        !snapshots.removed.isEmpty
            || conversions.running.contains { conversions.canAdvance($0, self) }
    }
    /// Whether deleted files, snapshots or removed volumes are due.
    package func hasExpired(in scope: ExpiryScope, at time: Timestamp, isShortOfSpace: Bool) -> Bool
    {
        !unusedVolumes.isEmpty || !deleted.bareRows.isEmpty
            || deleted.relief(scope, isShortOfSpace: isShortOfSpace) != nil
            || scope.volumes.contains {
                hasExpired(in: $0, at: time, isShortOfMemory: scope.isShortOfMemory)
            }
    }
    /// The removed volumes to which no lease or other volume refers, in ascending order.
    var unleasedRemovedVolumes: [VolumeID] {
        volumes.index.volumes(.removed, in: 0...UInt64.max).filter { id in
            !volumes.index.contains(.nested, UInt64(id.rawValue)) && !leases.isHeld(in: id)
        }.sorted()
    }
    /// Those to which no history row refers either (V28).
    private var unusedVolumes: [VolumeID] {
        unleasedRemovedVolumes.filter { history.bytes(in: $0) == 0 }
    }

    /// Does a bounded amount of each kind of background work.
    package mutating func maintain(
        _ scope: ExpiryScope, isShortOfSpace: Bool, _ context: ChangeContext,
        _ sessions: () -> SessionCensus
    ) {
        beginChange(context)
        defer { endChange() }
        Conversions.step(limit: Self.step.inodes, sessions, &self)
        guard context.rules.has(.retention) else {
            return SerialMaintenance.step(
                isShortOfSpace: isShortOfSpace, limit: Self.step.rows, &self)
        }
        passRows(limit: Self.step.rows)
        expire(scope, isShortOfSpace: isShortOfSpace, limit: Self.step.rows)
        for unused in unusedVolumes.prefix(Self.step.rows) { volumes.forget(unused) }
    }
    /// Deleted files are kept for their full time after a forward jump of the clock.
    package mutating func noteClockJump(at time: Timestamp) {
        if hasVolumes { volumes.counters.clockJump = time }
    }

    // MARK: Events

    package func path(of volume: VolumeID) -> [UInt8] {
        let path = paths(of: [volumes[volume]?.root ?? .root], limit: Limits.symlinkTarget)[0]
        return path.isEmpty ? [UInt8(ascii: "/")] : path
    }
    /// `prefix` precedes the volume's path, and replaces its first slash.
    mutating func note(
        _ kind: CellEvent.Kind, of volume: VolumeID, _ prefix: String = "", remarks: [String] = []
    ) {
        let path = String(
            decoding: path(of: volume).dropFirst(prefix.isEmpty ? 0 : 1), as: UTF8.self)
        events.append(
            VolumeEvent(
                kind: kind, subject: UInt64(volume.rawValue), name: prefix + path, remarks: remarks)
        )
    }
    /// The events since the last call.
    package mutating func takeEvents() -> [VolumeEvent] {
        events.isEmpty ? [] : exchange(&events, with: [])
    }
}
