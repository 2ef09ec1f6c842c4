// Records changes in the histories of their volumes (H1, H2).

package import Base

/// The client whose command is being applied.
package struct ChangeSource: Sendable {
    let session: SessionID
    package var author: Author?
    /// The date of the command. The time of a journal's entry is only its client's claim.
    let date: Timestamp
    private let label: String
    private let key: String
    /// A key that acts as one user overrides the client's claim.
    private let user: UInt32?

    /// No client has made the change.
    package static let none = ChangeSource(.none, nil, at: .zero, label: "", key: nil)

    /// `key` is the session's, or the access key for which a gateway acts.
    package init(
        _ session: SessionID, _ author: Author?, at date: Timestamp, label: String, key: ClientKey?
    ) {
        (self.session, self.author, self.date) = (session, author, date)
        (self.label, self.key, user) = (label, key?.name ?? "", key?.account?.user)
    }

    fileprivate func origin(_ author: Author?) -> ChangeRecord.Origin {
        let parts = author?.parts
        return ChangeRecord.Origin(
            user: user ?? parts?.user, program: parts?.program ?? [],
            host: parts?.host ?? [], key: key,
            client: String(decoding: label.utf8.prefix(300), as: UTF8.self))
    }
}

extension FileTree {
    /// A longer ACL is recorded as if only the owner had any right.
    private static let longestAccessList = 4 << 10

    /// A name in the directory in a slot.
    struct Place {
        let directory: Int
        let name: [UInt8]

        init(_ directory: Int, _ name: [UInt8]) { (self.directory, self.name) = (directory, name) }
    }

    /// Records a change of a name that refers, or has just referred, to the inode in a slot.
    @inline(__always) mutating func record(
        _ kind: ChangeRecord.Kind, _ slot: Int, at place: Place, from source: Place? = nil
    ) {
        if recordsChanges { append(kind, slot, at: place, from: source) }
    }

    /// Records a change of an inode itself, under each of its names.
    @inline(__always) mutating func record(_ kind: ChangeRecord.Kind, _ slot: Int) {
        if recordsChanges { append(kind, slot) }
    }

    /// Must follow a change of the name or the permissions of a directory.
    mutating func outdateChanges(of slot: Int) {
        guard recordsChanges, inodes[slot].kind == .directory else { return }
        let (directory, around) = (inodes.id(slot), volumes.enclosing(inodes[slot].volume))
        changes.outdate(directory, in: around)
    }

    @inline(never) private mutating func append(_ kind: ChangeRecord.Kind, _ slot: Int) {
        outdateChanges(of: slot)
        guard inodes[slot].links > 0, slot != newestSlot, let volume = recorder(of: slot),
            changes.retention(of: volume.id).isOn
        else { return }
        if volume.root == inodes.id(slot) {
            append(kind, slot, at: Place(slot, []), from: nil)
        } else if inodes[slot].kind == .directory || inodes[slot].links == 1 {
            if let place = findName(of: slot) { append(kind, slot, at: place, from: nil) }
        } else if inodes[slot].links <= HomeTable.visitedLinks {
            for home in homes.directories(of: inodes.id(slot)) {
                for place in findNames(of: slot, in: home) {
                    append(kind, slot, at: place, from: nil)
                }
            }
        } else {
            changes.skip(in: volume.id, at: changeTime)
        }
    }

    /// In whole milliseconds.
    private var changeTime: Timestamp {
        let date = max(.zero, changeSource.session == .none ? context.time : changeSource.date)
        return Timestamp(nanoseconds: date.nanoseconds - date.nanoseconds % 1_000_000)
    }

    /// The innermost active volume of an inode. One that is being created or removed leaves its
    /// changes to the volume around it.
    private func recorder(of slot: Int) -> (id: VolumeID, root: InodeID)? {
        var next = inodes[slot].volume
        while next != .none,
            let (state, root, parent) = volumes.entries.read(
                next, { ($0.volume.state, $0.volume.root, $0.volume.parent) })
        {
            if state == .active { return (next, root) }
            next = parent
        }
        return nil
    }

