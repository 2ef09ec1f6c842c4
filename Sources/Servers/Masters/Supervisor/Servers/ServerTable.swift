// The leader's table of chunk servers, built from their reports.

import Base
import MasterState
import Wire

/// Tracks whether a server has reported all its replicas to this leader.
struct Inventory: Sendable {
    /// A set that stays unreported for this long causes another request for all sets.
    private static let unreportedTimeout = Interval.seconds(2)
    /// After this many pages, a server gets configurations even if its inventory is incomplete.
    private static let pageLimit = 16

    /// When the leader last asked the server to report all its sets.
    private var asked: Instant?
    /// The number of the first report that was answered with a request for all sets; 0 if none.
    private(set) var askedIn: UInt64 = 0
    private var pages = 0
    private var missingSince: Instant?
    /// Whether the server has reported all its sets since the leader requested them.
    private(set) var isConfirmed = false
    /// Whether the leader dropped a page of a report, and has not yet requested all sets again.
    private(set) var hasGap = false
    /// Whether the leader dropped a page of a report, and has not yet received all sets again.
    private(set) var isStale = false

    /// Whether enough pages have arrived to treat an unreported set as missing from the server.
    var isSettled: Bool { isConfirmed || pages >= Self.pageLimit }

    /// Counts one page of reported sets. A server sends only one page until the leader replies.
    mutating func receive(sets count: Int, inReport number: UInt64) {
        pages += 1
        guard count < ServerReport.fullPage, !hasGap else { return }
        if askedIn > 0, number > askedIn { (isConfirmed, isStale) = (true, false) }
    }

    mutating func dropPage() {
        self = Inventory()
        (hasGap, isStale) = (true, true)
    }

    /// Records a request for all sets. `report` is the number of the answered report, or 0.
    mutating func noteRequest(answering report: UInt64, now: Instant) {
        asked = now
        if askedIn == 0 { askedIn = report }
        if report > 0 { hasGap = false }
    }

    /// Whether to request all sets because the server has omitted some. Repeated requests are
    /// delayed, because each restarts a long report, and new sets are briefly unreported anyway.
    mutating func wantsAll(hasUnreported: Bool, now: Instant) -> Bool {
        missingSince = hasUnreported && isSettled ? missingSince ?? now : nil
        guard let missingSince else { return false }
        guard let asked, askedIn > 0 else { return true }
        return isConfirmed && now - asked >= Limits.evictionGrace
            && now - missingSince >= Self.unreportedTimeout
    }
}

/// The leader's unreplicated state of one chunk server.
struct ServerState: Sendable {
    let id: ServerID
    /// The time from which the server's silence is measured. A disconnection backdates it.
    var heard: Instant?
    /// The arrival time of the server's last report.
    var reported: Instant?
    var record: ServerRecord?
    var disks: [DiskReport] = []
    var connections = ConnectionCounts()
    /// The number and time of the last report of each disk.
    private var reports: [(disk: DiskID, number: UInt64, at: Instant)] = []
    /// Whether the server was up in the last round.
    var isUp = false
    /// The server's registration is pending.
    var isRegistering = false
    /// The server's registration was refused, so its disks count as down.
    var isRefused = false
    /// When the server last reported an outdated incarnation of a disk.
    var outdated: Instant?
    /// The number of damaged records that the server's disk had at its last drain.
    var toleratedDamage: UInt64 = 0
    /// The version of the fence list that the server enforces (C16).
    var fences: UInt64 = 0
    var receipt = VolumeReceipt()
    var inventory = Inventory()

    init(id: ServerID) { self.id = id }

    /// Stores a report. Returns true for a new disk or incarnation, and then clears `isRefused`.
    mutating func put(_ report: DiskReport, number: UInt64, at now: Instant) -> Bool {
        reports.removeAll { $0.disk == report.disk }
        reports.append((report.disk, number, now))
        let index = disks.firstIndex { $0.disk >= report.disk } ?? disks.count
        if index < disks.count, disks[index].disk == report.disk {
            let isSameRun = disks[index].incarnation == report.incarnation
            disks[index] = report
            if isSameRun { return false }
        } else {
            disks.insert(report, at: index)
        }
        isRefused = false
        inventory = Inventory()
        return true
    }

    func incarnation(of disk: DiskID) -> Incarnation? {
        disks.firstIndex { $0.disk == disk }.map { disks[$0].incarnation }
    }

    /// Whether the report is a duplicate, or is older than the last report of its disk.
    func hasHeard(_ report: DiskReport, number: UInt64) -> Bool {
        guard let known = incarnation(of: report.disk) else { return false }
        return known > report.incarnation
            || known == report.incarnation
                && reports.contains { $0.disk == report.disk && $0.number >= number }
    }

    /// Whether the disk has reported within `Limits.serverSilence`, regardless of its server.
    func isHeard(_ disk: DiskID, _ now: Instant) -> Bool {
        reports.contains { $0.disk == disk && now - $0.at < Limits.serverSilence }
    }
    func isHeard(_ now: Instant) -> Bool { heard.map { now - $0 < Limits.serverSilence } ?? false }

