// The layout of `martlet top`: tables that share the lines of a screen.

import Base
import Wire

package enum TopTable {
    package enum Order: String, CaseIterable, Sendable {
        case name, requests, p99
        /// These orders apply to tenants. The other tables are then sorted by requests.
        case traffic, stored, metadata
    }

    /// Divides lines among tables with these numbers of rows. Each gets up to three; then the first
    /// one gets all it needs, and the others share the rest.
    package static func share(_ lines: Int, among rows: [Int]) -> [Int] {
        var room = rows.map { min($0, 3, max(1, lines / rows.count)) }
        var left: Int { max(0, lines - room.reduce(0, +)) }
        room[0] = min(rows[0], room[0] + left)
        while left > 0, room != rows {
            for index in room.indices where left > 0 && room[index] < rows[index] {
                room[index] += 1
            }
        }
        return room
    }

    static func rate(_ value: Double) -> String {
        Amounts.decimal(value, places: value < 10 ? 1 : 0)
    }

    /// All tables. The tenants get up to a quarter of the lines, however many servers there are.
    package static func text(_ sample: TopSample, _ order: Order, width: Int, height: Int)
        -> [String]
    {
        guard let tenants = sample.tenants, !tenants.isTrivial else {
            return loadText(sample, order, height)
        }
        let lines = [""] + tenants.lines(width: width, height: height / 4)
        return loadText(sample, order, height - lines.count) + lines
    }

    package static func tenantText(_ sample: TopSample, width: Int, height: Int) -> [String] {
        sample.tenants?.lines(width: width, height: height)
            ?? ["the leader does not count requests by tenant: upgrade the masters"]
    }

    private static func loadText(_ sample: TopSample, _ order: Order, _ height: Int) -> [String] {
        func sorted(_ rows: [TopSample.Row]) -> [TopSample.Row] {
            rows.sorted { left, right in
                switch order {
                case .name: (left.name.count, left.name) < (right.name.count, right.name)
                case .requests, .traffic, .stored, .metadata:
                    (right.requests, left.name) < (left.requests, right.name)
                case .p99:
                    (right.times.latency() ?? 0, left.name)
                        < (left.times.latency() ?? 0, right.name)
                }
            }
        }
        func time(_ value: Double?) -> String {
            value.map { Amounts.decimal($0, places: $0 < 10 ? 1 : 0) + " ms" } ?? "-"
        }
        func bytes(_ value: Double) -> String { Amounts.human(UInt64(max(0, value))) }
        let (status, operations) = (sample.reading.status, sample.reading.operations)
        let all = sample.servers.reduce(into: Distribution()) { $0.add($1.times) }
        let busy = sample.leader?.busyPercent ?? 0
        var lines = [
            "\(status.masters.count(where: \.isUp)) of \(status.masters.count) masters, "
                + "\(status.servers.count(where: \.isUp)) of \(status.servers.count) "
                + "chunk servers, \(status.sessions) clients"
                + (busy > 0 ? "; the leader is \(Int(busy)) % busy" : ""),
            "\(rate(sample.servers.reduce(0) { $0 + $1.requests })) requests/s, p99 "
                + time(all.latency()) + "; "
                + (operations.repairBytes == 0
                    ? "nothing to repair"
                    : "\(Amounts.human(operations.repairBytes)) to copy, "
                        + "\(Amounts.human(operations.copyRate))/s"),
            "",
        ]
        /// Appends a table, cut to `room` rows.
        func add(_ head: [String], _ rows: [[String]], _ room: Int) {
            let shown = rows.prefix(rows.count <= room ? room : room - 1)
            let more = rows.count > shown.count ? ["… \(rows.count - shown.count) more"] : []
            lines += table([head] + shown).split(separator: "\n").map(String.init) + more + [""]
        }
        // Three headings and two blank lines.
        let room = share(
            height - lines.count - 5,
            among: [sample.servers.count, sample.requests.count, sample.clients.count])
        add(
            ["SERVER", "STATE", "USE", "REQ/S", "IN/S", "OUT/S", "P99", "SYNC P99", "CPU"],
            sorted(sample.servers).map { row in
                [
                    String(row.name.suffix(20)), String(row.state.prefix(8)),
                    row.usedPercent.map { "\($0) %" } ?? "-", rate(row.requests),
                    bytes(row.received), bytes(row.sent), time(row.times.latency()),
                    time(row.syncs.latency()), "\(Int(row.processTime)) %",
                ]
            }, room[0])
        add(
            ["OPERATION", "REQ/S", "P50", "P99"],
            sorted(sample.requests).map { row in
                [
                    row.name, rate(row.requests), time(row.times.latency(50)),
                    time(row.times.latency()),
                ]
            }, room[1])
        add(
            ["CLIENT", "REQ/S", "BYTES/S"],
            sorted(sample.clients).map {
                [$0.name.printable, rate($0.requests), bytes($0.received)]
            },
            room[2])
        return lines.dropLast()
    }
}
