// The permissions of new objects. They start with those of the key's umask or of a default ACL.
//
// Invariant (G20): a file is closed to the necessary readers before it gets its name.

import Base
import Client
import ClientData
import FileTree
import MartletKit
import S3Protocol

extension ObjectStore {
    /// The most that a directory withholds if it leads to a file that was opened to another user.
    static let passableUmask: UInt16 = 0o022

    /// The mode of a new file or directory, before the umask or a default ACL applies.
    func newMode(of kind: FileKind) -> UInt16 {
        (kind == .directory ? 0o777 : 0o666) & (acl == .private ? 0o700 : 0o777)
    }

    func setMode(_ mode: UInt16, of inode: InodeID) throws {
        var changes = AttributeChanges()
        changes.mode = mode
        _ = try fileSystem.setAttributes(inode, changes, size: nil)
    }

    /// Closes a file to its group or to others, if `model` is closed to them.
    func close(_ file: StoredFile, like model: Attributes) throws {
        var mode = file.mode
        if model.mode & 0o040 == 0 { mode &= ~0o070 }
        if model.mode & 0o004 == 0 { mode &= ~0o007 }
        guard mode != file.mode else { return }
        try setMode(mode, of: file.handle.inode)
        file.mode = mode
    }

    /// The same for a new version, which also keeps the ACL that may exclude single users.
    func close(_ file: StoredFile, replacing old: Attributes) throws {
        try close(file, like: old)
        guard file.mode & 0o077 != 0, old.flags.contains(.accessList),
            let list = try attribute(AccessList.access, of: old.inode)
        else { return }
        try fileSystem.setExtendedAttribute(file.handle.inode, AccessList.access, list, flags: [])
        (file.mode, file.hasAccessList) = (file.mode & (0o700 | old.mode), true)
        try setMode(file.mode, of: file.handle.inode)
    }

    /// Keeps a copy as closed as its source. It need not be if this key would close every object in
    /// the source's place, because a default ACL of the target then says otherwise.
    func close(_ file: StoredFile, like source: CopySource) throws {
        guard file.mode & 0o077 != 0, !source.isPublic else { return }
        if umask == ClientKey.Owner.privateUmask {
            let parent = try locate(try existingPath(source.address)).parent
            guard parent.flags.contains(.accessList),
                try attribute(AccessList.standard, of: parent.inode) != nil
            else { return }
        }
        try close(file, like: source.info.attributes)
    }

    /// Lets the bucket's owner read the private file of another user, if the request or the
    /// ownership control asks for that. A policy needs it too, because it lends the owner's rights.
    func admitOwner(to file: StoredFile, at location: ObjectLocation) throws {
        let (owner, path) = (location.trail[0].attributes.user, location.path)
        guard owner != caller.credentials.user, owner != 0, acl != .private,
            file.mode & 0o004 == 0, !file.hasAccessList,
            try acl == .bucketOwnerFullControl
                || policy(of: path.bucket)?.policy.opens(path.key) == true
                || values(of: .ownershipControls, in: path.bucket)?.enforcesOwner == true
        else { return }
        let list = AccessList(mode: file.mode, reader: owner)
        try fileSystem.setExtendedAttribute(
            file.handle.inode, AccessList.access, list.bytes, flags: [])
        (file.mode, file.hasAccessList) = (list.rights, true)
    }

    func admitOwner(to address: ObjectAddress) throws {
        let location = try locate(try existingPath(address))
        let object = try readable(location).attributes
        guard object.kind == .file, caller.owns(object) else { return }
        try admitOwner(to: try openFile(object.inode, forWriting: false), at: location)
    }

    /// Gives a new file the owner, the mode and the ACL of the one that it stands for.
    func copyAccess(of old: Attributes, to file: StoredFile) throws {
        let inode = file.handle.inode
        if old.flags.contains(.accessList),
            let list = try attribute(AccessList.access, of: old.inode)
        {
            try fileSystem.setExtendedAttribute(inode, AccessList.access, list, flags: [])
        } else if file.hasAccessList {
            try fileSystem.removeExtendedAttribute(inode, AccessList.access)
        }
        var changes = AttributeChanges()
        let mode = old.mode & (acl == .private ? 0o700 : 0o777)
        changes.mode = mode
        // The masters would map root to nobody.
        let maySetRoot = caller.credentials.user == 0
        if old.user != 0 || maySetRoot { changes.user = old.user }
        var maySetGroup = old.group != 0 || maySetRoot || caller.credentials.group == 0
        if let account = fileSystem.ownKey?.account, !account.groups.contains(old.group) {
            maySetGroup = try fileSystem.attributes(inode).group == old.group
        }
        if maySetGroup {
            changes.group = old.group
        } else {
            // Another group must not get the rights of that group.
            changes.mode = mode & (0o707 | mode << 3 & 0o070)
        }
        let new = try fileSystem.setAttributes(inode, changes, size: nil)
        (file.mode, file.hasAccessList) = (new.mode, new.flags.contains(.accessList))
    }
}