    /// Backdates the reports, so that each disk is down until it reports again. The server may
    /// return with another disk.
    mutating func disconnect(at now: Instant) {
        guard let last = heard else { return }
        let shift = (now - last) + Limits.serverSilence * -1
        heard = last + shift
        for index in reports.indices { reports[index].at = reports[index].at + shift }
    }

    mutating func forget(_ disk: DiskID) {
        disks.removeAll { $0.disk == disk }
        reports.removeAll { $0.disk == disk }
    }
    /// The disks that the server had at its last report.
    var present: [DiskReport] { disks.filter { isHeard($0.disk, heard ?? .zero) } }
}

struct ServerTable: Sendable {
    /// Repairs wait at most this long for the inventory of a server that has returned.
    private static let inventoryTimeout = Interval.seconds(30)

    /// The servers, in ascending order of identifiers.
    private(set) var states: [ServerState]
    private var ids: [ServerID]
    /// The registered servers by name; nil after a registration or removal, until the next round.
    private var names: [String: [ServerID]]?
    /// The disks that count as down until their inventory has been checked (A9).
    var absent: Set<DiskID> = []
    /// When a server last came up; nil once all servers have registered and reported their sets.
    private var arrival: Instant?

    init(_ ids: [ServerID] = []) {
        self.ids = ids
        states = ids.map(ServerState.init)
    }

    subscript(id: ServerID) -> ServerState? { index(of: id).map { states[$0] } }

    /// Reads a server's state without copying it.
    @inline(__always)
    func read<Result>(_ id: ServerID, _ body: (borrowing ServerState) -> Result) -> Result? {
        guard let index = index(of: id) else { return nil }
        return body(states[index])
    }
    @discardableResult
    mutating func update<Result>(_ id: ServerID, _ change: (inout ServerState) -> Result) -> Result?
    {
        guard let index = index(of: id) else { return nil }
        return change(&states[index])
    }

    /// Records the part of a report that describes the server and its disks.
    mutating func hear(
        _ report: ServerReport, as record: ServerRecord, number: UInt64, now: Instant
    ) {
        let index = position(of: record.id)
        if index == ids.count || ids[index] != record.id {
            ids.insert(record.id, at: index)
            states.insert(ServerState(id: record.id), at: index)
        }
        if !states[index].isHeard(now) { arrival = now }
        for disk in report.disks where states[index].put(disk, number: number, at: now) {
            arrival = now
        }
        states[index].heard = now
        states[index].reported = now
        states[index].record = record
        states[index].connections = report.connections
    }

    /// Marks a disconnected server as down until it reports again, so that no new file is placed on
    /// a server that was just killed.
    mutating func lose(_ server: ServerID, at now: Instant) {
        update(server) { $0.disconnect(at: now) }
    }

    /// Whether a disk can be used now; nil if its server has not been heard yet.
    func isUp(_ disk: DiskRecord, now: Instant) -> Bool? {
        guard let index = index(of: disk.server), !absent.contains(disk.id) else { return false }
        guard states[index].heard != nil else { return nil }
        return states[index].isHeard(now) && !states[index].isRefused
            && states[index].isHeard(disk.id, now)
            && states[index].disks.contains {
                $0.disk == disk.id && $0.incarnation == disk.incarnation && !$0.hasFailed
            }
    }

    /// Whether a server has just appeared, and may have replicas that the leader cannot use yet.
    var awaitsInventory: Bool { arrival != nil }

    /// Updates `isUp` and `awaitsInventory`. Returns the servers that went up or down.
    mutating func observe(now: Instant) -> [(id: ServerID, isUp: Bool)] {
        var changes: [(id: ServerID, isUp: Bool)] = []
        var isInventoried = true
        for index in states.indices {
            let isUp = states[index].isHeard(now)
            if isUp != states[index].isUp { changes.append((ids[index], isUp)) }
            states[index].isUp = isUp
            if isUp, states[index].isRegistering || !states[index].inventory.isConfirmed {
                isInventoried = false
            }
        }
        if isInventoried || arrival.map({ now - $0 >= Self.inventoryTimeout }) == true {
            arrival = nil
        }
        return changes
    }

    // MARK: Names

    /// The registered servers with this name.
    func named(_ name: String, in cluster: ClusterMap) -> [ServerID] {
        guard let names else { return cluster.serverRecords.filter { $0.name == name }.map(\.id) }
        return names[name] ?? []
    }
    mutating func indexNames(in cluster: ClusterMap) {
        guard names == nil else { return }
        names = Dictionary(cluster.serverRecords.map { ($0.name, [$0.id]) }, uniquingKeysWith: +)
    }
    mutating func forgetNames() { names = nil }

    private func index(of id: ServerID) -> Int? {
        let index = position(of: id)
        return index < ids.count && ids[index] == id ? index : nil
    }
    private func position(of id: ServerID) -> Int {
        ids.sortedIndex(notBelow: { $0 < id })
    }
}
