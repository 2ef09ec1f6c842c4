// Permission checks for a root user that the key maps to another user. The kernel allows root
// everything, and for most keys the servers refuse only what no other user could do either (S12).
// The mount therefore checks root's access to the files of other users.

import Base
import CFuse
import Client
import ClientSessions
import FileTree

extension FuseOperations {
    /// The attributes of an inode, if the caller is the squashed root and does not own it.
    private func foreign(
        _ number: fuse_ino_t, _ request: FuseRequest, _ cancellation: Cancellation
    ) throws(FileError) -> Attributes? {
        guard let rootAccount, request.caller.user == 0 else { return nil }
        var found = directories.findNews(of: inode(number))
        if found == nil { found = try attributes(number, cancellation) }
        return found?.user == rootAccount.user ? nil : found
    }

    /// Throws `accessDenied`.
    func require(
        _ wanted: Rights, on number: fuse_ino_t, _ request: FuseRequest,
        _ cancellation: Cancellation
    ) throws(FileError) {
        try require(wanted, inSnapshot: number, request, cancellation)
        guard let found = try foreign(number, request, cancellation), let root = rootAccount
        else { return }
        let entries = try fileSystem.accessList(of: found, cancellation)
        guard found.allows(wanted, to: root.user, entries, isMember: root.groups.contains) else {
            throw .accessDenied
        }
    }

    /// Throws `notPermitted`.
    func requireOwner(
        of number: fuse_ino_t, _ request: FuseRequest, _ cancellation: Cancellation
    ) throws(FileError) {
        if try foreign(number, request, cancellation) != nil { throw .notPermitted }
    }

    /// Checks that a name may be created, replaced or removed.
    func require(
        name: UnsafePointer<CChar>, in parent: fuse_ino_t, _ request: FuseRequest,
        _ cancellation: Cancellation
    ) throws(FileError) {
        guard let directory = try foreign(parent, request, cancellation), let root = rootAccount
        else { return }
        try require([.write, .search], on: parent, request, cancellation)
        guard directory.isSticky(for: root.user),
            let old = try? fileSystem.lookup(directory.inode, self.name(name), cancellation)
        else { return }
        if old.user != root.user { throw .notPermitted }
    }

    /// Checks that attributes may be changed.
    func require(
        _ changes: AttributeChanges, of number: fuse_ino_t, _ request: FuseRequest,
        _ cancellation: Cancellation
    ) throws(FileError) {
        guard let root = rootAccount, request.caller.user == 0 else { return }
        if changes.isTouch { return try require(.write, on: number, request, cancellation) }
        try requireOwner(of: number, request, cancellation)
        guard [0, root.user].contains(changes.user ?? 0),
            ([0] + root.groups).contains(changes.group ?? 0)
        else { throw .notPermitted }
    }
}
