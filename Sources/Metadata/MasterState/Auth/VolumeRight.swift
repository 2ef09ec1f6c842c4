// The right of a client key to manage the volumes strictly below its directory (S12).
//
// The volume of the key's own directory and those that enclose it stay with the cell key. Their
// quotas therefore bound everything that the key creates.

package import Base
package import FileTree

extension FileTree {
    /// Whether the key manages the volume. A delegation does not extend this right.
    package func isManaged(_ id: VolumeID, by key: ClientKey) -> Bool {
        volumes[id].map { isManaged(directory: $0.root, by: key) } ?? false
    }

    private func isManaged(directory: InodeID, by key: ClientKey) -> Bool {
        key.managesVolumes && directory != key.root && !directory.isHistorical
            && reaches(directory, with: key, by: .none)
    }

    /// Why a client key may not make a change that otherwise needs the cell key; nil if it may. A
    /// volume or snapshot outside the key's directory is stale, like one that does not exist.
    package func refusal(ofManagement change: VolumeChange, with key: ClientKey) -> FileError? {
        guard key.managesVolumes else { return .notPermitted }
        let subjects: Set<VolumeID>
        switch change {
        case .create(let directory): return isManaged(directory: directory, by: key) ? nil : .stale
        // The first code raises the minimum protocol version of the whole cell.
        case .setStorage(_, let options) where options.ownCode != nil && !hasCodes:
            return .notPermitted
        case .configure(let id, _), .remove(let id), .snapshot(let id, _, _, _),
            .schedule(let id, _), .reapplyGoal(let id), .setStorage(let id, _):
            subjects = [id]
        case .removeSnapshot(let id), .hold(let id, _, _):
            subjects = [snapshots[id]?.volume ?? .none]
        case .purge(let rows): subjects = Set(rows.map(\.volume))
        // Metadata limits protect the masters, and rewrites slow down all their quota checks.
        default: return .notPermitted
        }
        return subjects.allSatisfy { isManaged($0, by: key) } ? nil : .stale
    }
}
