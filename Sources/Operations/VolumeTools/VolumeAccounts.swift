// The owners of a volume with their quotas, and the bounds of its history of changes.

package import Base
import Client
package import MartletKit
package import Wire

extension VolumeService: UserSource {
    package var prefix: PathNames { [] }

    package func object(at path: [UInt8], followLast: Bool) throws(FileError) -> FoundObject {
        try keyed.object(at: path, followLast: followLast)
    }
    package func ask(_ query: AccountQuery) throws(FileError) -> AccountReply {
        try keyed.ask(query)
    }
    package func list(_ directory: InodeID) throws(FileError) -> TotalsPage {
        try keyed.list(directory)
    }
}

extension VolumeService {
    private static let ownersPerPage: UInt32 = 4_096

    /// The innermost volume at or around a path; nil if the path is in none.
    package func volume(around path: RemotePath) throws(MartletError) -> VolumeStatus? {
        guard fileSystem.ownKey?.reachesFiles == false else {
            let id = try resolve(path).volume
            let found = try status(of: id)
            if found == nil, id != .none { try requireCellKey(for: "the volume of \(path.text)") }
            return found
        }
        return try list().volumes.filter { path.names.starts(with: $0.path.pathNames) }
            .max { $0.path.count < $1.path.count }
    }

    /// Like `gather(below:)`, for a volume or for the cell. A monitor's key reaches no directory.
    package func gather(in volume: VolumeStatus?) throws(MartletError) {
        guard fileSystem.ownKey?.reachesFiles != false else { return }
        try accounting(volume?.path.name ?? "/") { () throws(FileError) in
            try gather(below: volume?.volume.root ?? .root)
        }
    }

    /// The owners that have files or a quota in a volume, or else in the cell, in ascending order.
    package func owners(in volume: VolumeStatus?, of kind: FileOwner.Kind? = nil)
        throws(MartletError) -> [OwnerUsage]
    {
        var (all, cursor) = ([OwnerUsage](), FileOwner(kind ?? .user, 0) as FileOwner?)
        while let first = cursor, kind == nil || first.kind == kind {
            let (page, next) = try owners(in: volume, from: first, limit: Self.ownersPerPage)
            all += page.filter { kind == nil || $0.owner.kind == kind }
            cursor = next
        }
        return all
    }

    package func usage(of owner: FileOwner, in volume: VolumeStatus) throws(MartletError)
        -> OwnerUsage
    {
        func listed(_ owner: FileOwner) throws(MartletError) -> OwnerUsage? {
            try owners(in: volume, from: owner, limit: 1).page.first { $0.owner == owner }
        }
        if let found = try listed(owner) { return found }
        return OwnerUsage(new: owner, each: try listed(.each(owner.kind)))
    }

    private func owners(in volume: VolumeStatus?, from first: FileOwner, limit: UInt32)
        throws(MartletError) -> (page: [OwnerUsage], next: FileOwner?)
    {
        let (id, what) = (volume?.volume.id ?? .none, volume?.path.name ?? "the whole cell")
        do throws(MartletError) {
            return try accounting(what) { () throws(FileError) in
                guard
                    case .owners(let page, let next) = try ask(
                        .owners(id, from: first, limit: limit))
                else { throw .io }
                return (page, next)
            }
        } catch {
            if error.status == .notFound || error.status == .denied {
                try requireCellKey(for: what)
            }
            throw error
        }
    }

    /// Explains why the masters hide a volume from a client key.
    private func requireCellKey(for what: String) throws(MartletError) {
        guard let key = fileSystem.ownKey else { return }
        throw MartletError(
            .denied,
            "the key \(key.name) does not manage \(what); `martlet quota` shows your own usage")
    }

    /// Empty in a cell that is not upgraded yet.
    package func histories(of volumes: [VolumeID]) throws(MartletError) -> [VolumeID: HistoryStatus]
    {
        try attempt("volume list") { () throws(FileError) in
            var all: [VolumeID: HistoryStatus] = [:]
            guard try isUpgraded() else { return all }
            for batch in volumes.batches(of: VolumeQuery.page) {
                guard case .histories(let page) = try ask(.histories(batch)) else { throw .io }
                all.merge(zip(batch, page)) { $1 }
            }
            return all
        }
    }
}
