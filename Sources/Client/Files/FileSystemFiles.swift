// Open files: handles, reads and attributes.

package import Base
package import ClientData
import ClientMetadata
import ClientPure
package import ClientSessions
import Platform

extension FileSystem {
    /// Creates and opens a file, or opens the existing one unless `exclusive`. An empty name
    /// creates an anonymous file, which is deleted with its last handle unless `link` names it.
    /// Errors: exists, isDirectory, notFound, noSpace.
    package func create(
        _ parent: InodeID, _ name: [UInt8], mode: UInt16, umask: UInt16 = 0, user: UInt32,
        group: UInt32, exclusive: Bool, options: OpenOptions, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> (OpenFile, Attributes) {
        if name.count > Limits.nameLength { throw .nameTooLong }
        let deadline = deadline(cancellation)
        try checkNew(name, in: parent, deadline)
        let creation = Creation(
            parent: parent, name: name, kind: .file, mode: mode, umask: umask, user: user,
            group: group, isOpen: true)
        while true {
            do throws(FileError) {
                return try namespace.create(creation, forWriting: options.write, deadline) {
                    let made = makeHandle($0, $1, options)
                    made.0.node.noteCreation()
                    return made
                }
            } catch {
                guard error == .exists, !exclusive else { throw error }
            }
            if let found = try openExisting(parent, name, options: options, cancellation) {
                return found
            }
            try deadline.check()
        }
    }

    /// Opens the file that has kept `create` from using a name, unless `check` refuses it. Returns
    /// nil if it has been removed again. Errors: exists (not a regular file), isDirectory.
    package func openExisting(
        _ parent: InodeID, _ name: [UInt8], options: OpenOptions, _ cancellation: Cancellation?,
        check: (Attributes) throws(FileError) -> Void = { _ in }
    ) throws(FileError) -> (OpenFile, Attributes)? {
        do throws(FileError) {
            let found = try lookup(parent, name, cancellation)
            guard found.kind == .file else {
                throw found.kind == .directory ? .isDirectory : .exists
            }
            try check(found)
            return try open(found.inode, options: options, cancellation)
        } catch {
            guard error == .notFound || error == .stale else { throw error }
            return nil
        }
    }

    /// Opens a file. Errors: isDirectory, stale.
    package func open(
        _ inode: InodeID, options: OpenOptions, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> (OpenFile, Attributes) {
        if inode.isHistorical, options.write || options.truncate { throw .readOnly }
        let deadline = deadline(cancellation)
        if options.truncate || options.write && options.append { namespace.expectChange(of: inode) }
        let (file, shown) = try table.keeping(inode) { () throws(FileError) in
            try open(inode, options, deadline)
        }
        do throws(FileError) {
            try admit(file, shown, cancellation)
            if options.write {
                try data.closedFiles.settleIfOrdered(file.node, deadline)
                try file.node.awaitPrefills(deadline)
            }
            guard options.truncate else { return (file, shown) }
            let emptied = try data.losses.emptying(inode) { () throws(FileError) in
                shown.size > 0 || !file.isLocal
                    ? try editor.truncate(file.node, to: 0, deadline) : shown
            }
            return (file, emptied)
        } catch {
            release(file)
            throw error
        }
    }

    /// Checks a new handle against the file's flags and the client's key, and confirms the blocks
    /// that are cached.
    func admit(_ file: OpenFile, _ shown: Attributes, _ cancellation: Cancellation?)
        throws(FileError)
    {
        let options = file.options
        if shown.flags.forbids(options) { throw .notPermitted }
        if let key = ownKey, try !rights(of: key, on: shown, cancellation).contains(options.rights)
        {
            throw key.isReadOnly && options.write ? .readOnly : .accessDenied
        }
        if revalidator.mustConfirmBlocks { revalidator.confirm(file, deadline(cancellation)) }
    }

    /// Opens a file for a handle of an earlier process, whose permissions were checked then.
    func reopen(_ inode: InodeID, _ options: OpenOptions, _ deadline: Deadline) throws(FileError)
        -> OpenFile
    {
        try table.keeping(inode) { () throws(FileError) in try open(inode, options, deadline).0 }
    }

    /// Makes a handle survive this process. `request` is the kernel's number of the open.
    package func keep(_ file: OpenFile, isDirect: Bool, request: UInt64) {
        guard let log = recovery else { return }
        file.record(isDirect: isDirect, request: request, in: log)
        file.node.recordSize()
    }

    private func open(
        _ inode: InodeID, _ options: OpenOptions, _ deadline: Deadline
    ) throws(FileError) -> (OpenFile, Attributes) {
        while true {
            if let node = table.node(inode) { try data.files.reopenIfExpired(node, deadline) }
            let opened = try namespace.open(inode, forWriting: options.write, deadline) {
                makeHandle($0, $1, options)
            }
            if let opened { return opened }
        }
    }

    /// The cached attributes of an open file.
    package func attributes(of file: OpenFile) -> Attributes {
        accesses.overlaid(file.node.attributes)
    }

    /// Makes the handle for an open. Also returns the file's attributes.
    func makeHandle(_ version: FileVersion, _ counter: OpenCounter, _ options: OpenOptions)
        -> (OpenFile, Attributes)
    {
        let (file, shown) = table.open(version, counter, options, make: prefetcher.node)
        if file.isLocal, options.write { reporter.demandSpace() }
        // The kernel does not say who has written to a mapping.
        if options.read, options.write, shown.volume != .none { editor.noteWriter(of: file.node) }
        return (file, shown)
    }

    /// Reads; 0 bytes at the end of the file. With `isDirect` (O_DIRECT), a random read fetches no
    /// more than it needs. With `fillsPages`, the kernel caches the result.
    /// Errors: badHandle, io, interrupted, timedOut.
    package func read(
        _ file: OpenFile, at offset: UInt64, into buffer: UnsafeMutableRawBufferPointer,
        isDirect: Bool = false, fillsPages: Bool = false, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> Int {
        guard file.options.read else { throw .badHandle }
        if locks.hasLost(file.id) { throw .io }
        let isKept = fillsPages && !file.options.write
        return try data.reader.read(
            file, at: offset, into: buffer, isDirect: isDirect, isKept: isKept,
            deadline(cancellation))
    }

    /// Queries the size before a read past the known end, as the kernel does for cached reads.
    package func refreshSize(of file: OpenFile, ifBelow end: UInt64, _ cancellation: Cancellation)
        throws(FileError)
    {
        guard file.node.size < end else { return }
        _ = try attributes(file.inode, cancellation)
    }

    /// Records a read of an open file for its atime.
    package func noteAccess(_ file: OpenFile) {
        noteAccess(file.node.attributes)
    }

    /// Records a read of an inode with these attributes for its atime.
    package func noteAccess(_ found: Attributes) {
        accesses.note(found, now: masters.writeTime())
    }

    /// Buffers all bytes. An appending handle ignores `offset`. After an error, some bytes may have
    /// been written. Errors as `FileEditor.writeSome`.
    package func write(
        _ file: OpenFile, at offset: UInt64, _ bytes: UnsafeRawBufferPointer,
        _ cancellation: Cancellation? = nil
    ) throws(FileError) {
        var done = 0
        while done < bytes.count {
            done += try editor.writeSome(
                file, at: offset + UInt64(done), UnsafeRawBufferPointer(rebasing: bytes[done...]),
                appends: file.options.append, cancellation
            ).count
        }
    }

    /// The last close of a handle, which must not be used afterwards. Write-back continues with its
    /// unsettled data.
    package func release(_ file: OpenFile) {
        if let log = recovery { file.removeRecord(from: log) }
        locks.released(file.id)
        data.reader.windows.close(file)
        if file.isLocal { data.flusher.commitIfExporting(file.node) }
        table.close(file)
        if file.options.write, !file.isLocal { recalls.didCloseWriter(of: file.inode) }
        if file.isLocal,
            namespace.closeDelegated(file.inode, isRetained: references.isRetained(file.inode))
        {
            file.node.discardIfUnused()
        }
    }

    /// Changes attributes, and the size if one is given, after settling this client's writes.
    /// Errors: tooLarge, stale, invalid (a size for an inode that is not a regular file).
    package func setAttributes(
        _ inode: InodeID, _ changes: AttributeChanges, size: UInt64?,
        _ cancellation: Cancellation? = nil
    ) throws(FileError) -> Attributes {
        let deadline = deadline(cancellation)
        return try durably(inode, deadline) { () throws(FileError) in
            let changed = try change(inode, changes, size: size, deadline)
            // The recovery of an announced overwrite would replace the mtime (K50).
            if changes.modified != nil { try recalls.withdrawOverwrites(.file(inode), deadline) }
            return changed
        }
    }

    /// Runs a change of one inode. The `close` of a new file makes it durable with the name (K46).
    func durably<Value>(
        _ inode: InodeID, _ deadline: Deadline, _ change: () throws(FileError) -> Value
    ) throws(FileError) -> Value {
        try metadata.durably(deadline, unless: table.node(inode)?.awaitsFirstClose ?? false, change)
    }

    private func change(
        _ inode: InodeID, _ changes: AttributeChanges, size: UInt64?, _ deadline: Deadline
    ) throws(FileError) -> Attributes {
        var attributes: Attributes?
        if let size, keepsSize(inode, size) {
            var changes = changes
            changes.modified = changes.modified ?? .now
            return try change(inode, changes, size: nil, deadline)
        }
        if let size {
            guard size <= Limits.fileSize else { throw .tooLarge }
            func resize() throws(FileError) -> Attributes {
                try editor.truncate(inode, to: size, deadline)
            }
            attributes = size == 0 ? try data.losses.emptying(inode, resize) : try resize()
        } else if changes.modified != nil, let node = table.node(inode) {
            // Neither a later commit nor a recovery of the file's end may overwrite the new mtime.
            try data.closedFiles.settleIfOrdered(node, deadline)
            if !grants.holds(.delegation, on: inode) {
                try data.flusher.settle(node, deadline)
            } else if grants.holds(.openEnd(isLonger: false), on: inode) {
                _ = try data.flusher.extend(node, deadline)
            }
        }
        // The masters check the new owner's quota against the size that they know (Q3).
        if changes.namesOwner, let node = table.node(inode), !grants.holds(.delegation, on: inode),
            grants.limitsOwners(in: node.attributes.volume)
        {
            try data.flusher.settle(node, deadline)
        }
        if case .at? = changes.modified { try recalls.releaseFile(inode, deadline) }
        if changes.accessed != nil { accesses.forget(inode) }
        if changes != AttributeChanges() {
            attributes = try table.keeping(inode) { () throws(FileError) -> Attributes in
                guard changes.modified != nil, let node = table.node(inode) else {
                    return try apply(changes, to: inode, deadline)
                }
                // Write-back may commit the mtime of an earlier write during the change (K45).
                // A lock could deadlock: the change may wait for a recall, which needs a commit.
                let commits = try node.awaitCommits(deadline)
                let changed = try apply(changes, to: inode, deadline)
                guard try node.awaitCommits(deadline) != commits else { return changed }
                var time = AttributeChanges()
                time.modified = changes.modified
                return try apply(time, to: inode, deadline)
            }
        }
        if let attributes { return attributes }
        return try self.attributes(of: inode, deadline)
    }

    /// Whether a truncation changes only the mtime, so that it need not wait for buffered data.
    /// Programs that write in place end with such a call.
    private func keepsSize(_ inode: InodeID, _ size: UInt64) -> Bool {
        guard size > 0, grants.holds(.delegation, on: inode),
            let file = table.node(inode)?.attributes
        else { return false }
        return file.size == size && file.flags.isEmpty
    }

    private func apply(_ changes: AttributeChanges, to inode: InodeID, _ deadline: Deadline)
        throws(FileError) -> Attributes
    {
        guard
            case .entry(let changed) = try namespace.change(
                .setAttributes(inode, changes), deadline)
        else { throw .io }
        guard let node = table.node(inode) else { return changed }
        let isDelegated = grants.holds(.delegation, on: inode)
        return node.applyChange(
            changed, setsTime: changes.modified != nil, isDelegated: isDelegated)
    }

    /// Clears set-uid and set-gid when an unprivileged user writes or truncates a file and the
    /// kernel leaves that to the file system. `isMember` tests the user's groups. Returns whether
    /// the mode has changed.
    @discardableResult package func dropPrivileges(
        _ inode: InodeID, _ known: Attributes? = nil, _ cancellation: Cancellation? = nil,
        isPrivileged: () -> Bool = { false }, isMember: (UInt32) -> Bool
    ) throws(FileError) -> Bool {
        guard let file = known ?? table.node(inode)?.attributes,
            file.mode & 0o6000 != 0, !isPrivileged()
        else { return false }
        // Set-gid without group execution is a privilege only for users outside the group.
        let keepsGroup = file.mode & 0o2010 == 0o2000 && isMember(file.group)
        let mode = file.mode & ~(keepsGroup ? 0o4000 : 0o6000)
        guard mode != file.mode else { return false }
        var changes = AttributeChanges()
        changes.mode = mode
        _ = try setAttributes(inode, changes, size: nil, cancellation)
        return true
    }
}

extension InodeFlags {
    /// Whether these flags forbid an open with the options.
    fileprivate func forbids(_ options: OpenOptions) -> Bool {
        let isWritten = options.write || options.truncate
        if contains(.immutable) { return isWritten }
        return contains(.appendOnly) && (isWritten && !options.append || options.truncate)
    }
}
