// Turns the records of one block into the changes that a caller may see (H5).
//
// A caller sees a name if its key and its user could reach that name from the subject by listing
// directories when it changed, and still have those rights on the directories that exist.

import Base

struct BlockReader {
    /// A directory of the block, as it was when it was defined.
    private struct Directory {
        /// Nil outside the caller's base.
        var path: [UInt8]?
        var isAbridged = false
        var isBelowKey: Bool
        /// The caller may search the directory and those above it.
        var isOpen = true
        var isListable = false
        /// It is the subject, or below it, whatever path that had at the time.
        var isInSubject: Bool
    }
    private static let slash = [UInt8(ascii: "/")]

    private let block: ChangeBlock
    private let access: TreeAccess
    private let subject: TreeAccess.Subject
    private var directories: [Int: Directory] = [:]
    private var origins: [Int: ChangeRecord.Origin] = [:]

    init(_ block: ChangeBlock, _ access: TreeAccess, _ subject: TreeAccess.Subject) {
        (self.block, self.access, self.subject) = (block, access, subject)
    }

    /// Nil if the change does not concern the subject, or the caller may not see it.
    mutating func record(at position: Int) throws(DecodeError) -> ChangeRecord? {
        let stored = try block.record(at: position)
        var record = ChangeRecord(
            number: block.number(at: position), time: block.time(at: position), stored.kind,
            stored.inode, stored.fileKind)
        var isWanted = false
        func path(_ place: StoredName, _ directory: Directory) -> [UInt8]? {
            guard directory.isListable, let start = directory.path else { return nil }
            let path = place.name.isEmpty ? start : start + Self.slash + place.name
            // A move or a removal of an ancestor takes the subject with it.
            let affectsEntries = stored.kind.hasSource || stored.kind == .removed
            isWanted =
                isWanted || directory.isInSubject || stored.inode == subject.inode
                || path.isWithin(subject.path) || affectsEntries && subject.path.isWithin(path)
            record.isAbridged = record.isAbridged || directory.isAbridged
            return path
        }
        let target = path(stored.place, try directory(at: stored.place.directory))
        var source: [UInt8]?
        if let place = stored.source { source = path(place, try directory(at: place.directory)) }
        guard isWanted else { return nil }
        (record.path, record.source, record.permissions) = (target, source, stored.permissions)
        record.origin = try origin(at: stored.origin)
        return record
    }

    private mutating func origin(at offset: Int) throws(DecodeError) -> ChangeRecord.Origin {
        if let known = origins[offset] { return known }
        let origin: ChangeRecord.Origin = try block.item(at: offset)
        origins[offset] = origin
        return origin
    }

    private mutating func directory(at offset: Int) throws(DecodeError) -> Directory {
        if let known = directories[offset] { return known }
        var missing: [(offset: Int, stored: StoredDirectory)] = [
            (offset, try block.item(at: offset))
        ]
        while let (inner, stored) = missing.last, let parent = stored.place?.directory,
            directories[parent] == nil
        {
            guard parent < inner else { throw .invalid(field: "directory", value: UInt64(parent)) }
            missing.append((parent, try block.item(at: parent)))
        }
        var last = Directory(isBelowKey: false, isInSubject: false)
        for (offset, stored) in missing.reversed() {
            last =
                stored.place.flatMap { place in
                    directories[place.directory].map {
                        descend(from: $0, to: stored, named: place.name)
                    }
                } ?? Directory(isBelowKey: access.key == nil, isInSubject: false)
            enter(stored, &last)
            directories[offset] = last
        }
        return last
    }

    private func descend(from parent: Directory, to stored: StoredDirectory, named name: [UInt8])
        -> Directory
    {
        var directory = parent
        guard let path = parent.path, !parent.isAbridged else { return directory }
        directory.isAbridged =
            stored.inode == StoredDirectory.omitted
            || path.count + name.count >= Limits.symlinkTarget
        directory.path = path + Self.slash + (directory.isAbridged ? Array("…".utf8) : name)
        return directory
    }

    /// Applies the permissions of a directory, as they were and as they are.
    private func enter(_ stored: StoredDirectory, _ directory: inout Directory) {
        if stored.inode == access.base { directory.path = [] }
        if stored.inode == access.key?.root { directory.isBelowKey = true }
        if stored.inode == subject.inode { directory.isInSubject = true }
        let (old, entries) = (stored.attributes, AccessList(stored.accessList)?.entries)
        let present =
            stored.inode.isHistorical ? nil : try? access.tree.attributes(of: stored.inode)
        let (scope, isBelowKey, isBelowBase) = (
            access.scope, directory.isBelowKey, directory.path != nil
        )
        func has(_ right: Rights) -> Bool {
            if isBelowKey,
                access.key?.rights(on: old, entries: { entries }).contains(right) == false
            {
                return false
            }
            guard isBelowBase else { return true }
            return
                (scope.user == 0
                || old.allows(right, to: scope.user, entries, isMember: scope.groups.contains))
                && present.map { access.has(right, on: $0) } ?? true
        }
        // Below a directory that it may only search, a caller knows only the names that it gives.
        let isNamed = directory.isListable || directory.path.map(subject.path.isWithin) == true
        directory.isOpen = directory.isOpen && has(.search)
        directory.isListable = isNamed && directory.isOpen && isBelowKey && has(.read)
    }
}

extension [UInt8] {
    /// Whether this path is `outer` or lies below it. Neither may end with a slash.
    func isWithin(_ outer: [UInt8]) -> Bool {
        starts(with: outer) && (count == outer.count || self[outer.count] == UInt8(ascii: "/"))
    }
}
