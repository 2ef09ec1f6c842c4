// The samples of `martlet top`: the load by server, operation, client and tenant.

package import Base
import ClientAdmin
import ClientSessions
package import MartletKit
import Platform
import VolumeTools
import Wire

/// The metrics of all servers at one moment.
struct LoadReading {
    let at = BootClock.now()
    let status: CellStatus
    let operations: CellOperations
    let clients: [ClientView]
    /// Nil if tenants are not sampled.
    let keys: [KeyUse]?
    let includesDisks: Bool
    /// The metrics of each master, then of each chunk server; nil if it does not answer.
    let measures: [[Measure]?]

    init(_ admin: Admin, _ reader: MeasureReader, serverLimit: Int, withKeys: Bool)
        throws(MartletError)
    {
        status = try admin.status("top")
        operations = try admin.operations("top")
        clients = try admin.clients("top")
        keys = try admin.request("top") { () throws(FileError) -> [KeyUse]? in
            guard withKeys else { return nil }
            return try admin.fileSystem.admin.keyUse(admin.cancellation)
        }
        let isWithinLimit = status.servers.count <= serverLimit
        includesDisks = isWithinLimit
        let servers =
            status.masters.map { (address: $0.address, isRead: $0.isUp) }
            + status.servers.map { (address: $0.address, isRead: $0.isUp && isWithinLimit) }
        measures = inParallel(servers, threads: min(32, servers.count)) { server in
            server.isRead ? reader.read(server.address) : nil
        }
    }

    /// The metadata requests of each key since `old`. The counters of two leaders are unrelated.
    func keyLoad(since old: LoadReading, seconds: Double) -> [UInt64: TenantLoad] {
        let leaders = [old, self].map { $0.status.masters.first(where: \.isLeader)?.id }
        guard leaders[0] == leaders[1], let earlier = old.keys, let keys else { return [:] }
        let before = Dictionary(earlier.map { ($0.id, $0.requests) }) { $1 }
        return keys.reduce(into: [:]) { load, key in
            let growth = MeasureChange.growth(from: before[key.id] ?? 0, to: key.requests)
            load[key.id] = TenantLoad(metadataRequests: growth / seconds)
        }
    }
}

extension Distribution {
    /// A latency percentile in milliseconds; nil if there were no requests.
    func latency(_ percent: UInt64 = 99) -> Double? {
        time(ofPercent: percent).map { $0.seconds * 1_000 }
    }
}

