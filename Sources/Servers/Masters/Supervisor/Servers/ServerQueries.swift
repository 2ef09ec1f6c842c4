// Read-only queries about chunk servers and their disks.

package import Base
package import MasterState
import Placement
package import Wire

extension ServerMonitor {
    // MARK: Liveness

    /// All known servers, and those that were up in the last round. Both lists are ascending.
    package var all: [ServerID] { table.states.map(\.id) }
    package var up: [ServerID] { table.states.filter(\.isUp).map(\.id) }

    package func isUp(_ server: ServerID) -> Bool { table.read(server) { $0.isUp } ?? false }
    /// Whether this leader has had a report from the server.
    package func hasReported(_ server: ServerID) -> Bool {
        table.read(server) { $0.heard != nil } ?? false
    }

    /// Whether a disk can be used now. A new leader presumes that a server is up until the server
    /// has had time to report.
    func isUp(_ disk: DiskRecord, now: Instant) -> Bool {
        table.isUp(disk, now: now) ?? (now - since < Limits.serverSilence)
    }

    func isUsable(_ disk: DiskID, _ context: MasterContext) -> Bool {
        context.disk(disk).map { isUp($0, now: context.now) } ?? false
    }

    /// Whether the disk's server is up, but no longer reports the disk.
    func isLost(_ disk: DiskRecord) -> Bool {
        guard let state = table[disk.server], let heard = state.heard else { return false }
        return state.isUp && !state.disks.isEmpty && !state.isHeard(disk.id, heard)
    }

    /// Whether the server is down, and another one runs with the same name and address.
    func isReplaced(_ server: ServerID, _ context: MasterContext) -> Bool {
        let map = context.metadata.cluster
        guard !isUp(server), let old = map.server(server), !old.address.network.isEmpty else {
            return false
        }
        return table.named(old.name, in: map).contains {
            isUp($0) && map.server($0)?.address.network == old.address.network
        }
    }

    /// How long a server has been down. `isLonger` means that this is only a lower bound.
    func silence(of server: ServerID, _ context: MasterContext) -> (
        length: Interval, isLonger: Bool
    ) {
        if let reported = table[server]?.reported { return (context.now - reported, false) }
        let disks = context.metadata.cluster.disks(of: server).map(\.id)
        if let evicted = disks.compactMap(context.departures.time(of:)).min() {
            return (context.logTime - evicted + Limits.serverSilence + Limits.eviction, false)
        }
        let down = disks.compactMap(context.faults.downSince).max()
        return (context.now - min(down ?? since, since), true)
    }

    func inventory(of server: ServerID) -> Inventory {
        table.read(server) { $0.inventory } ?? Inventory()
    }

    /// Whether some of the server's reports are still queued, or were dropped.
    func hasUnreadReports(_ server: ServerID) -> Bool {
        backlog.contains(server) || inventory(of: server).isStale
    }

    // MARK: Locations and names

    /// The members of a set with their addresses and liveness.
    package func locate(_ set: SetID, _ context: MasterContext) -> SetView? {
        var view = context.metadata.cluster.setView(set) { isUp($0, now: context.now) }
        view?.isDoubted = context.metadata.doubts.isDoubted(set)
        return view
    }

    /// Adds the locations of its sets to a file's layout.
    package func locate(_ layout: Layout, _ context: MasterContext) -> Layout {
        var located = context.metadata.cluster.resolve(layout) { isUp($0, now: context.now) }
        for index in located.sets.indices {
            let set = located.sets[index].configuration.set
            located.sets[index].isDoubted = context.metadata.doubts.isDoubted(set)
        }
        return located
    }

    /// The name of a server for operators. It includes the identifier if the name is ambiguous.
    package func name(of server: ServerID, _ context: MasterContext) -> String {
        let record = context.metadata.cluster.server(server) ?? table[server]?.record
        guard let name = record?.name, !name.isEmpty else { return "server \(server)" }
        let isAmbiguous = table.named(name, in: context.metadata.cluster).contains { $0 != server }
        return isAmbiguous ? "\(name) (\(server))" : name
    }

