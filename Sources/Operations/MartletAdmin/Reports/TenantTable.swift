// The load, stored bytes and metadata of tenants, for `martlet top` and the web page.
//
// Servers count requests by key. A key's requests are attributed to the innermost volume that
// contains the key's directory.

package import Base
package import MartletKit
package import Wire

/// The tenants that a table shows, and their order.
package struct TenantSelection: Sendable {
    package enum Grouping: String, CaseIterable, Sendable { case key, volume }
    package static let defaultLimit = 100

    package var grouping: Grouping
    package var order: TopTable.Order
    /// Text that the name of a key or the path of the volume must contain.
    package var filter: String
    package var limit: Int

    package init(
        by grouping: Grouping = .key, order: TopTable.Order = .requests, filter: String = "",
        limit: Int = defaultLimit
    ) {
        (self.grouping, self.order, self.filter, self.limit) = (grouping, order, filter, limit)
    }

    /// Parses the web API's form, `GROUPING,ORDER,FILTER`.
    package init(parsing text: String) throws(MartletError) {
        let parts = text.split(separator: ",", maxSplits: 2, omittingEmptySubsequences: false)
            .map { String($0) }
        guard parts.count == 3, let grouping = Grouping(rawValue: parts[0]),
            let order = TopTable.Order(rawValue: parts[1])
        else {
            throw MartletError(.usage, "expected GROUPING,ORDER,FILTER, such as key,requests,db")
        }
        self.init(by: grouping, order: order, filter: parts[2])
    }
}

/// The rates of a key, per second.
package struct TenantLoad: Sendable {
    package var metadataRequests: Double
    package var dataRequests: Double
    package var bytes: Double
    var requests: Double { metadataRequests + dataRequests }

    package init(metadataRequests: Double = 0, dataRequests: Double = 0, bytes: Double = 0) {
        (self.metadataRequests, self.dataRequests) = (metadataRequests, dataRequests)
        self.bytes = bytes
    }

    mutating func add(_ other: TenantLoad) {
        metadataRequests += other.metadataRequests
        dataRequests += other.dataRequests
        bytes += other.bytes
    }
}

package struct TenantTable: JSONConvertible {
    private struct Row {
        /// The names of the keys. That of the cell key is `cellKey`.
        var keys: [String] = []
        var volume: VolumeRow?
        var load = TenantLoad()

        var name: String { keys.count > 1 ? "\(keys.count) keys" : keys.first ?? "-" }

        func rank(_ order: TopTable.Order) -> Double {
            switch order {
            case .name: 0
            case .requests, .p99: load.requests
            case .traffic: load.bytes
            case .stored: Double(volume?.stored ?? 0)
            case .metadata: Double(volume?.metadata ?? 0)
            }
        }
    }
    private struct VolumeRow {
        var path: [UInt8]
        var text: String
        var stored: UInt64
        var metadata: UInt64

        init(_ status: VolumeStatus) {
            (path, text) = (status.path, String(path: status.path))
            stored = [status.used.bytes, status.snapshotBytes, status.deleted.bytes].reduce(0) {
                $0 + min($1, UInt64.max - $0)
            }
            metadata = status.metadata.total
        }
    }
    private static let cellKey = "(cell key)"

    private let rows: [Row]
    /// The number of tenants that match the filter.
    package let count: Int
    /// Whether the cell has neither client keys nor volumes.
    let isTrivial: Bool

    /// A volume without a key has a row of its own. `load` is indexed by key number.
    package init(
        keys: [KeyUse], load: [UInt64: TenantLoad], volumes: [VolumeStatus],
        _ selection: TenantSelection
    ) {
        let known = Dictionary(volumes.map { ($0.volume.id, VolumeRow($0)) }) { $1 }
        var all: [Row] = []
        var places: [VolumeID: Int] = [:]
        for key in keys {
            let isNew = selection.grouping == .key || places[key.volume] == nil
            if isNew {
                places[key.volume] = all.count
                all.append(Row(volume: known[key.volume]))
            }
            let index = places[key.volume, default: 0]
            all[index].keys.append(key.id == 0 ? Self.cellKey : key.name)
            all[index].load.add(load[key.id] ?? TenantLoad())
        }
        all += known.filter { places[$0.key] == nil }.map { Row(volume: $0.value) }
        let filter = selection.filter
        let matching = all.filter { row in
            filter.isEmpty || row.volume?.text.contains(filter) == true
                || row.keys.contains { $0.contains(filter) }
        }
        let sorted = matching.sorted { left, right in
            let ranks = (left.rank(selection.order), right.rank(selection.order))
            guard ranks.0 == ranks.1 else { return ranks.0 > ranks.1 }
            let paths = (left.volume?.text ?? "", right.volume?.text ?? "")
            return selection.grouping == .key
                ? (left.name, paths.0) < (right.name, paths.1) : paths.0 < paths.1
        }
        rows = Array(sorted.prefix(selection.limit))
        count = matching.count
        isTrivial = volumes.isEmpty && keys.allSatisfy { $0.id == 0 }
    }

    /// The table in at most `height` lines, or 3 if that is more. Long names lose their start.
    package func lines(width: Int, height: Int) -> [String] {
        // The four columns of numbers and all gaps take 48 characters.
        let room = max(16, width - 48)
        let shown = rows.prefix(count < height ? count : max(1, height - 2))
        let keyWidth = min(room / 2, max(3, shown.map(\.name.count).max() ?? 0))
        func cut(_ text: String, to length: Int) -> String {
            text.count <= length ? text : "…" + text.suffix(length - 1)
        }
        let cells = shown.map { row -> [String] in
            [
                cut(row.name.pathBytes.name.printable, to: keyWidth),
                cut(row.volume?.path.name.printable ?? "-", to: room - keyWidth),
                TopTable.rate(row.load.requests), Amounts.human(UInt64(row.load.bytes)),
                row.volume.map { Amounts.human($0.stored) } ?? "-",
                row.volume.map { Amounts.human($0.metadata) } ?? "-",
            ]
        }
        let head = ["KEY", "VOLUME", "REQ/S", "BYTES/S", "STORED", "METADATA"]
        let more = count > shown.count ? ["… \(count - shown.count) more"] : []
        return table([head] + cells).split(separator: "\n").map { String($0) } + more
    }

    package var json: JSON {
        let tenants = rows.map { row -> JSON in
            let key: String? = row.keys.count == 1 ? row.keys[0] : nil
            return JSON([
                "key": key, "key_count": row.keys.count, "volume": row.volume?.path.name,
                "requests_per_second": TopSample.number(row.load.requests),
                "metadata_requests_per_second": TopSample.number(row.load.metadataRequests),
                "bytes_per_second": TopSample.number(row.load.bytes),
                "stored_bytes": row.volume?.stored,
                "metadata_bytes": row.volume?.metadata,
            ])
        }
        return JSON(["tenants": tenants, "tenant_count": count])
    }
}
