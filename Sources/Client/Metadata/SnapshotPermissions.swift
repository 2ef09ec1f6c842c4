// The conditions on access to a snapshot that its attributes do not express (V38). The leader
// evaluates them. The client caches only that a directory has none, and uses that only for lookups.

package import Base
package import ClientSessions
import Platform
import Wire

extension Namespace {
    /// What the user may do with each object, if its attributes and those of its path allow that
    /// too. The answer follows every change that has returned on any client. Errors: stale.
    package func rights(
        inSnapshot objects: [SnapshotObject], for scope: UserScope, _ deadline: Deadline
    ) throws(FileError) -> [Rights] {
        if scope.user != 0 { try metadata.commitJournal(.all, deadline) }
        var rights: [Rights] = []
        for start in stride(from: 0, to: objects.count, by: VolumeQuery.page) {
            let page = Array(objects.dropFirst(start).prefix(VolumeQuery.page))
            let asked = BootClock.now()
            let found = try permissions(for: page, in: scope, deadline)
            snapshots.record(Array(zip(page.map(\.inode), found)), asked: asked)
            if objects.count == 1, found[0] == nil { throw .stale }
            rights += found.map { $0?.rights ?? [] }
        }
        return rights
    }

    private func permissions(
        for objects: [SnapshotObject], in scope: UserScope, _ deadline: Deadline
    ) throws(FileError) -> [SnapshotPermission?] {
        guard try metadata.masters.isUpgraded(deadline) else {
            return objects.map { _ in SnapshotPermission(rights: .all, isUnchanged: true) }
        }
        let reply = try metadata.ask(.volume(.permissions(objects, scope)), deadline)
        guard case .permissions(let found) = reply, found.count == objects.count else { throw .io }
        return found
    }

    /// Errors: accessDenied, stale.
    package func require(
        _ wanted: Rights, inSnapshot inode: InodeID, for scope: () -> UserScope,
        _ deadline: Deadline
    ) throws(FileError) {
        if wanted == .search, snapshots.isRecentlyUnchanged(inode) == true { return }
        let name = metadata.names.place(of: inode)?.name ?? snapshots.name(of: inode) ?? []
        let granted = try rights(
            inSnapshot: [SnapshotObject(inode, name: name)], for: scope(), deadline)
        guard granted[0].contains(wanted) else { throw .accessDenied }
    }

    /// Learns whether a directory is guarded. A walk shares one query between many directories.
    package func reviewGuard(of directory: InodeID, _ deadline: Deadline) throws(FileError) {
        guard snapshots.isRecentlyUnchanged(directory) == nil else { return }
        let objects = ([directory] + snapshots.lastListed).map { SnapshotObject($0, name: []) }
        _ = try rights(inSnapshot: objects, for: UserScope(), deadline)
    }

    /// Whether a lookup in this directory of a snapshot needed a check when the leader was last
    /// asked. A kernel must not cache such names, because all its users share them.
    package func isGuarded(_ directory: InodeID) -> Bool { snapshots.isGuarded(directory) }
}
