// Permission checks for a root user that the key maps to nobody. The kernel allows root everything,
// and the servers refuse only what no other user could do either (S12). The mount therefore checks
// root's access to the files of other users. For a person's key, the servers do that (S18).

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
        guard rootAccount == .nobody, request.caller.user == 0 else { return nil }
        var found = directories.findNews(of: inode(number))
        if found == nil { found = try attributes(number, cancellation) }
        return found?.user == ClientKey.nobody ? nil : found
    }

    /// Throws `accessDenied`.
    func require(
        _ wanted: Rights, on number: fuse_ino_t, _ request: FuseRequest,
        _ cancellation: Cancellation
    ) throws(FileError) {
        try require(wanted, inSnapshot: number, request, cancellation)
        guard let found = try foreign(number, request, cancellation) else { return }
        let (nobody, entries) = (
            ClientKey.nobody, try fileSystem.accessList(of: found, cancellation)
        )
        guard found.allows(wanted, to: nobody, entries, isMember: { $0 == nobody }) else {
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
        guard let directory = try foreign(parent, request, cancellation) else { return }
        try require([.write, .search], on: parent, request, cancellation)
        guard directory.isSticky(for: ClientKey.nobody),
            let old = try? fileSystem.lookup(directory.inode, self.name(name), cancellation)
        else { return }
        if old.user != ClientKey.nobody { throw .notPermitted }
    }

    /// Checks that attributes may be changed.
    func require(
        _ changes: AttributeChanges, of number: fuse_ino_t, _ request: FuseRequest,
        _ cancellation: Cancellation
    ) throws(FileError) {
        guard rootAccount == .nobody, request.caller.user == 0 else { return }
        if changes.isTouch { return try require(.write, on: number, request, cancellation) }
        try requireOwner(of: number, request, cancellation)
        for id in [changes.user, changes.group] where ![nil, 0, ClientKey.nobody].contains(id) {
            throw .notPermitted
        }
    }
}
