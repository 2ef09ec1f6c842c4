// The rights of client keys on volumes and snapshots (S12).
//
//   role      volumes                           changes
//   volumes   strictly below its directory      settings, snapshots and purges
//   backup    at and below its directory        takes and holds snapshots
//   admin     all                               all but the layer worker's, and unlocking
//   monitor   all                               none
//
// The volume of a `volumes` key's own directory and those that enclose it stay with the operators.
// Their quotas therefore bound everything that the key creates.

package import Base
package import FileTree

extension FileTree {
    /// Whether the key's role covers the volume. A delegation does not extend this right.
    package func isManaged(_ id: VolumeID, by key: ClientKey) -> Bool {
        volumes[id].map { isManaged(directory: $0.root, by: key) } ?? false
    }

    private func isManaged(directory: InodeID, by key: ClientKey) -> Bool {
        guard !directory.isHistorical else { return false }
        return switch key.role {
        case .files, .gateway: false
        case .volumes: directory != key.root && reaches(directory, with: key, by: .none)
        case .backup: reaches(directory, with: key, by: .none)
        case .monitor, .admin: true
        }
    }

    /// Why a client key may not make a change that manages volumes; nil if it may. A volume or
    /// snapshot outside the key's directory is stale, like one that does not exist.
    package func refusal(
        ofManagement change: VolumeChange, with key: ClientKey, by session: SessionID
    ) -> FileError? {
        guard roles(for: change, by: session).contains(key.role) else { return .notPermitted }
        guard key.role != .admin else { return nil }
        let subjects: Set<VolumeID>
        switch change {
        case .create(let directory): return isManaged(directory: directory, by: key) ? nil : .stale
        case .configure(let id, _), .remove(let id), .snapshot(let id, _, _, _),
            .schedule(let id, _, _), .reapplyGoal(let id), .setStorage(let id, _),
            .limitOwner(let id, _, _), .keepChanges(let id, _), .scheduleNested(let id, _):
            subjects = [id]
        case .removeSnapshot(let id), .hold(let id, _, _):
            subjects = [snapshots[id]?.volume ?? .none]
        case .purge(let rows): subjects = Set(rows.map(\.volume))
        default: return .notPermitted
        }
        return subjects.allSatisfy { isManaged($0, by: key) } ? nil : .stale
    }

    private func roles(for change: VolumeChange, by session: SessionID) -> [ClientKey.Role] {
        switch change {
        // Snapshots of a scheduled kind get its lock, and make the real ones expire.
        case .snapshot(_, _, let kind, _) where VolumeSnapshot.Kind.scheduled.contains(kind):
            [.volumes, .admin]
        case .snapshot, .hold: [.volumes, .backup, .admin]
        case .removeSnapshot(let id) where snapshots[id]?.session == session:
            [.volumes, .backup, .admin]
        // Another code can lower the redundancy of a snapshot.
        case .setStorage(let id, let options)
        where options.code != volumes[id]?.storage.code && sharesLockedData(id):
            []
        // The first code raises the minimum protocol version of the whole cell.
        case .setStorage(_, let options) where options.ownCode != nil && !hasCodes: [.admin]
        case .create, .configure, .remove, .removeSnapshot, .schedule(_, _, nil), .reapplyGoal,
            .setStorage, .purge, .limitOwner, .keepChanges:
            [.volumes, .admin]
        // A lock takes space that no client key can free.
        case .scheduleNested(let id, _):
            volumes[id]?.lockSeconds ?? 0 > 0 ? [.admin] : [.volumes, .admin]
        case .lockSnapshot(_, let seconds): seconds <= Limits.administratorLock ? [.admin] : []
        case .schedule(let id, _, let seconds?):
            seconds <= max(Limits.administratorLock, volumes[id]?.lockSeconds ?? 0) ? [.admin] : []
        // Metadata limits protect the masters, and rewrites slow down all their quota checks.
        case .limitMetadata, .claim, .mirror, .keepSnapshot, .keepSourceSettings: [.admin]
        // The layer worker's changes replace the data of snapshots.
        case .unlockSnapshot, .bypass, .freezeCold, .beginEncoding, .finishEncoding,
            .cancelEncoding, .moveStripe:
            []
        case .acquire, .release, .refreshed, .thaw, .overlay, .clone, .cloneContent, .undelete,
            .restoreDeleted, .freezeSource, .share:
            preconditionFailure("not a change that manages volumes")
        }
    }
}
