// The lost files of a mirror, for the commands that must not call it up to date.

import Base
import MartletAdmin
import MartletKit
import VolumeTools
import Wire

struct MirrorLosses {
    private let admin: Admin
    private let root: RemotePath
    private let patience: Interval

    init(at path: RemotePath, _ admin: Admin, patience: Interval) throws(MartletError) {
        // The account has no paths through symbolic links.
        root = try RemotePath(try VolumeService(admin.fileSystem).volume(at: path).path.text)
        (self.admin, self.patience) = (admin, patience)
    }

    /// The files that the leader has found so far. A check that cannot end must not stop backups.
    func known() throws(MartletError) -> [VolumeReplicator.LostPath] {
        try LostFiles(admin, all: true).within(root).failing.map { ($0.inode, $0.names) }
    }

    /// Fails unless all of the mirror can be read. `repair` is the remedy for its present files.
    func requireNone(after snapshot: String, repair: String) throws(MartletError) {
        let arrival = "the mirror has snapshot '\(snapshot)', but "
        let losses: LostFiles
        do throws(MartletError) {
            losses = try LostFiles.complete(admin, patience: patience).within(root)
        } catch {
            throw MartletError(error.status, arrival + "may have lost data: \(error)")
        }
        guard losses.count > 0 else { return }
        var steps: [String] = []
        if losses.failing.contains(where: { !$0.inode.isHistorical && !$0.isDeleted }) {
            steps.append(repair)
        }
        let snapshots = losses.failing.filter(\.inode.isHistorical).compactMap {
            $0.names.dropFirst(root.names.count + 1).first?.name
        }
        if !snapshots.isEmpty {
            steps.append(
                "older snapshots cannot be repaired, so remove them in the mirror's cell (martlet "
                    + "snapshot remove \(root.text) NAME): "
                    + abridged(Set(snapshots).sorted(), to: 20))
        }
        if losses.failing.contains(where: \.isDeleted) {
            steps.append("run martlet deleted purge \(root.text) in the mirror's cell")
        }
        throw MartletError(
            .partlyDone, arrival + losses.cause + ". Next: " + steps.joined(separator: "; "))
    }
}
