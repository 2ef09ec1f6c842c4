// Operations on names and attributes. Each is served from a delegated or cached directory, or takes
// one request to the leader.

package import Base
import Caching
import FileTree
import Platform
import Synchronization
import Wire

extension FileSystem {
    /// Applies this client's writes and access times to the reply to a request that began at
    /// `mark`.
    private func overlaid(_ reply: Attributes, _ mark: OpenTable.Mark, isOwn: Bool = false)
        -> Attributes
    {
        accesses.overlaid(table.shown(reply, since: mark, isOwn: isOwn))
    }

    /// Makes a change locally or at the masters.
    func change(_ change: Change, _ deadline: Deadline) throws(FileError) -> Outcome {
        try self.change(change, deadline) { () throws(FileError) in
            try askFor(change, deadline)
        } use: { outcome, _ in
            outcome
        }
    }
    /// Makes a change locally, or else calls `ask`. `use` receives the outcome and whether it is
    /// local.
    func change<Value>(
        _ change: Change, _ deadline: Deadline, ask: () throws(FileError) -> Outcome,
        use: (Outcome, Bool) throws(FileError) -> Value
    ) throws(FileError) -> Value {
        if let outcome = try delegator.make(change, deadline) { return try use(outcome, true) }
        return try delegations.remotely(deadline) { () throws(FileError) in
            if let outcome = try delegations.make(change, deadline) {
                return try use(outcome, true)
            }
            // An open file must survive the loss of its last name (K13).
            for inode in delegations.openFiles(touchedBy: change) {
                try directoryReleaser.registerOpen(inode, deadline)
            }
            return try use(ask(), false)
        }
    }
    private func askFor(_ change: Change, _ deadline: Deadline) throws(FileError) -> Outcome {
        guard let (held, session) = delegations.beginMakeDirectory(change) else {
            return try metadata.change(change, deadline)
        }
        var outcome: Outcome?
        defer { delegations.endMakeDirectory(outcome, session) }
        do throws(FileError) {
            let answer = try metadata.change(held, session: session, deadline)
            outcome = answer
            return answer
        } catch {
            // Retry in a new session, unless the change may have been executed.
            guard error == .io, session.isDead else { throw error }
            return try metadata.change(change, deadline)
        }
    }

