// Operations on names and attributes. `Namespace` answers them; this file adds the buffered writes
// of open files, and orders changes of names after the content that they concern.

package import Base
import ClientData
import ClientMetadata
import ClientPure
package import ClientSessions
package import FileTree
import Platform

extension FileSystem {
    /// Applies this client's writes and access times to the reply to a request that began at
    /// `mark`.
    private func overlaid(_ reply: Attributes, _ mark: OpenTable.Mark, isOwn: Bool = false)
        -> Attributes
    {
        accesses.overlaid(table.shown(reply, since: mark, isOwn: isOwn))
    }

    private func overlaid(_ found: Found, _ mark: OpenTable.Mark) -> Attributes {
        overlaid(found.attributes, mark, isOwn: found.source == .delegation)
    }

    private func entry(_ outcome: Outcome) throws(FileError) -> Attributes {
        switch outcome {
        case .entry(let attributes), .created(let attributes, _): overlaid(attributes, table.mark)
        default: throw .io
        }
    }
    private func done(_ outcome: Outcome) throws(FileError) {
        guard case .done = outcome else { throw .io }
    }
    private func check(_ name: [UInt8]) throws(FileError) {
        if name.count > Limits.nameLength { throw .nameTooLong }
        if name.isEmpty { throw .notFound }
    }

    /// Refuses the name of a volume's hidden directory. An entry with that name would pass for the
    /// snapshots. Other clients must be able to copy such entries of older trees.
    func checkNew(_ name: [UInt8], in parent: InodeID, _ deadline: Deadline) throws(FileError) {
        guard isMount else { return }
        try refuseSnapshotName(name, in: parent, deadline)
    }

    /// The same check for a move that a user of another client asks for.
    package func checkMove(to name: [UInt8], in parent: InodeID) throws(FileError) {
        try refuseSnapshotName(name, in: parent, deadline(nil))
    }

    private func refuseSnapshotName(_ name: [UInt8], in parent: InodeID, _ deadline: Deadline)
        throws(FileError)
    {
        guard mayNameSnapshots(name) else { return }
        let volume = try attributes(of: parent, deadline).volume
        guard volume != .none else { return }
        if name == VolumeSnapshot.directoryByTime { throw .notPermitted }
        if try masters.ask(.snapshotDirectory(volume), deadline) == name { throw .notPermitted }
    }

    /// The attributes of a directory entry. Errors: notFound, notDirectory.
    package func lookup(
        _ parent: InodeID, _ name: [UInt8], _ cancellation: Cancellation? = nil
    ) throws(FileError) -> Attributes {
        while true {
            let (found, isCurrent) = try lookupName(parent, name, cancellation)
            do throws(FileError) {
                return isCurrent ? found : try attributes(found.inode, cancellation)
            } catch {
                guard error == .stale else { throw error }
            }
        }
    }

    /// Like `lookup`, but does not wait for the recall of a directory that is delegated to another
    /// client. Unless `isCurrent`, only the inode number and the kind are valid.
    package func lookupName(
        _ parent: InodeID, _ name: [UInt8], _ cancellation: Cancellation? = nil
    ) throws(FileError) -> (attributes: Attributes, isCurrent: Bool) {
        try check(name)
        return try table.querying { (mark) throws(FileError) in
            let found = try namespace.lookup(parent, name, deadline(cancellation))
            guard found.source != .foreignDelegation else { return (found.attributes, false) }
            return (overlaid(found, mark), true)
        }
    }

    /// Whether a missing name can appear with a snapshot, although its directory does not change.
    package func mayNameSnapshots(_ name: [UInt8]) -> Bool {
        namespace.mayNameSnapshots(name)
    }

    /// The attributes that a shared directory had after a change of this client, if that was less
    /// than `maxAge` ago.
    package func attributesAfterChange(of directory: InodeID, maxAge: Interval) -> Attributes? {
        namespace.attributesAfterChange(of: directory, maxAge: maxAge).map(accesses.overlaid)
    }

