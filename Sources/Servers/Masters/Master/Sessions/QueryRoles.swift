// The roles of the client keys that may send an operator's query (S12). The cell key may send all.

import Base
import FileTree
import Wire

extension AdminQuery {
    var roles: [ClientKey.Role] {
        switch self {
        case .map, .operations, .clients, .facts, .events: [.monitor, .admin]
        case .cell(let query): query.roles
        // A master gets the whole log. A checkpoint has join tokens, which contain the cell key.
        case .order, .checkpoint, .part: []
        }
    }
}

extension CellQuery {
    fileprivate var roles: [ClientKey.Role] {
        switch self {
        case .diagnostics, .grayFaults, .clients, .status, .losses, .summary, .sets, .faults,
            .archive, .space, .keyUse, .hosts, .master, .storage, .groups, .encryption,
            .notifications, .diskLabels:
            [.monitor, .admin]
        case .keys, .keyActivity: [.admin]
        // `CellReport` limits the replies to the keys that the holder may obtain.
        case .key, .keySecrets: [.admin, .gateway]
        case .certificate: [.gateway]
        case .orphans, .checkIn: []
        }
    }
}

extension VolumeQuery {
    /// For a query that `isManagement`.
    var roles: [ClientKey.Role] {
        switch self {
        // The replies omit the volumes that the key does not manage.
        case .volumeDetails, .volumeAt, .storage, .snapshotDetails:
            [.volumes, .backup, .monitor, .admin]
        case .staleMirrors: [.monitor, .admin]
        case .account(let request):
            request.query == .crowded || request.query == .audit
                ? [.monitor, .admin] : [.volumes, .backup, .monitor, .admin]
        case .changedInodes, .changedNames, .changedChunks, .images, .places, .parents:
            [.backup, .admin]
        case .shortfalls, .sourceSettings: [.admin]
        default: []
        }
    }

    /// The volume whose snapshots the query is about. Both snapshots of a pair have the same one.
    func volume(in tree: FileTree) -> VolumeID? {
        switch self {
        case .snapshotDetails(let id): id
        case .changedInodes(let pair, _), .changedNames(let pair, _, _),
            .changedChunks(let pair, _, _):
            tree.snapshots[pair.new]?.volume ?? VolumeID.none
        case .images(let id, _), .places(let id, _), .parents(let id, _, _):
            tree.snapshots[id]?.volume ?? VolumeID.none
        default: nil
        }
    }
}
