// Owns the leader's knowledge of chunk servers and their disks. ServerQueries.swift reads it.
//
// Invariant: a report that arrives after a later one of the same disk is ignored. Servers report
// only changes, so an older state would never be corrected.

package import Base
import MasterState
import Wire

package struct ServerMonitor: Sendable {
    /// The time that a running chunk server has to find a new leader.
    private static let failoverGrace = Interval.seconds(3)
    /// A new leader waits for the first reports for at most this time per set. A longer wait would
    /// cost more than the repeated reviews that it saves.
    private static let patiencePerSet = Interval.microseconds(50)

    /// The start of the leadership.
    package let since: Instant
    private(set) var lastRegistration: Instant
    private(set) var table: ServerTable
    private(set) var backlog: ReportBacklog
    /// The state of the disks, and their shares of free space, as of the last round.
    private(set) var disks = DiskWatch()
    private(set) var shares = FileSystemShares()

    init(_ context: MasterContext) {
        (since, lastRegistration) = (context.now, context.now)
        table = ServerTable(context.metadata.cluster.serverRecords.map(\.id))
        table.absent = Set(context.metadata.restore.absentDisks)
        backlog = ReportBacklog(
            replicas: context.metadata.cluster.setCount * context.metadata.cluster.widestSet)
    }

    // MARK: Reports

    /// Whether a new leader should still wait for servers to report all their sets.
    func awaitsFirstReports(_ context: MasterContext) -> Bool {
        let patience = Self.patiencePerSet * Int64(context.metadata.cluster.setCount)
        return context.now - since < patience && (table.awaitsInventory || !disks.unheard.isEmpty)
    }

    /// Returns true if a later report of the same disk has already arrived.
    mutating func rejectIfLate(_ report: ServerReport, number: UInt64, now: Instant) -> Bool {
        table.update(report.server) { state in
            guard report.disks.contains(where: { state.hasHeard($0, number: number) }) else {
                return false
            }
            let isOld = report.disks.contains { disk in
                state.incarnation(of: disk.disk).map { $0 > disk.incarnation } ?? false
            }
            if isOld { state.outdated = now }
            return true
        } ?? false
    }

    /// Returns true if the report comes from a copy of a disk that is running elsewhere (S8).
    mutating func rejectIfCopy(_ report: ServerReport, _ context: MasterContext) -> Bool {
        let isCopy = report.disks.contains { disk in
            guard let known = context.disk(disk.disk), known.incarnation != disk.incarnation,
                isUp(known, now: context.now)
            else { return false }
            return known.server != report.server
                || context.metadata.cluster.isElsewhere(report.server, than: report.address)
        }
        if isCopy { table.update(report.server) { $0.outdated = context.now } }
        return isCopy
    }

    /// Returns true if the report's sets must be ignored, because they are another restore's (A9).
    mutating func rejectIfForeign(_ report: ServerReport, _ context: inout MasterContext) -> Bool {
        guard report.disks.contains(where: { table.absent.contains($0.disk) }) else { return false }
        if table.read(report.server, { $0.isRefused }) == true { return true }
        guard AbsentDisks.isForeign(report, context) else { return false }
        table.update(report.server) { $0.isRefused = true }
        context.report(
            "\(name(of: report.server, context)) is refused, because another restore of this cell "
                + "has used its disk; keep its directory, and start it with an empty one",
            isAlarm: true)
        return true
    }

    mutating func listAbsent(_ disks: [DiskID]) { table.absent = Set(disks) }

    /// Records the server and its disks, and registers them in the log if they have changed.
    mutating func recordHeading(
        of report: ServerReport, number: UInt64, _ context: inout MasterContext
    ) {
        let id = report.server
        let record = ServerRecord(
            id: id, name: report.name, rack: report.rack, address: report.address)
        table.hear(report, as: record, number: number, now: context.now)
        guard table.read(id, { $0.isRegistering || $0.isRefused }) == false else { return }
        // The medium follows the registration in the log, before any set is placed on the disk.
        defer { recordMedium(of: report, &context) }
        guard Self.needsRegistration(record, report.disks, context.metadata.cluster) else { return }
        guard context.metadata.cluster.hasRoom(for: id) else {
            table.update(id) { $0.isRefused = true }
            return context.report(
                "\(name(of: id, context)) is refused: the cell has reached its limit of "
                    + "\(ClusterMap.diskLimit) disks; remove unused chunk servers with martlet "
                    + "chunkserver remove, then restart it", isAlarm: true)
        }
        table.update(id) { $0.isRegistering = true }
        let disks = report.disks.map {
            DiskRecord(id: $0.disk, server: id, incarnation: $0.incarnation, capacity: $0.capacity)
        }
        context.submit(.registerServer(record, disks: disks), for: .register(id))
    }

    private mutating func recordMedium(of report: ServerReport, _ context: inout MasterContext) {
        for disk in report.disks.map(\.disk) {
            let known = context.disk(disk)
            let medium: Medium = known?.medium ?? .ssd
            guard medium != report.medium else { continue }
            guard known?.isMediumFixed != true else {
                let order = MediumOrder(disk: disk, medium: medium)
                if context.isUpgraded { context.send(.server(report.server), order.frame()) }
                continue
            }
            table.update(report.server) { $0.isRegistering = true }
            let change = Operation.setMedium(disk, report.medium, isDetected: true)
            context.submit(.operate(change), for: .register(report.server))
        }
    }

    /// Whether the server or its disks differ from the log. Small changes of capacity are ignored.
    private static func needsRegistration(
        _ record: ServerRecord, _ disks: [DiskReport], _ map: ClusterMap
    ) -> Bool {
        guard map.server(record.id) == record else { return true }
        return disks.contains { report in
            guard let known = map.disk(report.disk) else { return true }
            let high = max(known.capacity, report.capacity)
            return known.server != record.id || known.incarnation != report.incarnation
                || high - min(known.capacity, report.capacity) > high / 8
        }
    }

    mutating func finishRegistration(
        of server: ServerID, _ outcome: Outcome?, _ context: inout MasterContext
    ) {
        table.update(server) { $0.isRegistering = false }
        if outcome != nil { lastRegistration = context.now }
        guard outcome == .conflict else { return }
        context.report(
            "\(name(of: server, context)) is refused, because its disks are outdated or "
                + "cloned; start it with its original directory or an empty one",
            isAlarm: true)
        table.update(server) { $0.isRefused = true }
    }

    /// Records that the sets of a report have been processed.
    mutating func recordBody(of report: ServerReport, number: UInt64) {
        table.update(report.server) { state in
            // The server may have restarted while the report was in the backlog.
            guard report.disks.allSatisfy({ state.incarnation(of: $0.disk) == $0.incarnation })
            else { return }
            state.fences = report.fences
            state.connections = report.connections
            state.inventory.receive(sets: report.sets.count, inReport: number)
        }
    }

    mutating func record(_ receipt: VolumeReceipt, of server: ServerID) -> Bool {
        table.update(server) { exchange(&$0.receipt, with: receipt) } != receipt
    }

    mutating func postpone(_ frame: Frame, from server: ServerID) {
        if !backlog.add(frame, from: server) { dropPage(of: server) }
    }

    mutating func takePostponed() -> (frame: Frame, server: ServerID)? { backlog.next() }
    mutating func dropPage(of server: ServerID) { table.update(server) { $0.inventory.dropPage() } }

    /// Decides whether the server must report all its sets, and records the request.
    /// `hasUnreported` is nil while it is unknown whether the server has omitted a set.
    mutating func requestsAllSets(
        of server: ServerID, answering report: UInt64, hasUnreported: Bool?,
        _ context: MasterContext
    ) -> Bool {
        let (now, inventory) = (context.now, inventory(of: server))
        var isWanted = false
        if inventory.hasGap {
            isWanted = report > 0 && backlog.admitRefill()
        } else if inventory.askedIn == 0 {
            // A server does not notice that the same master was reelected, so the leader must ask.
            isWanted = report > 0
        } else if let hasUnreported {
            table.update(server) {
                isWanted = $0.inventory.wantsAll(hasUnreported: hasUnreported, now: now)
            }
        }
        if isWanted {
            table.update(server) { $0.inventory.noteRequest(answering: report, now: now) }
        }
        return isWanted
    }

    mutating func disconnect(_ server: ServerID, now: Instant) { table.lose(server, at: now) }
    mutating func forgetNames() { table.forgetNames() }
    mutating func forget(_ disk: DiskRecord) { table.update(disk.server) { $0.forget(disk.id) } }

    /// Records a baseline of damaged records. Only further damage causes another automatic drain.
    mutating func tolerate(damage: UInt64, on server: ServerID) {
        table.update(server) { $0.toleratedDamage = damage }
    }

    // MARK: Rounds

    mutating func beginPeriod() { backlog.beginRound() }
    mutating func updateShares() { shares = FileSystemShares(table.states) }

    /// Updates the liveness of all servers and disks. Returns the disks that have changed.
    mutating func observe(_ context: inout MasterContext) -> [(DiskID, DiskWatch.Change)] {
        let now = context.now
        context.work.servers += UInt64(table.states.count)
        table.indexNames(in: context.metadata.cluster)
        for (server, isUp) in table.observe(now: now) {
            context.report("\(name(of: server, context)) is \(isUp ? "up" : "down")")
        }
        // After a failover, running servers report within seconds. After a cold start, they need
        // longer to replay their logs. New registrations indicate a cold start.
        let isFailover =
            lastRegistration == since && !table.states.contains { $0.isRegistering }
            && table.states.count { $0.isUp } * 2 > table.states.count
        let isInGrace = now - since < (isFailover ? Self.failoverGrace : Limits.evictionGrace)
        var changes: [(DiskID, DiskWatch.Change)] = []
        for disk in context.metadata.cluster.diskRecords {
            let (isKnown, isCrowded) =
                table.read(disk.server) { state in
                    (
                        state.heard != nil,
                        state.disks.contains { $0.disk == disk.id && $0.isCrowded }
                    )
                } ?? (false, false)
            let (isUp, isUnheard) = (isUp(disk, now: now), !isKnown && isInGrace)
            if !isUnheard, context.faults.observe(disk, isUp: isUp, now: now) {
                context.report(
                    "\(name(of: disk.id, context)) keeps losing its connection to the "
                        + "leader; check its network", isAlarm: true)
            }
            let change = disks.observe(
                disk, isUp: isUp,
                prospect: isUnheard ? .unheard : isUp ? nil : prospect(of: disk, context),
                isDraining: context.metadata.cluster.draining.contains(disk.server),
                isCrowded: isCrowded, now: now)
            if change != .none { changes.append((disk.id, change)) }
        }
        disks.prune(to: context.metadata.cluster)
        return changes
    }

    /// Whether repairs should expect a disk that is down to return.
    private func prospect(of disk: DiskRecord, _ context: MasterContext) -> DiskWatch.Prospect {
        if isLost(disk) || isReplaced(disk.server, context) { return .lost }
        // The repair delay of a set starts only when the set has evicted the disk.
        let limit = context.repairDelay + Limits.evictionGrace
        let downtime = context.now - (context.faults.downSince(disk.id) ?? context.now)
        return downtime >= limit ? .overdue : .awaited
    }
}

extension DiskReport {
    /// Whether the disk is so full that stray replicas are deleted before their retention ends.
    fileprivate var isCrowded: Bool {
        UInt128(used) * 100 > UInt128(capacity) * UInt128(Limits.trashPressure)
    }
}
