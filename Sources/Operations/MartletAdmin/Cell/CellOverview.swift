// The state that the reports are built from: servers, replica sets and running tasks.

package import Base
package import MartletKit
package import Placement
import Supervisor
package import Wire

/// The leader's view of a cell. Its parts come from consecutive queries.
package struct CellOverview: Sendable {
    let status: CellStatus
    let summary: SetSummary
    let operations: CellOperations
    let facts: CellFacts
    let diagnostics: CellDiagnostics
    package var storage = StorageFacts()
    /// Only `martlet health` fetches these.
    package var archive = ArchiveStatus()
    package var gray = GrayFaults()
    package var space = SpaceFacts()
    package var hosts = HostFacts()
    package var owners = CrowdedOwners()
    package var notifications = NotifyFacts()
    /// The labels of the disks that the report may name.
    package var labels: [ServerID: DiskLabel] = [:]
    /// The bytes of other programs on the file systems of the disks that they have filled.
    package var otherFiles: [DiskID: UInt64] = [:]
    /// The network addresses that accept connections although their servers are down.
    package var listening: Set<String> = []
    /// Sorted by name.
    package let servers: [ServerStatus]
    /// The sets that were loaded, in ascending order. They may be more than were selected.
    private(set) var sets: [SetStatus] = []
    let hasAllSets: Bool
    private var setIndices: [SetID: Int] = [:]
    private let indices: [ServerID: Int]
    private let homes: [DiskID: Int]
    /// The index of the last server of each lost disk.
    private let formerHomes: [DiskID: Int]
    private let diskSets: [DiskID: DiskSets]
    private let ambiguousNames: Set<String>
    private let ambiguousProcesses: Set<String>

    package enum Sets {
        case summary(SetSummary)
        /// The whole map.
        case all([SetStatus])
    }

    package init(
        status: CellStatus, sets: Sets, operations: CellOperations, facts: CellFacts,
        diagnostics: CellDiagnostics
    ) {
        self.status = status
        self.operations = operations
        self.facts = facts
        self.diagnostics = diagnostics
        servers = Self.sorted(status.servers)
        indices = Dictionary(zip(status.servers.map(\.id), 0...)) { first, _ in first }
        var homes: [DiskID: Int] = [:]
        var formerHomes: [DiskID: Int] = [:]
        var (names, ambiguous) = (Set<String>(), Set<String>())
        for (index, server) in status.servers.enumerated() {
            for disk in server.disks { homes[disk.disk] = index }
            for disk in server.lost { formerHomes[disk] = index }
            if !names.insert(server.name).inserted { ambiguous.insert(server.name) }
        }
        (self.homes, self.formerHomes, ambiguousNames) = (homes, formerHomes, ambiguous)
        let processes = Dictionary(grouping: status.servers, by: \.processName)
        ambiguousProcesses = Set(processes.filter { Set($1.map(\.id.unit)).count > 1 }.keys)
        switch sets {
        case .summary(let known): (summary, hasAllSets) = (known, false)
        case .all(let all):
            (summary, hasAllSets) = (
                SetSummary(of: all, goal: Redundancy(stored: status.goal)), true
            )
        }
        diskSets = Dictionary(summary.disks.map { ($0.disk, $0) }) { first, _ in first }
        if case .all(let all) = sets { replaceSets(all) }
    }

    /// Of two entries for one set, the later one counts.
    mutating func replaceSets(_ loaded: [SetStatus]) {
        let ids = loaded.map(\.id)
        let isAscending = zip(ids, ids.dropFirst()).allSatisfy { $0 < $1 }
        sets = loaded
        setIndices = Dictionary(zip(ids, 0...)) { $1 }
        if !isAscending { replaceSets(setIndices.keys.sorted().compactMap { set($0) }) }
    }

    /// Nil if the set does not exist or was not loaded.
    func set(_ id: SetID) -> SetStatus? { setIndices[id].map { sets[$0] } }

    var repair: RepairDiagnostics { diagnostics.repair }

    func server(_ id: ServerID) -> ServerStatus? { indices[id].map { status.servers[$0] } }
    func name(of id: ServerID) -> String { server(id).map { name(of: $0) } ?? "server \(id)" }
    /// NAME for the disk NAME/2, unless several processes have that name.
    func processName(of id: ServerID) -> String {
        guard let process = server(id)?.processName, !ambiguousProcesses.contains(process) else {
            return name(of: id)
        }
        return process
    }

    /// Sorts by name, with `chunkserver-2` before `chunkserver-10`.
    static func sorted(_ servers: [ServerStatus]) -> [ServerStatus] {
        let keys = servers.map { ($0.name.count, $0.name) }
        return keys.indices.sorted { keys[$0] < keys[$1] }.map { servers[$0] }
    }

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
        let names = abridged(servers.map(\.name), to: 64)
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
    private func isDouble(_ server: ServerStatus) -> Bool { ambiguousNames.contains(server.name) }
    /// The name of a server, with its ID if the name is ambiguous.
    func name(of server: ServerStatus) -> String {
        isDouble(server) ? "\(server.name) (\(server.id))" : server.name
    }
    /// The servers that are down while another one runs with their name and address.
    var replacedServers: [ServerStatus] {
        let doubles = status.servers.filter { isDouble($0) && !$0.address.network.isEmpty }
        let running = Set(doubles.filter(\.isUp).map { [$0.name, $0.address.network] })
        return doubles.filter { !$0.isUp && running.contains([$0.name, $0.address.network]) }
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
    func strayBytes(on server: ServerStatus) -> UInt64 {
        server.disks.reduce(0) { $0 + (diskSets[$1.disk]?.strayBytes ?? 0) }
    }
    var strayBytes: UInt64 {
        summary.disks.reduce(0) { $0 + (homes[$1.disk] == nil ? 0 : $1.strayBytes) }
    }

    func isDraining(_ server: ServerStatus) -> Bool {
        operations.draining.contains(server.id)
    }

    var setCount: Int {
        // The status is a later query, so it may include a new set that the summary does not.
        Int(summary.uncounted == 0 ? summary.setsByMembers.reduce(0, +) : status.sets.total)
    }
    /// The number of sets that follow the cell's goal.
    var followingSetCount: Int { setCount - setCount(withMembers: { $0 == 0 }) }
    var cellGoal: Redundancy { Redundancy(stored: status.goal) }
    func goal(of set: SetStatus) -> Redundancy { set.configuration.goal(or: cellGoal) }
    /// The number of sets whose number of members passes the test. A set with a fixed goal counts
    /// as having no members.
    func setCount(withMembers isIncluded: (Int) -> Bool) -> Int {
        let counts = summary.setsByMembers.enumerated().filter { isIncluded($0.offset) }
        return min(setCount, counts.reduce(0) { $0 + Int($1.element) })
    }
    /// The number of sets that have the disk as a member.
    func setCount(on disk: DiskID) -> Int { Int(diskSets[disk]?.sets ?? 0) }
    func setCount(on server: ServerStatus) -> Int {
        server.disks.reduce(0) { $0 + setCount(on: $1.disk) }
    }

    /// The loaded sets that have a member on one of the disks.
    func sets(on disks: [DiskID]) -> [SetStatus] {
        let disks = Set(disks)
        return sets.filter { $0.configuration.members.contains(where: disks.contains) }
    }

    func medium(of disk: DiskID) -> Medium { storage.hardDisks.contains(disk) ? .hdd : .ssd }
    func medium(of server: ServerStatus) -> String? {
        server.disks.first.map { "\(medium(of: $0.disk))" }
    }

    /// The input of the placement rules: every disk with its usage.
    package var view: ClusterView {
        var view = ClusterView(
            servers: status.servers.map {
                ClusterView.Server(
                    $0.id, at: $0.address, rack: $0.rack, isUp: $0.isUp, isDraining: isDraining($0))
            },
            disks: status.servers.enumerated().flatMap { index, server in
                // Two servers may report one disk if it was cloned or moved.
                server.disks.filter { homes[$0.disk] == index }.map {
                    ClusterView.Disk($0, of: server.id, medium(of: $0.disk))
                }
            },
            sets: [])
        let betweenServers = repair.brokenLinks.filter { $0.from != $0.to }
        view.links = LinkMap(broken: betweenServers.map { ($0.from, $0.to) })
        view.separatesMedia = storage.separatesMedia
        view.rest(facts.resting.map(\.server), goal: Redundancy(stored: status.goal))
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

extension ServerStatus {
    /// The sum of a value over its disks.
    func total(_ value: (DiskReport) -> UInt64) -> UInt64 { disks.reduce(0) { $0 + value($1) } }

    /// A process with several disks names them NAME/1, NAME/2 and so on.
    fileprivate var processName: String {
        name.lastIndex(of: "/").map { String(name[..<$0]) } ?? name
    }
}
