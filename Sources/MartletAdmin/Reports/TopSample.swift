// The samples of `martlet top`: the load by server, operation and client.

import Base
import Client
package import MartletKit
import Platform
import Wire

/// The metrics of all servers at one moment.
struct LoadReading {
    let at = BootClock.now()
    let status: CellStatus
    let operations: CellOperations
    let clients: [ClientView]
    /// The metrics of each master, then of each chunk server; nil if it does not answer.
    let measures: [[Measure]?]

    init(_ admin: Admin, _ reader: MeasureReader, serverLimit: Int) throws(MartletError) {
        status = try admin.status("top")
        operations = try admin.operations("top")
        clients = try admin.clients("top")
        let isWithinLimit = status.servers.count <= serverLimit
        let servers =
            status.masters.map { (address: $0.address, isRead: $0.isUp) }
            + status.servers.map { (address: $0.address, isRead: $0.isUp && isWithinLimit) }
        measures = inParallel(servers, threads: min(32, servers.count)) { server in
            server.isRead ? reader.read(server.address) : nil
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
    }
    private(set) var servers: [Row] = []
    private(set) var requests: [Row] = []
    private(set) var clients: [Row] = []
    let reading: LoadReading

    /// The change in one server's metrics. After a restart, the new values count in full.
    private struct Change {
        let old: [Measure]
        let new: [Measure]
        let seconds: Double

        func rate(_ name: MeasureName) -> Double {
            counts(name).first?.1 ?? 0
        }
        private func before(_ measure: Measure) -> Measure? {
            old.first { $0.name == measure.name && $0.labels == measure.labels }
        }
        /// The distributions of a metric, keyed by the value of a label.
        func times(_ name: MeasureName, by label: String = "") -> [(String, Distribution)] {
            new.filter { $0.name == name.rawValue }.compactMap { measure in
                guard let times = Distribution(measure.values) else { return nil }
                let before = before(measure).flatMap { Distribution($0.values) }
                return (measure.label(label), before.map(times.since) ?? times)
            }
        }
        func counts(_ name: MeasureName, by label: String = "") -> [(String, Double)] {
            new.filter { $0.name == name.rawValue }.map { measure in
                let value = measure.values.first ?? 0
                let before = before(measure)?.values.first ?? 0
                return (
                    measure.label(label), Double(value >= before ? value - before : value) / seconds
                )
            }
        }
    }

    init(from old: LoadReading, to new: LoadReading) {
        reading = new
        let seconds = max(0.001, (new.at - old.at).seconds)
        var byOperation: [String: Row] = [:]
        var byClient: [String: Row] = [:]
        func change(_ index: Int) -> Change? {
            guard index < old.measures.count, let before = old.measures[index],
                let now = new.measures[index]
            else { return nil }
            return Change(old: before, new: now, seconds: seconds)
        }
        func note(_ change: Change, in row: inout Row) {
            for (operation, times) in change.times(.requests, by: "operation")
            where times.count > 0 {
                guard !RequestNames.isPatient(operation) else { continue }
                row.requests += Double(times.count) / seconds
                row.times.add(times)
                byOperation[operation, default: Row(name: operation)].times.add(times)
                byOperation[operation]?.requests += Double(times.count) / seconds
            }
            for (client, rate) in change.counts(.clientRequests, by: "client") where rate > 0 {
                byClient[client, default: Row(name: client)].requests += rate
            }
            for (client, rate) in change.counts(.clientBytes, by: "client") where rate > 0 {
                byClient[client, default: Row(name: client)].received += rate
            }
            row.received = change.rate(.received)
            row.sent = change.rate(.sent)
            row.processTime = change.rate(.processTime) / 1e7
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
    }

    package var json: JSON {
        func number(_ value: Double?) -> Double? { value.map { ($0 * 100).rounded() / 100 } }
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
                "cpu_percent": number(row.processTime),
            ])
        }
        let operations = list(requests) { row in
            JSON(["p50_ms": number(row.times.latency(50)), "p99_ms": number(row.times.latency())])
        }
        return JSON([
            "schema": 1, "servers": servers, "operations": operations,
            "clients": list(clients) { JSON(["bytes_per_second": number($0.received)]) },
            "repair_bytes": reading.operations.repairBytes,
            "copied_per_second": reading.operations.copyRate,
        ])
    }
}

/// Samples the load of a cell. Each sample covers the time since the previous one.
package final class TopSampler {
    private let admin: Admin
    private let reader: MeasureReader
    private let serverLimit: Int
    private var last: LoadReading

    /// Each server takes a connection. With more than `serverLimit` chunk servers, only the masters
    /// are sampled.
    package init(_ admin: Admin, serverLimit: Int) throws(MartletError) {
        let reader = try Result { () throws(ClientError) in try MeasureReader(of: admin.target) }
            .mapError { MartletError($0) }.get()
        do throws(MartletError) {
            last = try LoadReading(admin, reader, serverLimit: serverLimit)
        } catch {
            reader.close()
            throw error
        }
        self.admin = admin
        self.reader = reader
        self.serverLimit = serverLimit
    }

    /// Whether the cell has too many chunk servers to sample them.
    package var omitsChunkServers: Bool { last.status.servers.count > serverLimit }

    package func close() { reader.close() }

    package func next() throws(MartletError) -> TopSample {
        let now = try LoadReading(admin, reader, serverLimit: serverLimit)
        defer { last = now }
        return TopSample(from: last, to: now)
    }
}
