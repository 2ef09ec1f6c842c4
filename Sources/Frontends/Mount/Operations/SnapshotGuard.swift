// Permission checks in snapshots. The kernel checks the modes and ACLs of the snapshot's time. The
// mount adds the conditions that these do not express (V38).

import Base
import CFuse
import Client
import ClientSessions

extension FuseOperations {
    /// The caller as the masters see it, for a request that is confined to `base`.
    func scope(of request: FuseRequest, below base: InodeID) -> UserScope {
        if let rootAccount, request.caller.user == 0 { return rootAccount.scope(below: base) }
        let others = readProcessField("Groups", in: "status", of: request.thread) ?? ""
        let groups = [request.caller.group] + others.split(separator: " ").compactMap { UInt32($0) }
        return UserScope(
            base: base, user: request.caller.user,
            groups: groups.map { $0 == 0 ? rootAccount?.group ?? 0 : $0 })
    }

    /// Does nothing for a live inode. Throws `accessDenied`.
    func require(
        _ wanted: Rights, inSnapshot number: fuse_ino_t, _ request: FuseRequest,
        _ cancellation: Cancellation
    ) throws(FileError) {
        let inode = inode(number)
        guard inode.isInSnapshot else { return }
        if request.caller.user != 0 || rootAccount != nil {
            try fileSystem.require(wanted, inSnapshot: inode, cancellation) {
                scope(of: request, below: root)
            }
        } else if request.process.isGanesha {
            // It checks only the old modes, and then acts as root for a user whom it does not name.
            // A stranger passes wherever the permissions have stayed the same.
            try fileSystem.require(wanted, inSnapshot: inode, cancellation) {
                UserScope(base: root, user: ClientKey.nobody, groups: [ClientKey.nobody])
            }
        } else if directories.find(inode) != nil {
            // Other users would find the names that the kernel caches for root.
            try fileSystem.reviewGuard(of: inode, cancellation)
        }
    }
}