    /// The attributes, including the size and mtime of buffered writes. Errors: stale.
    package func attributes(
        _ inode: InodeID, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> Attributes {
        try attributes(of: inode, deadline(cancellation))
    }

    func attributes(of inode: InodeID, _ deadline: Deadline) throws(FileError) -> Attributes {
        try table.querying { (mark) throws(FileError) in
            overlaid(try namespace.attributes(of: inode, deadline), mark)
        }
    }

    /// The target of a symbolic link. Errors: invalid.
    package func readLink(
        _ inode: InodeID, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> [UInt8] {
        try namespace.readLink(inode, deadline(cancellation))
    }

    /// Makes a directory, an empty file or a special file. Errors: exists, notFound, noSpace.
    package func makeNode(
        _ parent: InodeID, _ name: [UInt8], kind: FileKind, mode: UInt16, umask: UInt16 = 0,
        user: UInt32, group: UInt32, device: UInt32, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> Attributes {
        try check(name)
        return try create(
            Creation(
                parent: parent, name: name, kind: kind, mode: mode, umask: umask, user: user,
                group: group, device: device), cancellation)
    }

    private func create(_ creation: Creation, _ cancellation: Cancellation?) throws(FileError)
        -> Attributes
    {
        let deadline = deadline(cancellation)
        try checkNew(creation.name, in: creation.parent, deadline)
        return try metadata.durably(deadline) { () throws(FileError) in
            let made = try entry(namespace.change(.create(creation), deadline))
            metadata.names.record(made, in: creation.parent, creation.name)
            return made
        }
    }
    /// Makes a symbolic link. Errors: exists, notFound, nameTooLong (target over 4,095 bytes).
    package func makeSymlink(
        _ parent: InodeID, _ name: [UInt8], target: [UInt8], user: UInt32, group: UInt32,
        _ cancellation: Cancellation? = nil
    ) throws(FileError) -> Attributes {
        try check(name)
        if target.count > Limits.symlinkTarget { throw .nameTooLong }
        return try create(
            Creation(
                parent: parent, name: name, kind: .symlink, mode: 0o777, user: user, group: group,
                target: target), cancellation)
    }
    /// Creates a hard link (K42, K65). Errors: exists, tooManyLinks, notPermitted (a directory),
    /// io (content of the file is lost).
    package func link(
        _ inode: InodeID, _ parent: InodeID, _ name: [UInt8],
        _ cancellation: Cancellation? = nil
    ) throws(FileError) -> Attributes {
        try check(name)
        let change = Change.link(inode, parent: parent, name: name)
        let deadline = deadline(cancellation)
        try checkNew(name, in: parent, deadline)
        return try table.keeping(inode) { () throws(FileError) in
            let before = metadata.journalPosition
            let outcome = try metadata.durably(deadline) { () throws(FileError) in
                try data.closedFiles.order(inode, deadline)
                // This check must not count as the report, because git tries a rename next.
                return try namespace.giveName(to: inode, by: change, deadline) {
                    () throws(FileError) in
                    if data.losses.isUnreported(inode) { throw .io }
                }
            }
            let after = metadata.journalPosition
            if after.confirmed < after.made, let process = callingProcess() {
                data.losses.links.add(process, after: before, after)
            } else {
                try metadata.commitJournal(.all, deadline)
                if metadata.journalPosition.lost > before.made { throw .io }
            }
            return try entry(outcome)
        }
    }
    /// Orders the closed file whose name is about to move (K42). Any of them may lie below a
    /// directory.
    private func orderClosedFiles(
        at parent: InodeID, _ name: [UInt8], _ deadline: Deadline
    ) throws(FileError) {
        let (found, isDelegated) = namespace.target(parent, name)
        guard isDelegated, found?.kind != .directory else {
            return try data.closedFiles.orderAll(before: nil, deadline)
        }
        if let found { try data.closedFiles.order(found.inode, deadline) }
    }
    /// Removes a name. Errors: notFound, isDirectory.
    package func unlink(
        _ parent: InodeID, _ name: [UInt8], by remover: Remover? = nil,
        _ cancellation: Cancellation? = nil
    ) throws(FileError) {
        try check(name)
        let deadline = deadline(cancellation)
        try metadata.durably(deadline) { () throws(FileError) in
            try replacing(parent, name, deadline) { (holders) throws(FileError) in
                try namespace.change(
                    .unlink(parent: parent, name: name, holders: holders, by: remover), deadline)
            }
        }
    }

    /// Runs a change that takes a name from its present file. `body` receives the holders to
    /// request. `isUnlinked` is false if the file gets another name in exchange.
    private func replacing(
        _ parent: InodeID, _ name: [UInt8], isUnlinked: Bool = true, _ deadline: Deadline,
        _ body: ([SessionID]) throws(FileError) -> Outcome
    ) throws(FileError) {
        let (victim, isDelegated) = namespace.target(parent, name)
        let doomed = victim.flatMap {
            isUnlinked && $0.kind != .directory && $0.links == 1 ? $0.inode : nil
        }
        if !isDelegated || victim.map(hasDurableContent) == true {
            try data.closedFiles.orderAll(before: doomed, deadline)
        }
        guard let doomed else { return try done(body([])) }
        // A volume keeps the file as a deleted one, with all its content (V11).
        if let volume = victim?.volume, volume != .none, let node = table.node(doomed),
            node.hasUnsettledWrites
        {
            // Flushing its closed files in one batch saves later removals their own flush.
            try data.closedFiles.settleAll(in: volume, deadline)
            try data.flusher.settle(node, deadline)
        }
        let isRetained = references.retainRemoved(
            doomed, from: NamePlace(parent: parent, name: name))
        do throws(FileError) {
            try done(body(isRetained ? [masters.session(deadline).id] : []))
        } catch {
            references.cancelRemoval(doomed)
            throw error
        }
        guard isDelegated else { return }
        data.losses.dismiss(doomed)
        guard let node = table.node(doomed) else { return }
        node.noteRemoval()
        if !isRetained { node.discardIfUnused() }
    }

    /// Whether a crash now could leave content in a file of a delegated directory.
    private func hasDurableContent(_ file: Attributes) -> Bool {
        file.size > 0 || grants.holds(.openEnd(isLonger: true), on: file.inode)
    }
    /// Removes an empty directory. Errors: notFound, notDirectory, notEmpty.
    package func removeDirectory(
        _ parent: InodeID, _ name: [UInt8], by remover: Remover? = nil,
        _ cancellation: Cancellation? = nil
    ) throws(FileError) {
        try check(name)
        let deadline = deadline(cancellation)
        let change = Change.removeDirectory(parent: parent, name: name, by: remover)
        try metadata.durably(deadline) { () throws(FileError) in
            try done(namespace.change(change, deadline))
        }
    }
    /// Renames atomically. Returns the inodes that it knows to have moved. Errors: as rename(2); io
    /// or noSpace (content of the file is lost).
    @discardableResult package func rename(
        _ parent: InodeID, _ name: [UInt8], _ newParent: InodeID, _ newName: [UInt8],
        flags: RenameFlags, whiteout: Whiteout? = nil, by remover: Remover? = nil,
        _ cancellation: Cancellation? = nil
    ) throws(FileError) -> [Attributes] {
        try check(name)
        try check(newName)
        let deadline = deadline(cancellation)
        try checkNew(newName, in: newParent, deadline)
        return try metadata.durably(deadline) { () throws(FileError) in
            try move(
                parent, name, newParent, newName, flags, whiteout, remover, deadline, cancellation)
        }
    }

    private func move(
        _ parent: InodeID, _ name: [UInt8], _ newParent: InodeID, _ newName: [UInt8],
        _ flags: RenameFlags, _ whiteout: Whiteout?, _ remover: Remover?, _ deadline: Deadline,
        _ cancellation: Cancellation?
    ) throws(FileError) -> [Attributes] {
        try orderClosedFiles(at: parent, name, deadline)
        if flags.contains(.exchange) { try orderClosedFiles(at: newParent, newName, deadline) }
        let moved = namespace.target(parent, name).attributes
        let exchanged =
            flags.contains(.exchange) ? namespace.target(newParent, newName).attributes : nil
        // Renaming a name to itself removes nothing.
        let isUnlinked = !flags.contains(.exchange) && (parent != newParent || name != newName)
        try replacing(newParent, newName, isUnlinked: isUnlinked, deadline) {
            (holders) throws(FileError) in
            let change = Change.rename(
                parent: parent, name: name, newParent: newParent, newName: newName, flags: flags,
                holders: holders, whiteout: whiteout, by: remover)
            return try namespace.giveName(to: moved?.inode, by: change, deadline) {
                () throws(FileError) in
                try checkLoss(of: parent, name, cancellation)
            }
        }
        let (old, new) = (
            NamePlace(parent: parent, name: name), NamePlace(parent: newParent, name: newName)
        )
        if let exchanged { references.rename(exchanged.inode, from: new, to: old) }
        if let moved {
            metadata.names.record(moved, in: newParent, newName)
            references.rename(moved.inode, from: old, to: new)
        }
        return [moved, exchanged].compactMap(\.self)
    }

    /// A file with lost writes must not get a new name, and a process with lost links must not
    /// publish one.
    private func checkLoss(
        of parent: InodeID, _ name: [UInt8], _ cancellation: Cancellation?
    ) throws(FileError) {
        if data.losses.links.takeLoss(of: callingProcess, { metadata.journalPosition }) {
            throw .io
        }
        guard data.losses.hasAny else { return }
        let moved = try lookup(parent, name, cancellation)
        // A `close` may have returned the error, but the program may have ignored that.
        let ignored = moved.kind == .file ? data.losses.takeRenameError(of: moved.inode) : nil
        if table.reportLoss(of: moved.inode) { throw .io }
        if let ignored { throw ignored }
    }

    /// The entries after `cookie` (0: from the start), in cookie order. Cookies are at least 3. The
    /// result omits `.` and `..`.
    package func readDirectory(
        _ inode: InodeID, after cookie: UInt64, limit: Int, withAttributes: Bool,
        _ cancellation: Cancellation? = nil
    ) throws(FileError) -> (entries: [DirectoryEntry], atEnd: Bool) {
        let limit = UInt32(max(1, min(limit, Limits.directoryPage)))
        let page = try table.querying { (mark) throws(FileError) in
            var page = try namespace.list(
                inode, after: cookie, limit: limit, withAttributes: withAttributes,
                deadline(cancellation))
            for (index, isOwn) in page.isDelegated.enumerated() {
                guard let attributes = page.entries[index].attributes else { continue }
                page.entries[index].attributes = overlaid(attributes, mark, isOwn: isOwn)
            }
            return page
        }
        if metadata.hasJournal, !page.entries.isEmpty {
            let subdirectories = page.entries.filter { $0.kind == .directory }.map(\.inode)
            prefetcher.noteListing(of: inode, subdirectories: subdirectories)
        }
        return (page.entries, page.atEnd)
    }

    /// The value of an extended attribute. Errors: noAttribute.
    package func extendedAttribute(
        _ inode: InodeID, _ name: [UInt8], _ cancellation: Cancellation? = nil
    ) throws(FileError) -> [UInt8] {
        let deadline = deadline(cancellation)
        let value = try namespace.extendedAttribute(inode, name, deadline)
        guard name == ExtendedAttribute.object else { return value }
        // Only the masters mark a file as rewritten, so they must know of this client's writes.
        if let node = table.node(inode) { try data.flusher.settle(node, deadline) }
        let file = try metadata.ask(.attributes(inode), deadline)
        return ExtendedAttribute(name: name, value: value).forCopy(of: file).value
    }

    /// The entries of the object's access ACL, which the masters have validated.
    package func accessList(of object: Attributes, _ cancellation: Cancellation? = nil)
        throws(FileError) -> [AccessList.Entry]?
    {
        guard object.flags.contains(.accessList) else { return nil }
        do throws(FileError) {
            let bytes = try extendedAttribute(object.inode, AccessList.access, cancellation)
            return AccessList(bytes)?.entries ?? []
        } catch {
            // A directory may have only a default ACL.
            if error == .noAttribute { return nil }
            throw error
        }
    }

    func rights(of key: ClientKey, on object: Attributes, _ cancellation: Cancellation?)
        throws(FileError) -> Rights
    {
        try key.rights(on: object) { () throws(FileError) in
            try accessList(of: object, cancellation)
        }
    }

    /// The `security.capability` attribute, or nil. The kernel requests it before each write, so
    /// its absence is cached for an open file until the file changes.
    package func capability(
        _ inode: InodeID, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> [UInt8]? {
        func query() throws(FileError) -> [UInt8]? {
            do throws(FileError) {
                return try extendedAttribute(inode, ExtendedAttribute.capability, cancellation)
            } catch {
                guard error == .noAttribute else { throw error }
                return nil
            }
        }
        guard let node = table.node(inode) else { return try query() }
        return try node.capability(query)
    }
    /// Removes the capability from a written file, if the kernel leaves that to the file system.
    package func dropCapability(
        _ inode: InodeID, _ cancellation: Cancellation? = nil
    ) throws(FileError) {
        guard try capability(inode, cancellation) != nil else { return }
        do throws(FileError) {
            try removeExtendedAttribute(inode, ExtendedAttribute.capability, cancellation)
        } catch {
            guard error == .noAttribute else { throw error }
        }
    }
    /// The names of all extended attributes.
    package func extendedAttributes(
        _ inode: InodeID, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> [[UInt8]] {
        try namespace.extendedAttributes(inode, deadline(cancellation))
    }
    /// Sets an extended attribute. Errors: exists, noAttribute (by the flags), range, noSpace.
    package func setExtendedAttribute(
        _ inode: InodeID, _ name: [UInt8], _ value: [UInt8], flags: ExtendedFlags,
        _ cancellation: Cancellation? = nil
    ) throws(FileError) {
        if name.isEmpty || name.count > Limits.attributeName { throw .range }
        if value.count > Limits.attributeValue { throw .listTooLong }
        let change = Change.setExtendedAttribute(
            inode, name: name, value: value, flags: flags)
        defer { table.node(inode)?.forgetCapability() }
        try make(change, of: inode, deadline(cancellation))
    }
    /// Removes an extended attribute. Errors: noAttribute.
    package func removeExtendedAttribute(
        _ inode: InodeID, _ name: [UInt8], _ cancellation: Cancellation? = nil
    ) throws(FileError) {
        try make(.removeExtendedAttribute(inode, name: name), of: inode, deadline(cancellation))
    }
    private func make(_ change: Change, of inode: InodeID, _ deadline: Deadline) throws(FileError) {
        try durably(inode, deadline) { () throws(FileError) in
            try done(namespace.change(change, deadline))
        }
    }
}
