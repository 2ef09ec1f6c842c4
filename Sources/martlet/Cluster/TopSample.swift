// What `martlet top` shows: how much servers, operations and clients did between two looks.

import Base
import Client
import MartletKit
import Wire

/// What all servers said at a moment.
struct TopLook {
    let at = Clock.now
    let status: CellStatus
    let operations: CellOperations
    let clients: [ClientView]
    /// Of each master, then of each chunk server; nil: it does not answer.
    let measures: [[Measure]?]

    init(_ fileSystem: FileSystem, _ reader: MeasureReader) throws(MartletError) {
        status = try attempt("top") { () throws(FileError) in try fileSystem.status() }
        operations = try attempt("top") { () throws(FileError) in try fileSystem.operations() }
        clients = try attempt("top") { () throws(FileError) in try fileSystem.clients() }
        let servers =
            status.masters.map { (address: $0.address, isUp: $0.isUp) }
            + status.servers.map { (address: $0.address, isUp: $0.isUp) }
        measures = inParallel(servers, threads: min(32, servers.count)) { server in
            server.isUp ? reader.read(server.address) : nil
        }
    }
}

extension Distribution {
    /// Milliseconds within which so many of 100 were done; nil: there was nothing.
    func latency(_ percent: UInt64 = 99) -> Double? {
        time(ofPercent: percent).map { $0.seconds * 1_000 }
    }
}

/// What was done between two looks, in a second.
struct TopSample {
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
    let look: TopLook

    /// Of a server that started anew meanwhile everything counts.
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
        /// By the value of a label.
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

    init(from old: TopLook, to new: TopLook) {
        look = new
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
            let capacity = server.disks.reduce(0) { $0 + $1.capacity }
            let used = server.disks.reduce(0) { $0 + $1.used }
            var row = Row(name: server.name, state: server.isUp ? "up" : "down")
            row.usedPercent = capacity == 0 ? nil : Int(used * 100 / capacity)
            if let change = change(new.status.masters.count + index) { note(change, in: &row) }
            servers.append(row)
        }
        requests = Array(byOperation.values)
        clients = byClient.values.map { row in
            var row = row
            let known = new.clients.first { "\($0.session)" == row.name }
            row.name = known?.label ?? "client \(row.name)"
            return row
        }
    }

    var json: JSON {
        func number(_ value: Double?) -> JSON {
            value.map { .double(($0 * 100).rounded() / 100) } ?? .null
        }
        func list(_ rows: [Row], _ fields: (Row) -> [(String, JSON)]) -> JSON {
            .array(
                rows.sorted { $0.name < $1.name }.map { row in
                    .object(
                        [
                            ("name", .string(row.name)),
                            ("requests_per_second", number(row.requests)),
                        ]
                            + fields(row))
                })
        }
        return .object([
            ("schema", .integer(1)),
            (
                "servers",
                list(servers) { row in
                    [
                        ("state", .string(row.state)),
                        ("used_percent", row.usedPercent.map { .integer(Int64($0)) } ?? .null),
                        ("received_per_second", number(row.received)),
                        ("sent_per_second", number(row.sent)),
                        ("p99_ms", number(row.times.latency())),
                        ("sync_p99_ms", number(row.syncs.latency())),
                        ("cpu_percent", number(row.processTime)),
                    ]
                }
            ),
            (
                "operations",
                list(requests) { row in
                    [
                        ("p50_ms", number(row.times.latency(50))),
                        ("p99_ms", number(row.times.latency())),
                    ]
                }
            ),
            ("clients", list(clients) { [("bytes_per_second", number($0.received))] }),
            ("repair_bytes", .unsigned(look.operations.repairBytes)),
            ("copied_per_second", .unsigned(look.operations.copyRate)),
        ])
    }
}
