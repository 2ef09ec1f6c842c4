// The usage and the quotas of the users and groups in one volume, or in the whole cell.

package import Base
package import MartletKit
package import VolumeTools
package import Wire

package struct OwnerReport: Report {
    /// Numbers descend, and owners ascend.
    package enum Order: String, CaseIterable, Sendable {
        case size, files, percent, id

        fileprivate func rank(_ usage: OwnerUsage) -> UInt64 {
            switch self {
            case .size: usage.used.bytes
            case .files: usage.used.files
            case .percent: usage.percent ?? 0
            case .id: 0
            }
        }
    }

    /// Nil for the whole cell.
    private let volume: [UInt8]?
    private let owners: [OwnerUsage]
    /// The number of owners, including those beyond the limit.
    private let count: Int
    private let names: OwnerNames

    /// The owners that have files or a quota in the volume at or around a path. Outside volumes,
    /// those of the cell.
    package init(
        usageAt path: RemotePath, by kind: FileOwner.Kind, sortedBy order: Order = .size,
        limit: Int = .max, gathers: Bool = true, _ service: VolumeService
    ) throws(MartletError) {
        let volume = try service.volume(around: path)
        if gathers { try service.gather(in: volume) }
        let owners = try service.owners(in: volume, of: kind).filter { !$0.owner.isDefault }
        self.init(owners, in: volume?.path, sortedBy: order, limit: limit)
    }

    /// The defaults of a volume, and the owners to whom a limit applies or that have a quota.
    package init(quotasOf volume: VolumeStatus, _ service: VolumeService) throws(MartletError) {
        try service.gather(in: volume)
        let limited = try service.owners(in: volume).filter {
            $0.limit != .unlimited || $0.own != OwnerQuota()
        }
        self.init(limited, in: volume.path)
    }

    package init(
        _ owners: [OwnerUsage], in volume: [UInt8]?, sortedBy order: Order = .id, limit: Int = .max
    ) {
        let ranked = owners.map { (rank: $0.owner.isDefault ? .max : order.rank($0), usage: $0) }
            .sorted { $0.rank == $1.rank ? $0.usage.owner < $1.usage.owner : $0.rank > $1.rank }
        (self.volume, self.owners, count) = (
            volume, ranked.prefix(limit).map(\.usage), owners.count
        )
        names = OwnerNames(of: self.owners.map(\.owner))
    }

    package func text(_ show: NameStyle) -> String {
        let head = volume.map { "volume \(show($0.name))" } ?? "the whole cell"
        guard !owners.isEmpty else { return head + ": no quotas of users or groups" }
        let rows = owners.map { [names.phrase($0.owner)] + $0.columns }
        return head + "\n" + table([["OWNER"] + OwnerUsage.headings] + rows)
    }

    package var json: JSON {
        JSON([
            "schema": 1, "volume": volume?.name, "count": count,
            "owners": owners.map { $0.json(names) },
        ])
    }
}

extension OwnerUsage {
    static let headings = ["USED", "LIMIT", "FILES", "LIMIT", "FULL"]

    /// Nil without a limit.
    fileprivate var percent: UInt64? {
        limit == .unlimited || owner.isDefault ? nil : used.percent(of: limit)
    }

    /// A limit that comes from the default is marked.
    var columns: [String] {
        func text(_ value: UInt64, own: UInt64?, _ format: (UInt64) -> String) -> String {
            value == .max
                ? own == nil ? "-" : "none" : format(value) + (own == nil ? " (each)" : "")
        }
        return [
            owner.isDefault ? "-" : Amounts.human(used.bytes),
            text(limit.bytes, own: own.bytes, Amounts.human),
            owner.isDefault ? "-" : "\(used.files)",
            text(limit.files, own: own.files) { "\($0)" }, percent.map { "\($0)%" } ?? "-",
        ]
    }

    func json(_ names: OwnerNames) -> JSON {
        let number = owner.isDefault ? nil : owner.id
        return JSON([
            "id": "\(owner.kind):" + (number.map { "\($0)" } ?? "each"), "kind": "\(owner.kind)",
            "number": number, "name": names[owner], "bytes": used.bytes, "files": used.files,
            "quota_bytes": limit.bytes == .max ? nil : limit.bytes,
            "quota_files": limit.files == .max ? nil : limit.files,
            "own_quota_bytes": own.bytes != nil, "own_quota_files": own.files != nil,
            "percent": percent,
        ])
    }
}
