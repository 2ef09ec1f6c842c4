// The permission checks that Linux makes before it passes a call to a mount: path_resolution(7),
// acl(5), and the rule for sticky directories.
//
// Invariant: for a privileged caller, no check sends a request.

package import Base
package import Client
package import ClientSessions
package import FileTree

/// A file system, and the user for whom it is used.
package struct CallerContext: Sendable {
    package let fileSystem: FileSystem
    package let credentials: Credentials

    package init(fileSystem: FileSystem, credentials: Credentials) {
        (self.fileSystem, self.credentials) = (fileSystem, credentials)
    }

    /// Whether the caller may change the attributes of an object.
    package func owns(_ object: Attributes) -> Bool { credentials.owns(object) }

    /// Whether the key turns root into another user.
    package var squashesRoot: Bool { fileSystem.ownKey?.squashesRoot == true }

    func require(_ wanted: Rights, on inode: InodeID) throws(FileError) {
        if credentials.isPrivileged { return }
        try require(wanted, on: try fileSystem.attributes(inode))
    }

    package func require(_ wanted: Rights, on object: Attributes) throws(FileError) {
        if credentials.isPrivileged { return }
        let entries = object.user == credentials.user ? nil : try fileSystem.accessList(of: object)
        guard credentials.have(wanted, on: object, entries) else { throw .accessDenied }
        try fileSystem.require(wanted, inSnapshot: object.inode) { credentials.scope }
    }

    /// Checks that the content of a file or the entries of a directory may be read. Names need read
    /// permission, their attributes search permission. Different ACL entries may grant the two.
    package func requireReading(_ object: Attributes) throws(FileError) {
        if object.kind == .file || object.kind == .directory { try require(.read, on: object) }
        if object.kind == .directory { try require(.search, on: object) }
    }

    /// Checks that an object may be cloned. A clone keeps the owner and the privileges of its
    /// source, so the caller must be able to confer those.
    package func requireCloning(_ source: Attributes) throws(FileError) {
        if credentials.isPrivileged { return }
        try requireReading(source)
        guard source.device == 0, source.flags.isDisjoint(with: .settable) else {
            throw .notPermitted
        }
        guard source.kind == .file else { return }
        if source.mode & 0o6000 != 0, !owns(source) || !credentials.isMember(of: source.group) {
            throw .notPermitted
        }
        if source.mode & 0o111 != 0, try fileSystem.capability(source.inode) != nil {
            throw .notPermitted
        }
    }

    /// Checks that a name may be added to a directory, or that its `existing` object may be removed
    /// or replaced.
    func requireChange(in parent: InodeID, of existing: Attributes?) throws(FileError) {
        if credentials.isPrivileged { return }
        try requireChange(in: try fileSystem.attributes(parent), of: existing)
    }
    package func requireChange(in directory: Attributes, of existing: Attributes?) throws(FileError)
    {
        try require([.write, .search], on: directory)
        if let existing { try requireSticky(directory, allows: existing) }
    }

    /// In a sticky directory, only its owner and the owner of an entry may remove that entry.
    func requireSticky(_ directory: Attributes, allows entry: Attributes) throws(FileError) {
        if directory.isSticky(for: credentials.user), !owns(entry) { throw .notPermitted }
    }

    /// Clears file capabilities before a write, and set-uid and set-gid unless root writes.
    func dropPrivileges(of inode: InodeID) throws(FileError) {
        try fileSystem.dropCapability(inode)
        if credentials.isPrivileged { return }
        try fileSystem.dropPrivileges(inode, isMember: credentials.isMember(of:))
    }

    /// The object that a name refers to; nil if the directory has no such name.
    package func find(_ name: [UInt8], in parent: InodeID) throws(FileError) -> Attributes? {
        try require(.search, on: parent)
        do throws(FileError) {
            return try fileSystem.lookup(parent, name)
        } catch {
            if error == .notFound { return nil }
            throw error
        }
    }

    /// Resolves an absolute path, with a check of each directory that is searched.
    package func resolve(_ path: [UInt8], followLast: Bool, _ cancellation: Cancellation? = nil)
        throws(FileError) -> Attributes
    {
        try fileSystem.resolve(path, followLast: followLast, cancellation) {
            (directory) throws(FileError) in
            try require(.search, on: directory)
        }
    }
}

extension Credentials {
    /// The user as whom a command acts: that of its key, or else that of this process.
    package static func command(with key: ClientKey?) -> Credentials {
        guard let account = key?.account else { return .process }
        return Credentials(
            user: account.user, group: account.group,
            supplementaryGroups: Set(account.groups.dropFirst()))
    }

    /// The user for whom the masters check a request.
    package var scope: UserScope {
        UserScope(user: user, groups: [group] + supplementaryGroups.sorted())
    }

    /// `entries` are the object's access ACL. They do not matter for its owner.
    package func have(_ wanted: Rights, on object: Attributes, _ entries: [AccessList.Entry]?)
        -> Bool
    {
        isPrivileged || object.allows(wanted, to: user, entries, isMember: isMember)
    }
}
