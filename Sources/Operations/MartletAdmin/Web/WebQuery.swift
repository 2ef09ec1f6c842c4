// The read-only queries of the web API. Most return what a command prints with --json.
//
// Invariants:
//  1. Each query has a client of its own, which is closed before the query returns.
//  2. A request to the masters waits at most `requestLimit`, and none starts after `queryLimit`.

package import Base
import Client
import ClientSessions
import Glibc
package import MartletKit
import Platform
package import Transport
import VolumeTools
import Wire

/// The raw values are the routes below /api.
package enum WebQuery: String, CaseIterable, Sendable {
    case health, status, top, rebalance, clients, events, list, info, explain, volumes, snapshots
    /// Like `top`, with the tenants of a `TenantSelection`.
    case tenants
    /// Their subjects are settings and a path.
    case space, owners, changes

    /// Whether the query needs a path, the name of a server or a selection.
    package var takesSubject: Bool {
        [.list, .info, .explain, .snapshots, .tenants, .space, .owners, .changes].contains(self)
    }
}

/// Runs the queries of one master against its own cell. Calls block.
package struct WebBackend: Sendable {
    private static let requestLimit = Interval.seconds(10)
    private static let queryLimit = Interval.seconds(15)
    /// One more than the page shows, so that it can tell that a listing is incomplete.
    private static let listingLimit = 2_001
    /// Every load query connects to each sampled chunk server, from the master's process.
    private static let sampledServers = 256

    private let masters: [String]
    private let cell: CellID
    private let keys: KeyRing

    /// `keys` is the master's own ring, so queries follow a key rotation and read no file.
    package init(masters: [String], cell: CellID, keys: KeyRing) {
        self.masters = masters
        self.cell = cell
        self.keys = keys
    }

    /// Returns the JSON text. Fails with `interrupted` if the query exceeds its time limit. The
    /// query runs with the key of this number, so the leader enforces that key's rights.
    package func run(_ query: WebQuery, subject: String, key: UInt64) throws(MartletError) -> String
    {
        let json: JSON
        do throws(MartletError) {
            json = try connected(query.rawValue, key: key) { (admin) throws(MartletError) in
                try Self.report(query, subject, admin).json
            }
        } catch {
            // A cell that does not answer is itself a health finding.
            guard query == .health, error.status != .interrupted else { throw error }
            json = HealthReport(failure: error).json
        }
        return json.encoded(indented: query != .top && query != .tenants) + "\n"
    }

    /// The health for metrics, which need no paths of damaged files.
    package func health() -> HealthReport {
        do throws(MartletError) {
            return try connected("health") { (admin) throws(MartletError) in
                try HealthReport(admin, withPaths: false)
            }
        } catch {
            return HealthReport(failure: error)
        }
    }

    private func connected<Value>(
        _ label: String, key: UInt64 = 0, _ body: (Admin) throws(MartletError) -> Value
    ) throws(MartletError) -> Value {
        let end = BootClock.now() + Self.queryLimit
        let own = keys.all.map { key == 0 ? $0 : $0.clientKey(key) }
        let target = try CellTarget(cell, KeyFile(own, of: cell), hosts: masters)
        try CellAddress.resolve(masters, within: Self.requestLimit)
        let options = ClientOptions(label: "martlet \(label)", deadline: Self.requestLimit)
        let admin = try Admin(connectingTo: target, options, until: end)
        defer { admin.close() }
        return try body(admin)
    }

    private static func report(
        _ query: WebQuery, _ subject: String, _ admin: Admin
    ) throws(MartletError) -> any JSONConvertible {
        switch query {
        case .health: return try HealthReport(admin, withPaths: true)
        case .status: return try StatusReport(admin)
        case .rebalance: return try RebalanceReport(admin)
        case .clients: return try SessionReport(admin)
        case .events: return try EventReport(admin, seconds: 7 * 86_400)
        case .list: return try DirectoryListing(try RemotePath(subject), limit: listingLimit, admin)
        case .info:
            return InfoReport([
                try FileLocations(try RemotePath(subject), admin, try admin.overview(with: []))
            ])
        case .explain: return try ExplainReport(try ExplainReport.Subject(subject), admin)
        case .volumes: return try VolumeReport(VolumeService(admin.fileSystem, admin.cancellation))
        case .snapshots:
            let service = VolumeService(admin.fileSystem, admin.cancellation)
            return try SnapshotReport(try RemotePath(subject), service)
        case .space: return try SpaceMap(subject, admin)
        case .owners: return try OwnerReport(ranking: subject, admin)
        case .changes: return try RecentChanges(subject, admin)
        case .top, .tenants:
            let selection =
                query == .top ? TenantSelection() : try TenantSelection(parsing: subject)
            let sampler = try TopSampler(
                admin, serverLimit: sampledServers, withTenants: query == .tenants)
            defer { sampler.close() }
            usleep(500_000)
            return try sampler.next(selection)
        }
    }
}
