// The permission checks that Linux makes before it passes a call to a mount: path_resolution(7),
// acl(5), and the rule for sticky directories.
//
// Invariant: for a privileged caller, no check sends a request.

import Base
import Client

/// A file system, and the user for whom it is used.
struct CallerContext: Sendable {
    /// The most symbolic links that one path may traverse, as on Linux.
    static let linksPerPath = 40

    let fileSystem: FileSystem
    let credentials: Credentials

    /// Whether the caller may change the attributes of an object.
    func owns(_ object: Attributes) -> Bool {
        credentials.isPrivileged || object.user == credentials.user
    }

    func require(_ wanted: Rights, on inode: InodeID) throws(FileError) {
        if credentials.isPrivileged { return }
        try require(wanted, on: try fileSystem.attributes(inode))
    }

    func require(_ wanted: Rights, on object: Attributes) throws(FileError) {
        guard try allows(wanted, on: object) else { throw .accessDenied }
    }

    private func allows(_ wanted: Rights, on object: Attributes) throws(FileError) -> Bool {
        if credentials.isPrivileged { return true }
        if object.user == credentials.user {
            return Rights(mode: object.mode >> 6).contains(wanted)
        }
        // With an ACL, the group bits are its mask. Linux ignores the ACL if they are 0.
        let groupRights = Rights(mode: object.mode >> 3)
        var groups = [(id: object.group, rights: groupRights)]
        if !groupRights.isEmpty, let entries = try accessList(of: object) {
            if let own = entries.first(where: { $0.tag == .user && $0.id == credentials.user }) {
                return own.rights.intersection(groupRights).contains(wanted)
            }
            groups = entries.filter { $0.tag != .user }.map {
                ($0.tag == .owningGroup ? object.group : $0.id, $0.rights.intersection(groupRights))
            }
        }
        let matching = groups.filter { credentials.isMember(of: $0.id) }
        if matching.isEmpty { return Rights(mode: object.mode).contains(wanted) }
        return matching.contains { $0.rights.contains(wanted) }
    }

    /// The kinds of ACL entries that the mode does not repeat.
    private enum Tag: UInt16 {
        case user = 2
        case owningGroup = 4
        case group = 8
    }

    /// The masters have validated the attribute: a version, then entries of tag, rights and ID.
    private func accessList(
        of object: Attributes
    ) throws(FileError) -> [(tag: Tag, rights: Rights, id: UInt32)]? {
        guard object.flags.contains(.accessList) else { return nil }
        let bytes: [UInt8]
        do throws(FileError) {
            bytes = try fileSystem.extendedAttribute(
                object.inode, Array("system.posix_acl_access".utf8))
        } catch {
            // A directory may have only a default ACL.
            if error == .noAttribute { return nil }
            throw error
        }
        var reader = ByteReader(bytes.dropFirst(4))
        var entries: [(tag: Tag, rights: Rights, id: UInt32)] = []
        while let code = try? reader.read(UInt16.self), let bits = try? reader.read(UInt16.self),
            let id = try? reader.read(UInt32.self)
        {
            if let tag = Tag(rawValue: code) { entries.append((tag, Rights(mode: bits), id)) }
        }
        return entries
    }

    /// Checks that a name may be added to a directory, or that its `existing` object may be removed
    /// or replaced.
    func requireChange(in parent: InodeID, of existing: Attributes?) throws(FileError) {
        if credentials.isPrivileged { return }
        let directory = try fileSystem.attributes(parent)
        try require([.write, .search], on: directory)
        if let existing { try requireSticky(directory, allows: existing) }
    }

    /// In a sticky directory, only its owner and the owner of an entry may remove that entry.
    func requireSticky(_ directory: Attributes, allows entry: Attributes) throws(FileError) {
        if directory.mode & 0o1000 != 0, !owns(directory), !owns(entry) { throw .notPermitted }
    }

    /// Clears file capabilities before a write, and set-uid and set-gid unless root writes.
    func dropPrivileges(of inode: InodeID) throws(FileError) {
        try fileSystem.dropCapability(inode)
        if credentials.isPrivileged { return }
        try fileSystem.dropPrivileges(inode, isMember: credentials.isMember(of:))
    }

    /// The object that a name refers to; nil if the directory has no such name.
    func find(_ name: [UInt8], in parent: InodeID) throws(FileError) -> Attributes? {
        try require(.search, on: parent)
        do throws(FileError) {
            return try fileSystem.lookup(parent, name)
        } catch {
            if error == .notFound { return nil }
            throw error
        }
    }

    /// Resolves an absolute path, with a check of each directory that is searched.
    func resolve(_ path: [UInt8], followLast: Bool) throws(FileError) -> Attributes {
        if credentials.isPrivileged { return try fileSystem.resolve(path, followLast: followLast) }
        let slash = UInt8(ascii: "/")
        // An empty name stands for a final slash, which requires a directory.
        func reversedNames(_ path: [UInt8]) -> [[UInt8]] {
            (path.last == slash ? [[]] : [])
                + path.split(separator: slash).reversed().map(Array.init)
        }
        var rest = reversedNames(path)
        var trail = [try fileSystem.attributes(.root)]
        var links = 0
        while let name = rest.popLast() {
            let directory = trail[trail.count - 1]
            guard directory.kind == .directory else { throw .notDirectory }
            if name.isEmpty { continue }
            try require(.search, on: directory)
            if name.elementsEqual(".".utf8) { continue }
            if name.elementsEqual("..".utf8) {
                if trail.count > 1 { trail.removeLast() }
                continue
            }
            let found = try fileSystem.lookup(directory.inode, name)
            guard found.kind == .symlink, !rest.isEmpty || followLast else {
                trail.append(found)
                continue
            }
            links += 1
            if links > Self.linksPerPath { throw .loop }
            let target = try fileSystem.readLink(found.inode)
            if target.first == slash { trail.removeLast(trail.count - 1) }
            rest += reversedNames(target)
        }
        return trail[trail.count - 1]
    }
}
