// An operator's connection to a cell: the queries and operations that all reports build on.
//
// Invariants:
//  1. Nothing in this module prints or ends the process: masters call it for their web API.
//  2. Every call blocks, so it must not run on an event loop.

package import Base
package import Client
import ClientAdmin
package import ClientSessions
package import MartletKit
import Platform
import Supervisor
import VolumeTools
package import Wire

package struct Admin: SetSource, Sendable {
    package let fileSystem: FileSystem
    package let target: CellTarget
    /// Interrupts queries that are waiting at `end`.
    let cancellation: Cancellation?
    private let end: Instant?

    /// Takes over a connected client. After `end`, queries fail with `interrupted`.
    package init(_ fileSystem: FileSystem, of target: CellTarget, until end: Instant? = nil) {
        self.fileSystem = fileSystem
        self.target = target
        self.end = end
        cancellation = end.map { end in Cancellation { BootClock.now() >= end } }
    }

    /// Connects with a new client, which is closed again if that fails.
    package init(
        connectingTo target: CellTarget, _ options: ClientOptions, until end: Instant? = nil
    ) throws(MartletError) {
        let client = Result { () throws(ClientError) in
            try FileSystem(starting: target, options: options)
        }
        self.init(try client.mapError { MartletError($0) }.get(), of: target, until: end)
        do throws(ClientError) {
            try fileSystem.connect()
        } catch {
            close()
            throw MartletError(error, of: target)
        }
    }

    package func close() { fileSystem.close() }

    // MARK: Queries

    /// Runs `body` unless the time is up. Errors name `what`.
    package func request<Value>(
        _ what: String, _ body: () throws(FileError) -> Value
    ) throws(MartletError) -> Value {
        if let end, BootClock.now() >= end { throw MartletError(file: .interrupted, what) }
        return try attempt(what, body)
    }

    package func status(_ what: String = "status") throws(MartletError) -> CellStatus {
        try request(what) { () throws(FileError) in try fileSystem.admin.status(cancellation) }
    }

    func operations(_ what: String = "operations") throws(MartletError) -> CellOperations {
        try request(what) { () throws(FileError) in try fileSystem.admin.operations(cancellation) }
    }

    func clients(_ what: String) throws(MartletError) -> [ClientView] {
        try request(what) { () throws(FileError) in try fileSystem.admin.clients(cancellation) }
    }

    /// Every client's key, address and faults.
    package func clientDetails() throws(MartletError) -> [ClientDetail] {
        var all: [ClientDetail] = []
        while case .clients(let page) = try reply(to: .clients(after: all.last?.session ?? .none)),
            !page.isEmpty
        {
            all += page
        }
        return all
    }

    func resolve(_ path: RemotePath, followLast: Bool) throws(MartletError) -> Attributes {
        try fileSystem.requireFiles()
        return try request(path.text) { () throws(FileError) in
            try fileSystem.resolve(path.bytes, followLast: followLast, cancellation)
        }
    }

    package func facts() throws(MartletError) -> CellFacts {
        try request("facts") { () throws(FileError) in try fileSystem.admin.facts(cancellation) }
    }

    package func reply(to query: CellQuery, _ what: String = "diagnostics") throws(MartletError)
        -> CellReply
    {
        try request(what) { () throws(FileError) in try fileSystem.admin.query(query, cancellation)
        }
    }

    func ask(_ query: AccountQuery) throws(MartletError) -> AccountReply {
        try request("accounts") { () throws(FileError) in
            try fileSystem.ask(query, in: UserScope(), cancellation)
        }
    }

    package func map(after last: SetID) throws(MartletError) -> SetMap {
        try request("map") { () throws(FileError) in
            try fileSystem.admin.map(after: last, cancellation)
        }
    }

    /// The state of the cell with the selected sets.
    package func overview(with selections: [SetSelection]) throws(MartletError) -> CellOverview {
        guard case .summary(let summary) = try reply(to: .summary, "status") else {
            throw MartletError(file: .io, "status")
        }
        return try overview(try status(), .summary(summary)).loading(selections, from: self)
    }

    /// The state of the cell with every set. The cost is proportional to the size of the cell.
    package func overview() throws(MartletError) -> CellOverview {
        let status = try status()
        var sets: [SetStatus] = []
        try forEachMapPage { sets += $0 }
        var overview = try overview(status, .all(sets))
        overview.replaceSets(try overview.addingGroups(to: sets, from: self))
        return overview
    }

    /// The number of sets that do not serve, except for spare columns, and for restored sets that
    /// await an operator.
    package func offlineSets() throws(MartletError) -> Int {
        try overview(with: [.irregular]).sets.count {
            !$0.isServing && $0.held == nil && !$0.isSpareColumn
        }
    }

    private func overview(
        _ status: CellStatus, _ sets: CellOverview.Sets
    ) throws(MartletError) -> CellOverview {
        var overview = CellOverview(
            status: status, sets: sets, operations: try operations(),
            facts: try facts(), diagnostics: try diagnostics())
        overview.storage = try storage()
        return overview
    }

    func storage() throws(MartletError) -> StorageFacts {
        guard case .storage(let facts) = try reply(to: .storage) else {
            throw MartletError(file: .io, "storage")
        }
        return facts
    }

    /// A leader of the previous release does not know that it is outdated, so this adds it.
    package func hosts(of overview: CellOverview) throws(MartletError) -> HostFacts {
        guard case .hosts(var hosts) = try reply(to: .hosts) else {
            throw MartletError(file: .io, "hosts")
        }
        if fileSystem.masters.isLeaderOutdated,
            let leader = overview.status.masters.first(where: \.isLeader)
        {
            hosts.releases.append(
                OlderRelease(
                    role: .master, node: UInt64(leader.id.rawValue),
                    version: Release.previous.version,
                    origin: "the leader, which cannot name the others"))
        }
        return hosts
    }

    /// Whether the upgrade of the cell is complete.
    package func isUpgraded() throws(MartletError) -> Bool {
        try request("the cell's format") { () throws(FileError) in
            try fileSystem.isUpgraded(cancellation)
        }
    }

    /// Whether a server accepts both the old and the new cell key.
    package func isRotating() throws(MartletError) -> Bool {
        try diagnostics().rotation != KeyRotation()
    }

    private func diagnostics() throws(MartletError) -> CellDiagnostics {
        guard case .diagnostics(var diagnostics) = try reply(to: .diagnostics) else {
            throw MartletError(file: .io, "diagnostics")
        }
        let mirrors = try request("mirrors") { () throws(FileError) in
            try fileSystem.ask(.staleMirrors, cancellation)
        }
        if case .volumeDetails(let stale, _, _, _) = mirrors { diagnostics.staleMirrors = stale }
        return diagnostics
    }

    // MARK: Operations

    /// Performs an operation. A refusal is an error that gives the reason.
    package func perform(_ operation: Operation, _ what: String) throws(MartletError) {
        let refusal: Refusal?
        do throws(FileError) {
            refusal = try fileSystem.admin.operate(operation)
        } catch {
            if error == .notPermitted, let key = fileSystem.ownKey {
                throw MartletError(
                    .denied,
                    "\(what): the key \(key.name) may not do this, because it could endanger the "
                        + "cell; use the cell's key")
            }
            guard error == .notSupported else { throw MartletError(file: error, what) }
            var overview = try overview(with: [])
            overview.hosts = try hosts(of: overview)
            throw MartletError(.refusedAsUnsafe, "\(what): \(overview.upgradeRemedy)")
        }
        guard let refusal else { return }
        throw MartletError(.refusedAsUnsafe, "\(what): \(refusal)")
    }

    /// Performs an operation on all of the servers, or on none.
    package func perform(
        on servers: [ServerStatus], _ operation: (ServerID) -> Operation
    ) throws(MartletError) {
        try perform(
            .together(servers.map { operation($0.id) }, isForced: false), servers.names)
    }
}

extension [ServerStatus] {
    package var names: String { map(\.name).joined(separator: ", ") }
}