    func name(of disk: DiskID, _ context: MasterContext) -> String {
        guard let server = context.disk(disk)?.server else { return "disk \(disk)" }
        let isOnlyDisk = context.metadata.cluster.disks(of: server).count == 1
        return name(of: server, context) + (isOnlyDisk ? "" : " (disk \(disk))")
    }

    // MARK: Space

    /// Whether every server has reported its space, or has had the time to do so.
    package func knowsSpace(now: Instant) -> Bool {
        now - since >= Limits.serverSilence || table.states.allSatisfy { $0.reported != nil }
    }

    /// The usable space at the cell's goal; nil while a new leader still awaits reports.
    package func statistics(on medium: Medium? = nil, _ context: MasterContext) -> CellStatistics? {
        guard knowsSpace(now: context.now) else { return nil }
        let (capacity, free) = space(on: medium, context)
        let (replicas, counts) = (UInt64(context.goal.members), context.metadata.counts)
        return CellStatistics(
            capacity: capacity / replicas, free: free / replicas,
            files: counts.files + counts.directories)
    }

    /// The raw space of the running disks. Nil stands for any medium.
    package func space(on medium: Medium?, _ context: MasterContext)
        -> (capacity: UInt64, free: UInt64)
    {
        var (capacity, free): (UInt64, UInt64) = (0, 0)
        for disk in table.states.filter(\.isUp).flatMap(diskReports)
        where !disk.hasFailed && (medium == nil || context.disk(disk.disk)?.medium == medium) {
            capacity += disk.capacity
            free += disk.capacity - min(disk.used, disk.capacity)
        }
        return (capacity, free)
    }

    package func refusesData(_ disk: DiskRecord) -> Bool {
        table.read(disk.server) { $0.disks.contains { $0.disk == disk.id && $0.refusesData } }
            == true
    }

    /// The last report of a disk. Its capacity is the disk's share of its file system.
    func diskReport(of disk: DiskRecord) -> DiskReport? {
        table.read(disk.server) { state in
            state.disks.first { $0.disk == disk.id }.map { shares.limiting($0, of: state) }
        } ?? nil
    }

    func diskReports(of state: ServerState) -> [DiskReport] {
        state.present.map { shares.limiting($0, of: state) }
    }

    /// The disks of a server as last reported, or else as the log has them.
    package func knownDisks(of server: ServerID, _ context: MasterContext) -> [DiskReport] {
        if let state = table[server], state.heard != nil {
            // A disk may have moved to another server, or be a copy of one there.
            return diskReports(of: state).filter {
                context.disk($0.disk)?.server ?? server == server
            }
        }
        return context.metadata.cluster.disks(of: server).map { record in
            DiskReport(
                disk: record.id, incarnation: record.incarnation, capacity: record.capacity,
                used: 0, stored: 0, logical: 0, recentBytes: 0, hasFailed: false)
        }
    }

    /// The cell as `martlet status` shows it. A server that has not reported counts as down.
    func reportedView(_ context: MasterContext) -> ClusterView {
        let draining = Set(context.metadata.cluster.draining)
        var (servers, disks) = ([ClusterView.Server](), [ClusterView.Disk]())
        for record in context.metadata.cluster.serverRecords {
            servers.append(
                ClusterView.Server(
                    record.id, at: record.address, rack: record.rack, isUp: isUp(record.id),
                    isDraining: draining.contains(record.id)))
            for disk in knownDisks(of: record.id, context) {
                guard let medium = context.disk(disk.disk)?.medium else { continue }
                disks.append(ClusterView.Disk(disk, of: record.id, medium))
            }
        }
        var view = ClusterView(servers: servers, disks: disks, sets: [])
        view.separatesMedia = context.metadata.cluster.separatesMedia
        view.rest(context.metadata.resting.map(\.server), goal: context.goal)
        return view
    }
}