    private func entry(_ outcome: Outcome, _ mark: OpenTable.Mark) throws(FileError) -> Attributes {
        switch outcome {
        case .entry(let attributes):
            if attributes.kind == .directory { metadata.changedDirectories.update(attributes) }
            return overlaid(attributes, mark)
        case .created(let attributes, let layout), .opened(let attributes, let layout):
            data.routes.learn(layout.sets)
            return overlaid(attributes, mark)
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

    /// Answers a query about an inode from a delegated or a cached directory.
    private func known<Value>(
        about inode: InodeID, _ body: (FileTree) throws(FileError) -> Value
    ) throws(FileError) -> Value? {
        if let own = try delegations.ask(about: inode, body) { return own }
        return try metadata.leases.ask(about: inode, body)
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
        if parent.isHistorical,
            let entry = try metadata.snapshots.ask(
                about: parent, deadline(cancellation), { $0.entry(named: name, in: parent) })
        {
            return (entry.attributes, true)
        }
        do throws(FileError) {
            return try table.querying { (mark) throws(FileError) in
                try lookupEntry(parent, name, mark, deadline(cancellation))
            }
        } catch {
            // The masters have answered unless the directory is cached.
            guard error == .notFound, let volume = cachedVolume(of: parent), volume != .none,
                try metadata.snapshotDirectories.name(in: volume, deadline(cancellation)) == name
            else { throw error }
            let query = MetadataQuery.lookup(parent: parent, name: name)
            return (
                try entry(metadata.outcome(of: query, deadline(cancellation)), table.mark), true
            )
        }
    }

    /// Whether a missing name can appear with a snapshot, although its directory does not change.
    package func mayNameSnapshots(_ name: [UInt8]) -> Bool {
        metadata.snapshotDirectories.contains(name)
    }

    /// The volume of an inode in a delegated or cached directory.
    func cachedVolume(of inode: InodeID) -> VolumeID? {
        if let own = try? delegations.ask({ $0.attributes(of: inode, now: $1) }) {
            return own.volume
        }
        return try? metadata.leases.ask(about: inode) { (part) throws(FileError) in
            try part.attributes(of: inode).volume
        }
    }

    private func lookupEntry(
        _ parent: InodeID, _ name: [UInt8], _ mark: OpenTable.Mark, _ deadline: Deadline
    ) throws(FileError) -> (attributes: Attributes, isCurrent: Bool) {
        if let own = try delegations.ask({ $0.lookup(parent, name, now: $1) }) {
            data.names.record(own, in: parent, name)
            return (overlaid(own, mark, isOwn: true), true)
        }
        var result: Attributes?
        defer { data.names.recordLookup(result, in: parent, name) }
        let found = try lookupShared(parent, name, mark, deadline)
        result = found.attributes
        data.names.record(found.attributes, in: parent, name)
        return found
    }

    private func lookupShared(
        _ parent: InodeID, _ name: [UInt8], _ mark: OpenTable.Mark, _ deadline: Deadline
    ) throws(FileError) -> (attributes: Attributes, isCurrent: Bool) {
        if let known = try lookupCached(parent, name, mark) { return (known, true) }
        if delegator.load(name, into: parent), let known = try lookupCached(parent, name, mark) {
            return (known, true)
        }
        var first: MetadataReply?
        if name != [0x2E, 0x2E] {
            switch try delegator.lease(parent, for: .lookup(name), deadline) {
            case .granted:
                if let known = try lookupCached(parent, name, mark) { return (known, true) }
            case .answered(let reply): first = reply
            case .none: break
            }
        }
        while true {
            let reply: MetadataReply
            if let answered = exchange(&first, with: nil) {
                reply = answered
            } else {
                reply = try metadata.query(.lookup(parent: parent, name: name), deadline)
            }
            if case .delegated(let directory) = reply {
                metadata.policy.withLock {
                    $0.noteRecall(of: directory.inode, now: BootClock.now())
                }
                return (directory, false)
            }
            guard case .outcome(let outcome) = reply else { throw .io }
            let found = try entry(outcome, mark)
            if let amended = delegations.amended([found])[0] {
                return (amended == found ? found : overlaid(amended, mark, isOwn: true), true)
            }
            try delegations.confirm(found.inode, deadline)
        }
    }

    /// Resolves a name from delegations and leases. The name and its attributes may come from
    /// different ones.
    private func lookupCached(_ parent: InodeID, _ name: [UInt8], _ mark: OpenTable.Mark)
        throws(FileError) -> Attributes?
    {
        guard name != [0x2E, 0x2E], delegations.inspect({ $0.lacks(name, in: parent) }) != true
        else { return nil }
        let child = try known(about: parent) { (part) throws(FileError) in
            try part.lookup(parent, name).inode
        }
        guard let child else { return nil }
        return try cachedAttributes(of: child, mark)
    }
    private func cachedAttributes(of inode: InodeID, _ mark: OpenTable.Mark) throws(FileError)
        -> Attributes?
    {
        let own = try delegations.ask { $0.attributes(of: inode, now: $1) }
        if let own { return overlaid(own, mark, isOwn: true) }
        let known = try metadata.leases.ask(about: inode) { (part) throws(FileError) in
            try part.attributes(of: inode)
        }
        return known.map { overlaid($0, mark) }
    }

    /// The attributes that a shared directory had after a change of this client, if that was less
    /// than `maxAge` ago.
    package func attributesAfterChange(of directory: InodeID, maxAge: Interval) -> Attributes? {
        metadata.changedDirectories.find(directory, maxAge: maxAge).map(accesses.overlaid)
    }

    /// The attributes, including the size and mtime of buffered writes. Errors: stale.
    package func attributes(
        _ inode: InodeID, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> Attributes {
        try attributes(of: inode, deadline(cancellation))
    }

    func attributes(of inode: InodeID, _ deadline: Deadline) throws(FileError) -> Attributes {
        if let entry = try metadata.snapshots.entry(of: inode, deadline) { return entry.attributes }
        return try table.querying { (mark) throws(FileError) in
            try attributes(of: inode, mark, deadline)
        }
    }
    private func attributes(of inode: InodeID, _ mark: OpenTable.Mark, _ deadline: Deadline)
        throws(FileError) -> Attributes
    {
        if let known = try cachedAttributes(of: inode, mark) { return known }
        if case .granted = try delegator.lease(inode, for: .attributes, deadline),
            let known = try cachedAttributes(of: inode, mark)
        {
            return known
        }
        return try entry(metadata.outcome(of: .attributes(inode), deadline), mark)
    }
    /// The target of a symbolic link. Errors: invalid.
    package func readLink(
        _ inode: InodeID, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> [UInt8] {
        let known = try known(about: inode) { (part) throws(FileError) in
            try part.readLink(inode)
        }
        if let known { return known }
        if let entry = try metadata.snapshots.entry(of: inode, deadline(cancellation)),
            entry.attributes.kind == .symlink
        {
            return entry.target
        }
        guard case .bytes(let target) = try metadata.query(.readLink(inode), deadline(cancellation))
        else { throw .io }
        return target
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
        let made = try entry(change(.create(creation), deadline(cancellation)), table.mark)
        data.names.record(made, in: creation.parent, creation.name)
        return made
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
    /// Creates a hard link. Errors: exists, tooManyLinks, notPermitted (a directory), io (content
    /// of the file is lost).
    package func link(
        _ inode: InodeID, _ parent: InodeID, _ name: [UInt8],
        _ cancellation: Cancellation? = nil
    ) throws(FileError) -> Attributes {
        try check(name)
        let change = Change.link(inode, parent: parent, name: name)
        let deadline = deadline(cancellation)
        return try table.keeping(inode) { () throws(FileError) in
            try settleIfClosed(inode, deadline)
            // This check must not count as the report, because git tries a rename next.
            let outcome = try giveName(by: change, deadline) { () throws(FileError) in
                if data.losses.isUnreported(inode) { throw .io }
            }
            let linked = try entry(outcome, table.mark)
            kernelCache.didName(linked)
            return linked
        }
    }
    /// A file's new name must not become durable before the writes that preceded a close (K42).
    private func settleIfClosed(_ inode: InodeID, _ deadline: Deadline) throws(FileError) {
        guard let node = table.node(inode), node.state.withLock({ $0.buffer.isDeferred }) else {
            return
        }
        try data.flusher.settle(node, deadline)
    }
    /// The same for a name that is about to move. Any closed file may lie below a directory.
    private func settleClosedFiles(
        at parent: InodeID, _ name: [UInt8], _ deadline: Deadline
    ) throws(FileError) {
        let (found, isDelegated) = target(parent, name)
        guard isDelegated, found?.kind != .directory else {
            return try data.flusher.settleClosedFiles(before: nil, deadline)
        }
        if let found { try settleIfClosed(found.inode, deadline) }
    }
    /// Makes a link or a rename, after the content that must precede it is settled. `checkLoss`
    /// refuses the change if that content is lost.
    private func giveName(
        by change: Change, _ deadline: Deadline, checkLoss: () throws(FileError) -> Void
    ) throws(FileError) -> Outcome {
        let files = delegations.move(for: change)
        defer { delegations.moved(files) }
        for inode in files {
            if let node = table.node(inode), !node.state.withLock({ $0.buffer.isClean }) {
                try data.flusher.settle(node, deadline)
            }
            try delegations.closeEnd(of: inode, deadline)
        }
        try checkLoss()
        return try self.change(change, deadline) { () throws(FileError) in
            try delegations.awaitKernel(before: change, deadline)
            // The session may have ended meanwhile, and lost its journal.
            try delegations.confirm(deadline)
            try checkLoss()
            return try askFor(change, deadline)
        } use: { outcome, _ in
            outcome
        }
    }
    /// Removes a name. Errors: notFound, isDirectory.
    package func unlink(
        _ parent: InodeID, _ name: [UInt8], by remover: Remover? = nil,
        _ cancellation: Cancellation? = nil
    ) throws(FileError) {
        try check(name)
        let deadline = deadline(cancellation)
        let remover = try masters.recordable(remover, deadline)
        try replacing(parent, name, deadline) { (holders) throws(FileError) in
            try change(.unlink(parent: parent, name: name, holders: holders, by: remover), deadline)
        }
    }

    /// Runs a change that takes a name from its present file. `body` receives the holders to
    /// request. `isUnlinked` is false if the file gets another name in exchange.
    private func replacing(
        _ parent: InodeID, _ name: [UInt8], isUnlinked: Bool = true, _ deadline: Deadline,
        _ body: ([SessionID]) throws(FileError) -> Outcome
    ) throws(FileError) {
        let (victim, isDelegated) = target(parent, name)
        let doomed = victim.flatMap {
            isUnlinked && $0.kind != .directory && $0.links == 1 ? $0.inode : nil
        }
        if !isDelegated || victim.map(hasDurableContent) == true {
            try data.flusher.settleClosedFiles(before: doomed, deadline)
        }
        guard let doomed else { return try done(body([])) }
        // A volume keeps the file as a deleted one, with all its content (V11).
        if let volume = victim?.volume, volume != .none, let node = table.node(doomed),
            !node.state.withLock({ $0.buffer.isClean })
        {
            // Flushing its closed files in one batch saves later removals their own flush.
            try data.flusher.settleClosedFiles(in: volume, deadline)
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
        node.change { state in
            state.markRemoved()
            state.buffer.endDeferral()
        }
        if !isRetained { node.discardIfUnused() }
    }

    /// The inode that a name refers to. Unless `isDelegated`, the result is only a hint.
    private func target(_ parent: InodeID, _ name: [UInt8]) -> (
        attributes: Attributes?, isDelegated: Bool
    ) {
        do throws(FileError) {
            if let own = try delegations.ask({ $0.lookup(parent, name, now: $1) }) {
                return (own, true)
            }
            return (data.names.lastLookup(in: parent, name), false)
        } catch {
            return (nil, true)
        }
    }

    /// Whether a crash now could leave content in a file of a delegated directory.
    private func hasDurableContent(_ file: Attributes) -> Bool {
        file.size > 0 || delegations.isEndOpen(of: file.inode, isLonger: true)
    }
    /// Removes an empty directory. Errors: notFound, notDirectory, notEmpty.
    package func removeDirectory(
        _ parent: InodeID, _ name: [UInt8], by remover: Remover? = nil,
        _ cancellation: Cancellation? = nil
    ) throws(FileError) {
        try check(name)
        let deadline = deadline(cancellation)
        let remover = try masters.recordable(remover, deadline)
        try done(change(.removeDirectory(parent: parent, name: name, by: remover), deadline))
    }
    /// Renames atomically. Errors: as rename(2); io (content of the file is lost).
    package func rename(
        _ parent: InodeID, _ name: [UInt8], _ newParent: InodeID, _ newName: [UInt8],
        flags: RenameFlags, whiteout: Whiteout? = nil, by remover: Remover? = nil,
        _ cancellation: Cancellation? = nil
    ) throws(FileError) {
        try check(name)
        try check(newName)
        let deadline = deadline(cancellation)
        let remover = try masters.recordable(remover, deadline)
        try settleClosedFiles(at: parent, name, deadline)
        if flags.contains(.exchange) { try settleClosedFiles(at: newParent, newName, deadline) }
        let moved = target(parent, name).attributes
        let exchanged = flags.contains(.exchange) ? target(newParent, newName).attributes : nil
        // Renaming a name to itself removes nothing.
        let isUnlinked = !flags.contains(.exchange) && (parent != newParent || name != newName)
        try replacing(newParent, newName, isUnlinked: isUnlinked, deadline) {
            (holders) throws(FileError) in
            let change = Change.rename(
                parent: parent, name: name, newParent: newParent, newName: newName, flags: flags,
                holders: holders, whiteout: whiteout, by: remover)
            return try giveName(by: change, deadline) { () throws(FileError) in
                try checkLoss(of: parent, name, cancellation)
            }
        }
        let (old, new) = (
            NamePlace(parent: parent, name: name), NamePlace(parent: newParent, name: newName)
        )
        for file in [moved, exchanged] { file.map(kernelCache.didName) }
        if let exchanged { references.rename(exchanged.inode, from: new, to: old) }
        guard let moved else { return }
        data.names.record(moved, in: newParent, newName)
        references.rename(moved.inode, from: old, to: new)
    }

    /// A file with lost writes must not get a new name.
    private func checkLoss(
        of parent: InodeID, _ name: [UInt8], _ cancellation: Cancellation?
    ) throws(FileError) {
        guard data.budget.hasLosses else { return }
        let moved = try lookup(parent, name, cancellation)
        if table.reportLoss(of: moved.inode) { throw .io }
    }

    /// The entries after `cookie` (0: from the start), in cookie order. Cookies are at least 3. The
    /// result omits `.` and `..`.
    package func readDirectory(
        _ inode: InodeID, after cookie: UInt64, limit: Int, withAttributes: Bool,
        _ cancellation: Cancellation? = nil
    ) throws(FileError) -> (entries: [DirectoryEntry], atEnd: Bool) {
        let limit = UInt32(max(1, min(limit, Limits.directoryPage)))
        let page = try table.querying { (mark) throws(FileError) in
            try readPage(inode, cookie, limit, withAttributes, mark, deadline(cancellation))
        }
        guard delegations.isEnabled else { return page }
        let subdirectories = page.entries.filter { $0.kind == .directory }.map(\.inode)
        if !page.entries.isEmpty {
            prefetcher.noteListing(of: inode, subdirectories: subdirectories)
        }
        if !inode.isHistorical {
            metadata.policy.withLock {
                $0.noteListing(
                    of: inode, isFirstPage: cookie == 0, subdirectories: subdirectories,
                    now: BootClock.now())
            }
        }
        return page
    }
    private func readPage(
        _ inode: InodeID, _ cookie: UInt64, _ limit: UInt32, _ withAttributes: Bool,
        _ mark: OpenTable.Mark, _ deadline: Deadline
    ) throws(FileError) -> (entries: [DirectoryEntry], atEnd: Bool) {
        let own = try delegations.ask {
            $0.readDirectory(
                inode, after: cookie, limit: limit, withAttributes: withAttributes, now: $1)
        }
        if let own {
            return overlaid(own) { $0.map { $0.map { overlaid($0, mark, isOwn: true) } } }
        }
        if inode.isHistorical, !inode.isSnapshotList, let session = delegations.session,
            let page = try metadata.snapshots.page(
                of: inode, after: cookie, limit: Int(limit), withAttributes: withAttributes,
                in: session, deadline)
        {
            return page
        }
        for mayLease in [cookie == 0, false] {
            let known = try metadata.leases.ask {
                $0.readDirectory(
                    inode, after: cookie, limit: limit, withAttributes: withAttributes, now: $1)
            }
            if let known { return overlaid(known) { $0.map { $0.map { overlaid($0, mark) } } } }
            guard mayLease, case .granted = try delegator.lease(inode, for: .listing, deadline)
            else {
                break
            }
        }
        let query = MetadataQuery.readDirectory(
            inode, after: cookie, limit: limit, withAttributes: withAttributes)
        guard
            case .directory(let entries, let atEnd) = try metadata.query(
                query, deadline)
        else { throw .io }
        return overlaid((entries, atEnd)) { reported in
            zip(reported, delegations.amended(reported)).map { old, new in
                new.map { overlaid($0, mark, isOwn: $0 != old) }
            }
        }
    }
    private func overlaid(
        _ page: (entries: [DirectoryEntry], atEnd: Bool),
        _ overlay: ([Attributes?]) -> [Attributes?]
    ) -> (entries: [DirectoryEntry], atEnd: Bool) {
        var page = page
        for (index, attributes) in overlay(page.entries.map(\.attributes)).enumerated() {
            page.entries[index].attributes = attributes
        }
        return page
    }

    /// The value of an extended attribute. Errors: noAttribute.
    package func extendedAttribute(
        _ inode: InodeID, _ name: [UInt8], _ cancellation: Cancellation? = nil
    ) throws(FileError) -> [UInt8] {
        let known = try known(about: inode) { (part) throws(FileError) in
            try part.extendedAttribute(inode, name)
        }
        if let known { return known }
        let entry = try metadata.snapshots.entry(of: inode, deadline(cancellation))
        if entry?.hasExtendedAttributes == false { throw .noAttribute }
        let query = MetadataQuery.extendedAttribute(inode, name: name)
        guard case .bytes(let value) = try metadata.query(query, deadline(cancellation))
        else { throw .io }
        return value
    }

    /// The `security.capability` attribute, or nil. The kernel requests it before each write, so
    /// its absence is cached for an open file until the file changes.
    package func capability(
        _ inode: InodeID, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> [UInt8]? {
        let node = table.node(inode)
        let (isAbsent, changes) =
            node?.state.withLock { ($0.validity.lacksCapability, $0.validity.changes) } ?? (
                false, 0
            )
        if isAbsent { return nil }
        do throws(FileError) {
            return try extendedAttribute(inode, ExtendedAttribute.capability, cancellation)
        } catch {
            guard error == .noAttribute else { throw error }
            node?.state.withLock {
                if $0.validity.changes == changes { $0.validity.noteCapability(isAbsent: true) }
            }
            return nil
        }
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
        let known = try known(about: inode) { (part) throws(FileError) in
            try part.extendedAttributes(inode)
        }
        if let known { return known }
        let entry = try metadata.snapshots.entry(of: inode, deadline(cancellation))
        if entry?.hasExtendedAttributes == false { return [] }
        let query = MetadataQuery.extendedAttributes(inode)
        guard case .names(let names) = try metadata.query(query, deadline(cancellation))
        else { throw .io }
        return names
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
        defer { table.node(inode)?.state.withLock { $0.validity.noteCapability(isAbsent: false) } }
        try done(self.change(change, deadline(cancellation)))
    }
    /// Removes an extended attribute. Errors: noAttribute.
    package func removeExtendedAttribute(
        _ inode: InodeID, _ name: [UInt8], _ cancellation: Cancellation? = nil
    ) throws(FileError) {
        let change = Change.removeExtendedAttribute(inode, name: name)
        try done(self.change(change, deadline(cancellation)))
    }
}
