// DeleteObject, and the removal of the directories that it leaves empty.
//
// Invariant: a directory is removed without a request for its own key only if it is implicit, and
// only on the condition that it has not changed since that was seen. The directory of a client key
// is never removed (G9).

package import Base
import Client
import FileTree
import MartletKit
import Platform
package import S3Protocol

/// Groups deletions for `martlet deleted restore --last`, as a mount does: a removal ends with a
/// write or a pause.
package final class RemovalCounter: Sendable {
    private let user: UInt32
    /// `last` is nil if the removal has ended.
    private let state: Locked<(number: UInt32, last: Instant?)>

    init(user: UInt32, first: UInt64) {
        self.user = user
        state = Locked((UInt32(truncatingIfNeeded: first), nil))
    }

    /// For a deletion.
    func continued() -> Remover { next(at: BootClock.now()) }
    /// For a write, which may replace an object.
    func single() -> Remover { next(at: nil) }

    private func next(at now: Instant?) -> Remover {
        let number = state.withLock { state in
            let pause = now.flatMap { now in state.last.map { now - $0 } }
            if pause ?? Remover.pause >= Remover.pause { state.number &+= 1 }
            state.last = now
            return state.number
        }
        return Remover(user: user, process: 0, removal: number, program: Array("martlet s3".utf8))
    }
}

extension ObjectStore {
    /// Succeeds if the object does not exist.
    package func delete(_ address: ObjectAddress, if conditions: Preconditions = Preconditions())
        throws
    {
        guard let path = try possiblePath(address) else { return }
        try remove(path, isConditional: !conditions.isEmpty) { object in
            try conditions.requireForWrite(of: object)
            return true
        }
    }

    /// Removes the object that has the key now, if that one has expired (G17).
    @discardableResult package func expire(
        _ address: ObjectAddress, by rules: LifecycleRules, now: Timestamp
    ) throws -> Bool {
        try remove(try ObjectPath(address), isConditional: true) {
            rules.hasExpired($0, at: address.key, now: now)
        }
    }

    /// Returns whether there was an object that `isDue` has selected.
    @discardableResult private func remove(
        _ path: ObjectPath, isConditional: Bool, where isDue: (ObjectInfo) throws -> Bool
    ) throws -> Bool {
        let isRemoved = try retrying {
            let location = try locate(path)
            guard let object = location.object, let name = path.names.last, try isDue(object) else {
                return false
            }
            try caller.requireChange(in: location.parent, of: object.attributes)
            let hasEntries = object.isDirectory && location.target?.isEmpty == false
            if try hasEntries || !unlink(object.attributes, named: name, in: location.parent) {
                // The directory stays for its entries, its key or its volume, but is no object.
                try mark(location, as: .implicitDirectory, ifUnchanged: isConditional)
            }
            return true
        }
        if isRemoved { try prune(path) }
        return isRemoved
    }

    /// Removes an unchanged entry. Returns false for the directory of a client key or a volume.
    private func unlink(_ entry: Attributes, named name: [UInt8], in parent: Attributes) throws
        -> Bool
    {
        do {
            try fileSystem.publisher.remove(
                parent.inode, name, if: .unchanged(entry), by: removals.continued(),
                sparesKeys: entry.kind == .directory)
            return true
        } catch FileError.inUse {
            return false
        }
    }

    /// Removes the empty implicit directories of a path, from the deepest one up.
    private func prune(_ path: ObjectPath) throws {
        var names = path.isDirectory ? path.names : path.names.dropLast()
        do {
            while !names.isEmpty {
                let trail = try walk(names, in: path.bucket).trail
                names = Array(names.prefix(trail.count - 1))
                guard let name = names.popLast(), let directory = trail.last, directory.isEmpty,
                    case let parent = trail[names.count].attributes,
                    try isAsCreated(directory.attributes, in: parent),
                    try removeIfUnused(directory, named: name, in: parent)
                else { return }
            }
        } catch let error as S3Error where error.code == .noSuchBucket {
            // The last object is gone, so another client could delete the bucket.
        }
    }

    /// Whether a PUT would create the directory again with the same permissions. Otherwise a
    /// deletion would lift the restrictions that a user of a mount has set.
    private func isAsCreated(_ directory: Attributes, in parent: Attributes) throws -> Bool {
        func list(_ name: [UInt8], of inode: Attributes) throws -> [UInt8]? {
            inode.flags.contains(.accessList) ? try attribute(name, of: inode.inode) : nil
        }
        do {
            guard let inherited = try list(AccessList.standard, of: parent) else {
                let modes = [umask, umask & Self.passableUmask].map { 0o777 & ~$0 }
                return modes.contains(directory.mode & 0o1777)
                    && !directory.flags.contains(.accessList)
            }
            // A list of only the three classes leaves no access ACL.
            return try list(AccessList.standard, of: directory) == inherited
                && list(AccessList.access, of: directory) ?? inherited == inherited
                && directory.mode & 0o1777 == AccessList(inherited)?.rights
        } catch FileError.stale {
            return false
        }
    }

    /// Removes an implicit directory without keys below it, such as one that a mount has emptied.
    /// Returns whether it is gone.
    func removeIfUnused(_ directory: Description, named name: [UInt8], in parent: Attributes) throws
        -> Bool
    {
        guard directory.isImplicitDirectory else { return false }
        do {
            try caller.requireChange(in: parent, of: directory.attributes)
            var current: Description? = directory
            if !directory.isEmpty {
                guard try removeUnusedEntries(of: directory.attributes) else { return false }
                current = try describe([name], in: parent.inode)[0]
            }
            guard let current else { return true }
            guard current.isImplicitDirectory else { return false }
            return try unlink(current.attributes, named: name, in: parent)
        } catch FileError.notFound {
            return true
        } catch let error as FileError
            where error.isRace || [.accessDenied, .notPermitted].contains(error)
        {
            // The directory is in use, or is not the caller's to remove. Listings omit it if empty.
            return false
        }
    }

    /// Removes the entries of a directory up to the first that is in use. Returns whether none was.
    func removeUnusedEntries(of directory: Attributes, except kept: [UInt8] = []) throws -> Bool {
        var isUnused = true
        try readPages(of: directory.inode) { page in
            let entries = page.filter { $0.name != kept }
            isUnused =
                try entries.allSatisfy { $0.kind == .directory }
                && entries.allSatisfy { entry in
                    guard let child = try describe([entry.name], in: directory.inode)[0] else {
                        return true
                    }
                    return try removeIfUnused(child, named: entry.name, in: directory)
                }
            return isUnused
        }
        return isUnused
    }
}