/// The rates between two readings, per second.
package struct TopSample: JSONConvertible {
    struct Row {
        var name: String
        var state = ""
        var usedPercent: Int?
        var requests = 0.0
        var received = 0.0
        var sent = 0.0
        var times = Distribution()
        var syncs = Distribution()
        var processTime = 0.0
        var busyPercent = 0.0
    }
    private(set) var servers: [Row] = []
    private(set) var requests: [Row] = []
    private(set) var clients: [Row] = []
    let reading: LoadReading
    private(set) var tenants: TenantTable?

    init(
        from old: LoadReading, to new: LoadReading, volumes: [VolumeStatus],
        _ selection: TenantSelection
    ) {
        reading = new
        let seconds = max(0.001, (new.at - old.at).seconds)
        var byOperation: [String: Row] = [:]
        var byClient: [String: Row] = [:]
        var byKey = new.keyLoad(since: old, seconds: seconds)
        func change(_ index: Int) -> MeasureChange? {
            guard index < old.measures.count, let before = old.measures[index],
                let now = new.measures[index]
            else { return nil }
            return MeasureChange(old: before, new: now, seconds: seconds)
        }
        func note(_ change: MeasureChange, in row: inout Row) {
            for (operation, times) in change.times(.requests, by: "operation")
            where times.count > 0 {
                guard !RequestNames.isPatient(operation) else { continue }
                row.requests += Double(times.count) / seconds
                row.times.add(times)
                byOperation[operation, default: Row(name: operation)].times.add(times)
                byOperation[operation]?.requests += Double(times.count) / seconds
            }
            Self.addClients(of: change, to: &byClient)
            Self.addKeys(of: change, to: &byKey)
            row.received = change.rate(.received)
            row.sent = change.rate(.sent)
            row.processTime = change.rate(.processTime) / 1e7
            row.busyPercent = min(100, change.rate(.busyTime) / 1e7)
            for (_, times) in change.times(.diskSyncs) { row.syncs.add(times) }
        }
        for (index, master) in new.status.masters.enumerated() {
            var row = Row(name: "master \(master.id)", state: master.state)
            if let change = change(index) { note(change, in: &row) }
            servers.append(row)
        }
        for (index, server) in new.status.servers.enumerated() {
            let capacity = server.total(\.capacity)
            let used = server.total(\.used)
            var row = Row(name: server.name, state: server.isUp ? "up" : "down")
            row.usedPercent = capacity == 0 ? nil : Int(used * 100 / capacity)
            if let change = change(new.status.masters.count + index) { note(change, in: &row) }
            servers.append(row)
        }
        requests = Array(byOperation.values)
        let labels = Dictionary(new.clients.map { ("\($0.session)", $0.label) }) { $1 }
        clients = byClient.values.map { row in
            var row = row
            row.name = labels[row.name] ?? "client \(row.name)"
            return row
        }
        tenants = new.keys.map { TenantTable(keys: $0, load: byKey, volumes: volumes, selection) }
    }

    private static func addClients(of change: MeasureChange, to rows: inout [String: Row]) {
        let limit = ClientUse.reported.sessions
        for (client, rate) in change.rates(.clientRequests, by: "client", limit: limit)
        where rate > 0 {
            rows[client, default: Row(name: client)].requests += rate
        }
        for (client, rate) in change.rates(.clientBytes, by: "client", limit: limit) where rate > 0
        {
            rows[client, default: Row(name: client)].received += rate
        }
    }

    private static func addKeys(of change: MeasureChange, to load: inout [UInt64: TenantLoad]) {
        func rates(_ name: MeasureName) -> [(UInt64, Double)] {
            change.rates(name, by: "key_id", limit: ClientUse.reported.keys).compactMap {
                id, rate in
                UInt64(id, radix: 16).map { ($0, rate) }
            }
        }
        for (id, rate) in rates(.diskKeyRequests) {
            load[id, default: TenantLoad()].dataRequests += rate
        }
        for (id, rate) in rates(.diskKeyBytes) { load[id, default: TenantLoad()].bytes += rate }
    }

    var leader: Row? { reading.status.masters.firstIndex(where: \.isLeader).map { servers[$0] } }

    /// A rate or a time as JSON shows it.
    static func number(_ value: Double?) -> Double? { value.map { ($0 * 100).rounded() / 100 } }

    package var json: JSON {
        let number = Self.number
        func list(_ rows: [Row], _ fields: (Row) -> JSON) -> [JSON] {
            rows.sorted { $0.name < $1.name }.map { row in
                JSON(["name": row.name, "requests_per_second": number(row.requests)]) + fields(row)
            }
        }
        let servers = list(servers) { row in
            JSON([
                "state": row.state, "used_percent": row.usedPercent,
                "received_per_second": number(row.received), "sent_per_second": number(row.sent),
                "p99_ms": number(row.times.latency()), "sync_p99_ms": number(row.syncs.latency()),
                "cpu_percent": number(row.processTime), "busy_percent": number(row.busyPercent),
            ])
        }
        let operations = list(requests) { row in
            JSON(["p50_ms": number(row.times.latency(50)), "p99_ms": number(row.times.latency())])
        }
        let load = JSON([
            "schema": 1, "servers": servers, "operations": operations,
            "clients": list(clients) { JSON(["bytes_per_second": number($0.received)]) },
            "repair_bytes": reading.operations.repairBytes,
            "copied_per_second": reading.operations.copyRate,
            "includes_disks": reading.includesDisks,
        ])
        return tenants.map { load + $0.json } ?? load
    }
}

/// Samples the load of a cell. Each sample covers the time since the previous one.
package final class TopSampler {
    /// A list of more than this many volumes is reused for `volumeLifetime`, to spare the leader.
    private static let fewVolumes = 128
    private static let volumeLifetime = Interval.seconds(10)

    private let admin: Admin
    private let reader: MeasureReader
    private let serverLimit: Int
    private let withTenants: Bool
    private var last: LoadReading
    private var volumes: (list: [VolumeStatus], at: Instant) = ([], .zero)

    /// Each server takes a connection. With more than `serverLimit` chunk servers, only the masters
    /// are sampled.
    package init(_ admin: Admin, serverLimit: Int, withTenants: Bool) throws(MartletError) {
        let reader = try Result { () throws(ClientError) in try MeasureReader(of: admin.target) }
            .mapError { MartletError($0) }.get()
        do throws(MartletError) {
            last = try LoadReading(admin, reader, serverLimit: serverLimit, withKeys: withTenants)
        } catch {
            reader.close()
            throw error
        }
        self.admin = admin
        self.reader = reader
        self.serverLimit = serverLimit
        self.withTenants = withTenants
    }

    /// Whether the cell has too many chunk servers to sample them.
    package var omitsChunkServers: Bool { !last.includesDisks }

    package func close() { reader.close() }

    package func next(_ selection: TenantSelection) throws(MartletError) -> TopSample {
        let now = try LoadReading(admin, reader, serverLimit: serverLimit, withKeys: withTenants)
        defer { last = now }
        if now.keys != nil,
            volumes.list.count <= Self.fewVolumes || now.at - volumes.at >= Self.volumeLifetime
        {
            volumes = (
                try VolumeService(admin.fileSystem, admin.cancellation).list().volumes, now.at
            )
        }
        return TopSample(from: last, to: now, volumes: volumes.list, selection)
    }
}
