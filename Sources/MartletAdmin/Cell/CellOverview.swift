// The state that the reports are built from: servers, replica sets and running tasks.

package import Base
package import MartletKit
import Placement
package import Wire

/// The leader's view of a cell. Its parts come from consecutive queries.
package struct CellOverview {
    let status: CellStatus
    /// In ascending order.
    let sets: [SetStatus]
    let operations: CellOperations
    let facts: CellFacts
    /// Empty if the leader runs an older release.
    let diagnostics: CellDiagnostics
    private let indices: [ServerID: Int]
    private let homes: [DiskID: Int]
    /// The index of the last server of each lost disk.
    private let formerHomes: [DiskID: Int]
    /// The stored bytes of stray replicas: those that are neither members nor being filled.
    private let strays: [ServerID: UInt64]

    package init(
        status: CellStatus, sets: [SetStatus], operations: CellOperations, facts: CellFacts,
        diagnostics: CellDiagnostics
    ) {
        self.diagnostics = diagnostics
        indices = Dictionary(zip(status.servers.map(\.id), 0...)) { first, _ in first }
        self.facts = facts
        self.status = status
        self.sets = sets
        self.operations = operations
        var homes: [DiskID: Int] = [:]
        var formerHomes: [DiskID: Int] = [:]
        for (index, server) in status.servers.enumerated() {
            for disk in server.disks { homes[disk.disk] = index }
            for disk in server.lost { formerHomes[disk] = index }
        }
        self.homes = homes
        self.formerHomes = formerHomes
        var strays: [ServerID: UInt64] = [:]
        // A former member of an under-replicated set may rejoin it, so it is not a stray.
        for set in sets where set.configuration.members.count >= Int(status.goal) {
            for copy in set.copies
            where !set.configuration.members.contains(copy.disk) && copy.disk != set.task?.to {
                guard let home = homes[copy.disk] else { continue }
                strays[status.servers[home].id, default: 0] += copy.stored
            }
        }
        self.strays = strays
    }

    package var servers: [ServerStatus] { Self.sorted(status.servers) }

    var repair: RepairDiagnostics { diagnostics.repair }

    func server(_ id: ServerID) -> ServerStatus? { indices[id].map { status.servers[$0] } }
    func name(of id: ServerID) -> String { server(id).map { name(of: $0) } ?? "server \(id)" }

    /// Sorts by name, with `chunkserver-2` before `chunkserver-10`.
    static func sorted(_ servers: [ServerStatus]) -> [ServerStatus] {
        servers.sorted { ($0.name.count, $0.name) < ($1.name.count, $1.name) }
    }

    /// The server that has a disk.
    func server(of disk: DiskID) -> ServerStatus? { homes[disk].map { status.servers[$0] } }

    /// Resolves names and IDs, without duplicates. NAME selects all disks of a server, and NAME/2
    /// one of them.
    package func servers(named texts: [String]) throws(MartletError) -> [ServerStatus] {
        var found: [ServerStatus] = []
        for text in texts {
            for server in try servers(named: text) where !found.contains(server) {
                found.append(server)
            }
        }
        return found
    }
    private func servers(named text: String) throws(MartletError) -> [ServerStatus] {
        let found = servers.filter {
            $0.name == text || "\($0.id)" == text || $0.name.hasPrefix(text + "/")
        }
        if Set(found.map(\.id.unit)).count == 1 { return found }
        let names = servers.map(\.name).joined(separator: ", ")
        throw MartletError(
            .notFound,
            found.isEmpty
                ? "there is no chunk server '\(text)'; the cell has: \(names)"
                : "several chunk servers are named '\(text)': use the ID (martlet chunkserver list)"
        )
    }

    /// The name of a disk's server, with the disk's ID if the server has several disks.
    func name(of disk: DiskID) -> String {
        guard let server = server(of: disk) else {
            let former = formerHomes[disk].map { " (lost, formerly on \(status.servers[$0].name))" }
            return "disk \(disk)" + (former ?? "")
        }
        return server.disks.count > 1 ? "\(server.name) (disk \(disk))" : name(of: server)
    }
    private func isDouble(_ server: ServerStatus) -> Bool {
        status.servers.contains { $0.name == server.name && $0.id != server.id }
    }
    /// The name of a server, with its ID if the name is ambiguous.
    func name(of server: ServerStatus) -> String {
        isDouble(server) ? "\(server.name) (\(server.id))" : server.name
    }
    /// The argument that selects the server on a command line.
    func handle(of server: ServerStatus) -> String {
        isDouble(server) ? "\(server.id)" : server.name
    }
    /// Describes how long a server has been down.
    static func silence(of server: ServerStatus) -> String {
        "no report for \(server.silence) s" + (server.isSilentLonger ? " or longer" : "")
    }

    /// The stored bytes of the stray replicas on a server.
    func strayBytes(on server: ServerStatus) -> UInt64 { strays[server.id] ?? 0 }
    var strayBytes: UInt64 { strays.values.reduce(0, +) }
    /// The stored bytes of one replica of all data.
    var content: UInt64 { sets.reduce(0) { $0 + $1.stored } }

    func isDraining(_ server: ServerStatus) -> Bool {
        operations.draining.contains(server.id)
    }

    /// The sets with a member on a server.
    func sets(on server: ServerStatus) -> [SetStatus] {
        sets.filter { set in
            set.configuration.members.contains { self.server(of: $0)?.id == server.id }
        }
    }

    /// How many sets have a member on one of the disks.
    func copies(on disks: [DiskID]) -> Int {
        sets.count { $0.configuration.members.contains(where: disks.contains) }
    }

    /// The input of the placement rules: every disk with its usage, and every set.
    var view: ClusterView {
        var view = ClusterView(
            servers: status.servers.map { server in
                ClusterView.Server(
                    id: server.id,
                    host: server.address.machine.isEmpty
                        ? "server \(server.id)" : server.address.machine,
                    rack: server.rack, isUp: server.isUp, isDraining: isDraining(server))
            },
            disks: status.servers.flatMap { server in
                server.disks.map { disk in
                    ClusterView.Disk(
                        id: disk.disk, server: server.id, capacity: disk.capacity,
                        used: disk.used, recentBytes: disk.recentBytes,
                        hasFailed: disk.hasFailed)
                }
            },
            sets: sets.map { set in
                ClusterView.OpenSet(
                    set: set.id, members: set.configuration.members,
                    primary: set.configuration.primary, stored: set.stored, recentBytes: 0)
            })
        let betweenServers = repair.brokenLinks.filter { $0.from != $0.to }
        view.links = LinkMap(broken: betweenServers.map { ($0.from, $0.to) })
        view.rest(facts.resting.map(\.server), goal: Int(status.goal))
        return view
    }

    /// The seconds left of a server's maintenance; nil if it is not in maintenance.
    func maintenanceLeft(of server: ServerStatus) -> UInt64? {
        secondsLeft(facts.resting.first { $0.server == server.id }?.until)
    }
    func maintenanceLeft(of master: MasterStatus) -> UInt64? {
        secondsLeft(diagnostics.policy.maintenance.first { $0.master == master.id }?.until)
    }
    private func secondsLeft(_ end: Timestamp?) -> UInt64? {
        guard let end, end > facts.time else { return nil }
        return UInt64((end - facts.time).wholeSeconds)
    }
}
