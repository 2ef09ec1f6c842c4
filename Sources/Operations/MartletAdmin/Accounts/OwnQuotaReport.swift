// What a user may still store at a path: the usage and the limits in each volume around it.

package import Base
package import MartletKit
import Wire

package struct OwnQuotaReport: Report {
    private let path: [UInt8]
    /// Innermost first.
    private let volumes: [(path: [UInt8]?, figures: VolumeOwners)]
    private let names: OwnerNames

    package init(at path: RemotePath, _ source: any UserSource) throws(MartletError) {
        let shown = source.shown(path.names)
        let found = try accounting(shown.name) { () throws(FileError) -> [VolumeOwners] in
            let object = try source.object(at: path.bytes, followLast: false)
            let directory = object.asFile == nil ? object.inode : try source.directory(around: path)
            try source.gather(below: directory)
            guard case .volumes(let found) = try source.ask(.quotas(directory)) else { throw .io }
            return found
        }
        self.path = shown
        volumes = found.map { ($0.path.map { source.shown($0.pathNames) }, $0) }
        names = OwnerNames(of: found.flatMap(\.owners).map(\.owner))
    }

    package func text(_ show: NameStyle) -> String {
        guard !volumes.isEmpty else { return "\(show(path.name)) has no quota" }
        let rows = volumes.flatMap { path, figures in
            let place = path.map { show($0.name) } ?? "(enclosing)"
            func own(_ limit: UInt64) -> UInt64? { limit == .max ? nil : limit }
            let quota = OwnerQuota(bytes: own(figures.quota.bytes), files: own(figures.quota.files))
            let all = OwnerUsage(.user(0), used: figures.used, own: quota, limit: figures.quota)
            return figures.owners.map { [place, names.phrase($0.owner)] + $0.columns }
                + (figures.hasUsage ? [[place, "everyone"] + all.columns] : [])
        }
        return table([["VOLUME", "OWNER"] + OwnerUsage.headings] + rows)
    }

    package var json: JSON {
        let list = volumes.map { path, figures in
            JSON([
                "id": path?.name, "bytes": figures.hasUsage ? figures.used.bytes : nil,
                "files": figures.hasUsage ? figures.used.files : nil,
                "quota_bytes": figures.quota.bytes == .max ? nil : figures.quota.bytes,
                "quota_files": figures.quota.files == .max ? nil : figures.quota.files,
                "owners": figures.owners.map { $0.json(names) },
            ])
        }
        return JSON(["schema": 1, "path": path.name, "volumes": list])
    }
}

extension VolumeOwners {
    /// The masters withhold the usage of an unlimited volume beyond the caller's reach.
    fileprivate var hasUsage: Bool { path != nil || quota != .unlimited }
}