    @inline(never) private mutating func append(
        _ kind: ChangeRecord.Kind, _ slot: Int, at place: Place, from source: Place?
    ) {
        let volume = recorder(of: place.directory)
        if let source, source.directory != place.directory,
            recorder(of: source.directory)?.id != volume?.id
        {
            append(.removed, slot, at: source, from: nil)
            return append(.created, slot, at: place, from: nil)
        }
        guard let volume, let fileKind = inodes[slot].kind else { return }
        let session = changeSource.session
        let time = changeTime
        let isRewrite =
            !volumes.claims.rewrites.isEmpty && volumes.rewriter(of: volume.id) == session
        guard var log = changes.begin(in: volume.id, at: time, isRewrite: isRewrite) else { return }
        let number = changes.last
        let (record, inode) = (inodes[slot], inodes.id(slot))
        var change = StoredChange(
            kind: kind, fileKind: fileKind, inode: inode, origin: defineOrigin(in: &log),
            place: define(place, in: &log))
        if let source { change.source = define(source, in: &log) }
        if kind == .permissions { change.permissions = record.permissions }
        scratch.reset()
        change.encode(into: &scratch)
        scratch.withBytes {
            log.open.append(
                $0, number, at: time, written: kind == .written ? inode : nil, isRewrite: isRewrite)
        }
        if changes.finish(log) { trimChanges(of: volume.id) }
    }

    // MARK: Definitions

    /// A client of release 0.3.0 names only the process that removes a name.
    private mutating func defineOrigin(in log: inout ChangeLog) -> Int {
        var author = changeSource.author
        if author == nil, let remover = context.remover {
            author = Author(.init(user: remover.user, program: remover.program, host: []))
        }
        let signature = ChangeLog.Signature(session: changeSource.session, author: author)
        if let known = log.origins.find(signature) { return known }
        let offset = define(changeSource.origin(author), in: &log)
        log.origins.offsets[signature] = offset
        return offset
    }

    private mutating func define(_ place: Place, in log: inout ChangeLog) -> StoredName {
        let known = log.directories.find(inodes.id(place.directory))
        return StoredName(
            directory: known ?? define(directory: place.directory, in: &log),
            name: place.name)
    }

    /// Defines a directory and those of its ancestors that the block lacks. The ones that would
    /// double the size of the block share a definition, which only root may search.
    private mutating func define(directory: Int, in log: inout ChangeLog) -> Int {
        var (missing, parent) = ([directory], Int?.none)
        while let last = missing.last, let next = inodes.parentSlot(of: last) {
            parent = log.directories.offsets[inodes.id(next)]
            guard parent == nil else { break }
            missing.append(next)
        }
        var offset = parent
        for slot in missing.reversed() {
            if let offset, log.open.size > 2 * ChangeBlock.fullSize {
                let rest = StoredDirectory(
                    inode: StoredDirectory.omitted, place: StoredName(directory: offset, name: []),
                    permissions: .init(mode: 0, user: 0, group: 0), accessList: [])
                return define(rest, in: &log)
            }
            var stored = definition(of: slot)
            if let offset {
                stored.place = StoredName(directory: offset, name: findName(of: slot)?.name ?? [])
            }
            offset = define(stored, in: &log)
            log.directories.offsets[stored.inode] = offset
            if !volumes.covers(log.key, inodes[slot].volume) { changes.outer.insert(stored.inode) }
        }
        return offset ?? 0
    }

    private func definition(of slot: Int) -> StoredDirectory {
        let inode = inodes.id(slot)
        var stored = StoredDirectory(
            inode: inode, permissions: inodes[slot].permissions, accessList: [])
        guard let list = xattrs[inode].first(where: { $0.name == AccessList.access })?.value else {
            return stored
        }
        if list.count > Self.longestAccessList {
            stored.permissions.mode &= 0o700
        } else {
            stored.accessList = list
        }
        return stored
    }

    private mutating func define(_ item: some Coded, in log: inout ChangeLog) -> Int {
        scratch.reset()
        item.encode(into: &scratch)
        return scratch.withBytes { log.open.define($0) }
    }
}

extension InodeRecord {
    var permissions: ChangeRecord.Permissions { .init(mode: mode, user: user, group: group) }

    func hasPermissions(of other: InodeRecord) -> Bool {
        mode == other.mode && user == other.user && group == other.group
            && flags.intersection(.settable) == other.flags.intersection(.settable)
    }
}

extension ExtendedAttribute {
    /// The POSIX ACLs, and the Windows ACL that Samba stores.
    static func holdsPermissions(_ name: [UInt8]) -> Bool {
        name == AccessList.access || name == AccessList.standard
            || name.elementsEqual("security.NTACL".utf8)
    }
}
