// Open files: handles, reading, writing, flushing, truncation.

package import Base
import Caching
import Platform
import Synchronization
import Wire

extension FileSystem {
    private static let prefetchedFiles = 128

    /// Creates and opens a file, or opens the existing one unless `exclusive`. An empty name
    /// creates an anonymous file, which is deleted with its last handle unless `link` names it.
    /// Errors: exists, isDirectory, notFound, noSpace.
    package func create(
        _ parent: InodeID, _ name: [UInt8], mode: UInt16, umask: UInt16 = 0, user: UInt32,
        group: UInt32, exclusive: Bool, options: OpenOptions, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> (OpenFile, Attributes) {
        if name.count > Limits.nameLength { throw .nameTooLong }
        let deadline = deadline(cancellation)
        var creation = Creation(
            parent: parent, name: name, kind: .file, mode: mode, umask: umask, user: user,
            group: group, isOpen: true)
        let change = Change.create(creation)
        while true {
            let (session, epoch) = (try masters.session(deadline), metadata.writeLeases.epoch)
            do throws(FileError) {
                return try self.change(change, deadline) { () throws(FileError) in
                    // The new file is delegated to this client until its size is committed (K22).
                    let held = metadata.fileDelegations
                    let ticket =
                        options.write && delegations.grantSession === session
                            && !metadata.writeLeases.isPaused
                        ? held.ticket() : nil
                    creation.isHeld = ticket != nil
                    let (outcome, notes) = try metadata.reply(
                        to: .create(creation), session: session, deadline
                    ).annotatedOutcome()
                    if let ticket, notes.isDelegated, case .created(let file, _) = outcome {
                        held.granted(file.inode, isLonger: true, in: session, ticket)
                        // A barrier that has begun meanwhile waits for the end of this file.
                        if metadata.writeLeases.isPaused { held.recall([file.inode]) }
                    }
                    return outcome
                } use: { (outcome, isLocal) throws(FileError) in
                    guard case .created(let attributes, let layout) = outcome else { throw .io }
                    let made = handle(attributes, layout, options, session, epoch, isLocal: isLocal)
                    made.0.node.state.withLock {
                        $0.validity.noteCapability(isAbsent: true)
                        $0.writes.noteTailChecked(at: $0.validity.validatedAt)
                    }
                    data.names.record(attributes, in: parent, name)
                    // A recall can send the file's data only after its creation is committed.
                    if isLocal, metadata.policy.withLock({ $0.expectsRecall(now: BootClock.now()) })
                    {
                        _ = delegations.hurry()
                    }
                    return made
                }
            } catch {
                // Retry in a new session.
                if error == .io, session.isDead { continue }
                guard error == .exists, !exclusive else { throw error }
            }
            do throws(FileError) {
                let found = try lookup(parent, name, cancellation)
                switch found.kind {
                case .file: return try open(found.inode, options: options, cancellation)
                case .directory: throw FileError.isDirectory
                default: throw FileError.exists
                }
            } catch {
                // The file was removed between the two requests.
                guard error == .notFound || error == .stale else { throw error }
                try deadline.check()
            }
        }
    }

    /// Opens a file. Errors: isDirectory, stale.
    package func open(
        _ inode: InodeID, options: OpenOptions, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> (OpenFile, Attributes) {
        if inode.isHistorical, options.write || options.truncate { throw .readOnly }
        let deadline = deadline(cancellation)
        let (file, shown) = try table.keeping(inode) { () throws(FileError) in
            try open(inode, options, deadline)
        }
        do throws(FileError) {
            try admit(file, shown, cancellation)
            if options.write {
                try file.node.state.wait(deadline) { $0.pages.prefills > 0 ? nil : () }
            }
            guard options.truncate else { return (file, shown) }
            let emptied = try data.losses.emptying(inode) { () throws(FileError) in
                shown.size > 0 || !file.isLocal ? try truncate(file.node, to: 0, deadline) : shown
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
        if let key = ownKey, !key.rights(on: shown).contains(options.rights) {
            throw key.isReadOnly && options.write ? .readOnly : .accessDenied
        }
        // A mount confirms the blocks together with its kernel's pages.
        if !data.invalidations.isFollowed, data.cache.withLock({ $0.count > 0 }) {
            kernelCache.keeper.confirm(file, within: deadline(cancellation))
        }
    }

    /// Opens a file for a handle of an earlier process, whose permissions were checked then.
    func reopen(_ inode: InodeID, _ options: OpenOptions, _ deadline: Deadline) throws(FileError)
        -> OpenFile
    {
        try table.keeping(inode) { () throws(FileError) in try open(inode, options, deadline).0 }
    }

    /// Makes a handle survive this process. `request` is the kernel's number of the open.
    package func keep(_ file: OpenFile, isDirect: Bool, request: UInt64) {
        guard let log = data.recovery else { return }
        file.record(isDirect: isDirect, request: request, in: log)
        file.node.recordSize()
    }
    /// Follows a reply with an error. Until then, a successor would report the error again (K33).
    package func confirmReports(of file: OpenFile) {
        if let log = data.recovery { file.confirmReports(in: log) }
    }
    /// Follows the reply to the sync that has filled `report`.
    package func confirm(_ report: SyncReport) {
        for record in exchange(&report.records, with: []) { data.recovery?.remove(record) }
    }

    private func open(
        _ inode: InodeID, _ options: OpenOptions, _ deadline: Deadline
    ) throws(FileError) -> (OpenFile, Attributes) {
        while true {
            if let node = table.node(inode) { try data.files.reopenIfExpired(node, deadline) }
            if let opened = try openInSnapshot(inode, options, deadline) { return opened }
            let (session, epoch) = (try masters.session(deadline), metadata.writeLeases.epoch)
            if let (attributes, layout) = try delegations.ask({ $0.openFile(inode, now: $1) }) {
                return handle(attributes, layout, options, session, epoch, isLocal: true)
            }
            if !options.write, let (session, attributes, layout) = metadata.leases.open(inode) {
                return handle(attributes, layout, options, session, epoch, isLocal: false)
            }
            do throws(FileError) {
                let opened = try delegations.remotely(deadline) {
                    () throws(FileError) -> (OpenFile, Attributes)? in
                    if delegations.serves(inode) { return nil }
                    let (attributes, layout, lacksCapability) = try metadata.open(
                        inode, forWriting: options.write, session: session, deadline)
                    let opened = handle(attributes, layout, options, session, epoch, isLocal: false)
                    opened.0.node.state.withLock { state in
                        guard lacksCapability, state.attributes == attributes else { return }
                        state.validity.noteCapability(isAbsent: true)
                    }
                    return opened
                }
                if let opened { return opened }
                // The file is delegated to this client, but the session awaits its renewal.
                if !delegations.isLeased(inode) { try deadline.pause(Limits.retryFirst) }
            } catch {
                // Retry in a new session.
                guard error == .io, session.isDead else { throw error }
            }
        }
    }

    /// The cached attributes of an open file.
    package func attributes(of file: OpenFile) -> Attributes {
        accesses.overlaid(file.node.state.withLock { $0.shown })
    }

    func handle(
        _ attributes: Attributes, _ layout: Layout, _ options: OpenOptions,
        _ session: ClientSession, _ epoch: Int, isLocal: Bool
    ) -> (OpenFile, Attributes) {
        data.routes.learn(layout.sets)
        let (node, isNew) = table.open(attributes.inode) {
            prefetcher.node(
                for: FileVersion(
                    attributes: attributes, layout: layout, session: session, epoch: epoch))
        }
        if isLocal, options.write { reporter.demandSpace() }
        let (shown, isCounted) = node.change { state -> (Attributes, Bool) in
            // A reader may have its label from a cached directory that predates the volume (V27).
            if options.write, !state.isWritable, !state.writes.isWriting {
                state.relabel(VolumeLabel(volume: attributes.volume, epoch: epoch))
            }
            state.handles.countWriter(options, by: 1)
            if isLocal {
                if !isNew { state.adopt(attributes, own: attributes.size) }
                return (state.shown, true)
            }
            if !isNew { state.adopt(attributes, layout, first: 0, count: 1) }
            // The next read must check whether an own change has hidden another client's write.
            if state.validity.validatedChange < state.attributes.changed { state.validity.expire() }
            let isCounted = state.session === session
            if isCounted { state.handles.countOpen() }
            return (state.shown, isCounted)
        }
        if !isCounted { metadata.leases.close(attributes.inode, in: session) }
        return (table.makeHandle(node, options, isLocal: isLocal), shown)
    }

    /// Reads; 0 bytes at the end of the file. With `isDirect` (O_DIRECT), a random read fetches no
    /// more than it needs. With `fillsPages`, the kernel caches the result.
    /// Errors: badHandle, io, interrupted, timedOut.
    package func read(
        _ file: OpenFile, at offset: UInt64, into buffer: UnsafeMutableRawBufferPointer,
        isDirect: Bool = false, fillsPages: Bool = false, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> Int {
        guard file.options.read else { throw .badHandle }
        if data.locks.hasLost(file) { throw .io }
        let isKept =
            fillsPages && !file.options.write
            && file.node.session.supports(format: Feature.keptPages.format)
        return try data.reader.read(
            file, at: offset, into: buffer, isDirect: isDirect, isKept: isKept,
            deadline(cancellation))
    }

    /// Queries the size before a read past the known end, as the kernel does for cached reads.
    package func refreshSize(of file: OpenFile, ifBelow end: UInt64, _ cancellation: Cancellation)
        throws(FileError)
    {
        guard file.node.state.withLock({ $0.size < end }) else { return }
        _ = try attributes(file.inode, cancellation)
    }

    /// Records a read of an open file for its atime.
    package func noteAccess(_ file: OpenFile) {
        noteAccess(file.node.state.withLock { $0.shown })
    }

    /// Records a read of an inode with these attributes for its atime.
    package func noteAccess(_ found: Attributes) {
        accesses.note(found, now: masters.writeTime())
    }

    /// Buffers all bytes. An appending handle ignores `offset`. After an error, some bytes may have
    /// been written. Errors as `writeSome`.
    package func write(
        _ file: OpenFile, at offset: UInt64, _ bytes: UnsafeRawBufferPointer,
        _ cancellation: Cancellation? = nil
    ) throws(FileError) {
        var done = 0
        while done < bytes.count {
            done += try writeSome(
                file, at: offset + UInt64(done), UnsafeRawBufferPointer(rebasing: bytes[done...]),
                appends: file.options.append, cancellation
            ).count
        }
    }

    /// Buffers bytes, at the end of the file if `appends`. Returns the number accepted and their
    /// offset. An error after the first byte shortens the write, and the next call reports it.
    /// Errors: badHandle, tooLarge, noSpace, quota, io, interrupted, timedOut, and any loss that
    /// this handle has not reported (K6). A loss does not fail the write-back of a mapped page,
    /// because the kernel would discard the page.
    package func writeSome(
        _ file: OpenFile, at offset: UInt64, _ bytes: UnsafeRawBufferPointer, appends: Bool,
        isMapped: Bool = false, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> (count: Int, start: UInt64) {
        guard file.options.write else { throw .badHandle }
        guard !bytes.isEmpty else { return (0, offset) }
        if data.locks.hasLost(file) { throw .io }
        let node = file.node
        let modified = masters.writeTime()
        let deadline = deadline(cancellation)
        try data.files.reopenIfExpired(node, deadline)
        // The file may have become immutable since it was opened.
        if node.flags.contains(.immutable) { throw .notPermitted }
        if !isMapped, let failure = file.takeWriteError() { throw failure }
        let count = UInt64(bytes.count)
        func fits(at start: UInt64) -> Bool {
            start < Limits.fileSize && count <= Limits.fileSize - start
        }
        let turn: WriteGate.Turn
        if appends {
            turn = try data.gate.begin(node, .by(count), writes: true, deadline)
        } else {
            guard fits(at: offset) else { throw .tooLarge }
            turn = try beginWrite(
                through: file, at: offset, .upTo(offset + count), writes: true, isMapped: isMapped,
                deadline)
        }
        defer { data.gate.end(turn) }
        // No other client can append to a delegated file.
        let home = appends ? delegations.enter(node.inode) : nil
        if appends, home == nil {
            try data.files.validate(node, deadline)
            try beginAppend(node, deadline)
        }
        defer {
            if let home { delegations.leave(home) } else if appends { data.locks.endAppend(node) }
        }
        let start = appends ? node.state.withLock { $0.size } : offset
        guard fits(at: start) else { throw .tooLarge }
        // Fills take several round trips, which would prolong the pause of all writers.
        let written = try data.writer.write(
            bytes, to: node, at: start, modified, defersFills: !turn.precedesDrain, deadline)
        return (written, start)
    }

    /// Takes the turn for a write that may leave a gap or overwrite stored content.
    func beginWrite(
        through file: OpenFile, at start: UInt64, _ growth: WriteGate.Growth, writes: Bool,
        isMapped: Bool = false, _ deadline: Deadline
    ) throws(FileError) -> WriteGate.Turn {
        try data.gate.beginOrdered(file.node, growth, writes: writes, deadline) {
            () throws(FileError) -> Bool in
            if start > file.node.state.withLock({ $0.size }) {
                try prepareGap(in: file.node, upTo: start, deadline)
            }
            return mustOrderOverwrite(through: file, at: start, isPunch: false)
        } wait: { () throws(FileError) in
            try orderOverwrites(through: file, isMapped: isMapped, deadline)
        }
    }

    /// Whether a write must follow closed files, because it destroys durable content (K19). After a
    /// descriptor's first overwrite, only closes in the file's own directory count. Otherwise every
    /// write of a database would wait for the files of unrelated programs.
    func mustOrderOverwrite(through file: OpenFile, at start: UInt64, isPunch: Bool) -> Bool {
        let (size, stored) = file.node.state.withLock { ($0.size, $0.attributes.size) }
        guard start < size else { return false }
        if let ordered = file.overwriteOrder,
            closes.last(in: isPunch ? nil : ordered.directory) <= ordered.close
        {
            return false
        }
        // After `fsync`, content is durable before the masters know its size.
        return start < stored || delegations.isEndOpen(of: file.inode, isLonger: true)
            || metadata.fileDelegations.contains(file.inode)
    }

    /// Makes the files that are closed by now durable, ahead of a descriptor's overwrites.
    func orderOverwrites(through file: OpenFile, isMapped: Bool = false, _ deadline: Deadline)
        throws(FileError)
    {
        let close = closes.last()
        try data.flusher.flushClosedFiles(before: file.inode, deadline)
        do throws(FileError) {
            try data.flusher.checkClosedFiles(deadline)
            // Data does not pass through the journal, so it could overtake the sizes.
            try delegations.confirm(deadline)
        } catch {
            guard isMapped, error == .io else { throw error }
        }
        // The root is never delegated, so no close is recorded for it.
        let directory =
            delegations.home(of: file.inode) ?? data.names.parent(of: file.inode) ?? .root
        file.orderOverwrites(after: close, in: directory)
    }

    /// Ensures that the range from the end of the file to `end` reads as zeros once the file covers
    /// it. Lost writes can leave data there (K21). The caller has the file's turn.
    func prepareGap(in node: OpenInode, upTo end: UInt64, _ deadline: Deadline) throws(FileError) {
        try data.files.validate(node, deadline)
        let now = BootClock.now()
        let (size, checked, failures) = node.state.withLock {
            ($0.size, $0.writes.tailCheckedAt, $0.buffer.failures)
        }
        if end <= size || failures == 0 && delegations.isAlone(node.inode) { return }
        if let checked, now - checked < Flusher.lossWindow || delegations.serves(node.inode) {
            return
        }
        try data.flusher.settle(node, deadline)
        let trimmed = try trimTail(of: node.inode, deadline)
        node.state.update { state in
            if let (attributes, layout) = trimmed {
                state.adopt(attributes, layout, first: 0, count: 1)
            }
            state.writes.noteTailChecked(at: now)
        }
    }

    /// Discards any data beyond the end of a file. Returns nil if the layout did not change.
    private func trimTail(of inode: InodeID, _ deadline: Deadline) throws(FileError) -> (
        Attributes, Layout
    )? {
        do throws(FileError) {
            return try truncateAtMasters(inode, to: Change.currentSize, deadline)
        } catch {
            // Masters of an older release cannot do it.
            guard error == .notSupported else { throw error }
            return nil
        }
    }

    private func truncateAtMasters(_ inode: InodeID, to size: UInt64, _ deadline: Deadline)
        throws(FileError) -> (Attributes, Layout)?
    {
        try delegations.suspending(inode, deadline) {
            () throws(FileError) -> ((Attributes, Layout)?, Attributes?, Layout?) in
            let outcome = try metadata.change(.truncate(inode, size: size), deadline)
            guard case .opened(let attributes, let layout) = outcome else { return (nil, nil, nil) }
            data.routes.learn(layout.sets)
            return ((attributes, layout), attributes, layout)
        }
    }

    /// Acquires the append right, in a new session if necessary.
    private func beginAppend(_ node: OpenInode, _ deadline: Deadline) throws(FileError) {
        while true {
            try data.files.reopenIfExpired(node, deadline)
            let session = node.session
            do throws(FileError) {
                return try locks.beginAppend(node, deadline)
            } catch {
                guard error == .io, session.isDead else { throw error }
            }
        }
    }

    /// Makes all earlier writes durable, with the size and mtime. Errors: io, interrupted,
    /// timedOut, and any loss that this handle has not reported (K6).
    package func flush(
        _ file: OpenFile, _ cancellation: Cancellation? = nil
    ) throws(FileError) {
        try settle(file, for: nil, deadline(cancellation))
        try reportFailures(file)
    }
    /// Makes the earlier writes to several files durable with shared requests. Each file reports
    /// its losses at its own next `flush`. Errors: interrupted, timedOut.
    package func flushTogether(_ files: [OpenFile], _ cancellation: Cancellation? = nil)
        throws(FileError)
    {
        let nodes = files.map(\.node).sorted { $0.inode < $1.inode }
        try data.flusher.settle(nodes, deadline(cancellation))
    }
    /// Starts to fetch the first `count` bytes of a file, for a `read` that follows soon.
    package func prefetch(_ file: OpenFile, count: Int) {
        data.reader.fetch(FileBlock.spans(at: 0, count: count).map(\.block), of: file.node)
    }
    /// Starts to fetch a file that its first `read` would fetch whole. The reply stays in memory
    /// until it is read, so a client with many open files does not prefetch.
    package func prefetchIfSmall(_ file: OpenFile) {
        guard table.count <= Self.prefetchedFiles else { return }
        let size = file.node.state.withLock { $0.size }
        if size > 0, size <= ReadAhead.smallest { prefetch(file, count: Int(size)) }
    }
    private func settle(
        _ file: OpenFile, for sync: SyncCall?, _ deadline: Deadline
    ) throws(FileError) {
        guard !file.node.state.withLock({ $0.buffer.isClean }) else { return }
        try data.flusher.settle(file.node, for: sync, deadline)
    }
    /// Throws a loss that the handle has not reported yet, or that no sync of its file has (K6).
    func reportFailures(_ file: OpenFile, isClose: Bool = false, to report: SyncReport? = nil)
        throws(FileError)
    {
        let own = file.takeFlushError(isClose: isClose)
        let pending = isClose ? nil : data.losses.takeError(of: file.inode, for: report)
        if let failure = own ?? pending {
            // A shell ignores the result of `close` after a redirection.
            if isClose, failure == .noSpace { data.losses.failNextSync(failure) }
            throw failure
        }
        if data.locks.hasLost(file) { throw .io }
    }
    /// fsync and fdatasync. Unlike `flush`, it may leave the size and mtime uncommitted if the
    /// masters can recover them.
    package func sync(
        _ file: OpenFile, _ cancellation: Cancellation? = nil, report: SyncReport? = nil
    ) throws(FileError) {
        let deadline = deadline(cancellation)
        let last = file.node.state.withLock { $0.buffer.tick }
        let reported = try data.flusher.announceSync(file.node, deadline)
        try settle(file, for: .sync, deadline)
        try reportFailures(file, to: report)
        try delegations.confirm(file.inode, deadline, after: reported)
        // Uncommitted changes may have been lost with the session meanwhile.
        try reportFailures(file, to: report)
        file.node.change { $0.buffer.markSynced(through: last) }
    }

    /// Makes all of this client's metadata changes durable. Errors: io or noSpace, once after a
    /// loss in `directory`, or after any loss if that is nil (K6).
    package func syncNames(
        in directory: InodeID? = nil, _ cancellation: Cancellation? = nil, report: SyncReport? = nil
    ) throws(FileError) {
        func takeError() -> FileError? {
            guard let directory else { return data.losses.takeNameError() }
            return data.losses.takeError(of: directory, for: report)
        }
        try reporting(takeError) { () throws(FileError) in
            try delegations.confirm(deadline(cancellation))
        }
    }

    /// Makes all earlier writes and metadata changes durable. Errors as `syncNames`.
    package func syncAll(_ cancellation: Cancellation? = nil, report: SyncReport? = nil)
        throws(FileError)
    {
        func takeError() -> FileError? { data.losses.takeSyncError(for: report) }
        try reporting(takeError) { () throws(FileError) in
            try data.flusher.settle(data.flushList.nodes, deadline(cancellation))
            try delegations.confirm(deadline(cancellation))
        }
        guard data.budget.hasLosses else { return }
        for node in table.nodes {
            if let error = node.state.withLock({ $0.handles.writers > 0 ? $0.unreportedLoss : nil })
            {
                throw error
            }
        }
    }

    private func reporting(_ takeError: () -> FileError?, after sync: () throws(FileError) -> Void)
        throws(FileError)
    {
        let result = Result(catching: sync)
        if case .failure(let error) = result, error != .io { throw error }
        if let error = takeError() { throw error }
        try result.get()
    }

    /// The kernel discards a mapped page whose write-back has failed.
    package func recordLostPage(of file: OpenFile, _ error: FileError) {
        guard !file.node.state.withLock({ $0.isRemoved }) else { return }
        data.losses.record(
            file.inode, error, "mapped pages are lost: \(error)", pausesRemovals: false)
    }

    /// A process closed a descriptor of the file. Its locks are released (K8). The call waits like
    /// `flush` unless the writes may be deferred.
    package func close(
        _ file: OpenFile, by owner: UInt64, _ cancellation: Cancellation? = nil
    ) throws(FileError) {
        defer { locks.flushed(file, owner: owner) }
        // A barrier that sees the number must also see the deferred writes.
        defer {
            if file.options.write, let home = delegations.home(of: file.inode) {
                closes.record(in: home)
            }
        }
        if !deferWrites(of: file), !file.node.state.withLock({ $0.buffer.isClean }) {
            let last = file.node.state.withLock { $0.buffer.tick }
            try data.flusher.settle(file.node, for: .close, deadline(cancellation))
            if metadata.fileDelegations.contains(file.inode) {
                file.node.change { $0.buffer.markSynced(through: last) }
            }
        }
        try reportFailures(file, isClose: true)
    }

    /// Writes are deferred only if no other client can see the file, the leader has granted space
    /// for them, and write-back keeps within the loss window (K18).
    private func deferWrites(of file: OpenFile) -> Bool {
        guard delegations.serves(file.inode) else { return false }
        // A volume keeps a removed file, so its content must be complete before it is released.
        if file.node.state.withLock({ $0.isRemoved && $0.label.volume != .none }) { return false }
        guard file.options.write,
            file.node.state.withLock({ $0.buffer.hasUnsynced && !$0.isRemoved })
        else { return true }
        guard reporter.covers(file.node),
            BootClock.now() - data.flushList.settledThrough < Flusher.lossWindow
        else { return false }
        file.node.change { $0.buffer.deferWrites() }
        return true
    }

    /// The last close of a handle, which must not be used afterwards. Write-back continues with its
    /// unsettled data.
    package func release(_ file: OpenFile) {
        if let log = data.recovery { file.removeRecord(from: log) }
        locks.released(file)
        let isAbandoned = abandonIfNameless(file)
        if file.options.write { releaseWriter(file) }
        table.close(file.node)
        if isAbandoned { references.queueRelease(file.inode) }
        if file.options.write, !file.isLocal { metadata.fileDelegations.didClose(file.inode) }
        if file.isLocal,
            delegations.closeFile(file.inode, isRetained: references.isRetained(file.inode))
        {
            file.node.discardIfUnused()
        }
    }

    /// Discards the writes to a nameless file at its last close. A journal or a kernel can refer to
    /// the file without a handle; they release it themselves.
    private func abandonIfNameless(_ file: OpenFile) -> Bool {
        guard !delegations.isEnabled, data.recovery == nil,
            file.node.state.withLock({ $0.isNameless && $0.handles.users == 1 }),
            !references.contains(file.inode)
        else { return false }
        file.node.change { state in
            state.markRemoved()
            state.buffer.abandon(nil)
        }
        return true
    }

    /// The kernel writes mapped pages after the last `close`, and ignores errors of a release.
    private func releaseWriter(_ file: OpenFile) {
        let loss = file.node.change { state -> FileError? in
            state.handles.countWriter(file.options, by: -1)
            if !state.isRemoved { state.buffer.deferWrites() }
            return state.handles.writers == 0 ? state.unreportedLoss : nil
        }
        if let loss { data.losses.record(file.inode, loss, "writes failed after the last close") }
    }

    /// Changes attributes, and the size if one is given, after settling this client's writes.
    /// Errors: tooLarge, stale, invalid (a size for an inode that is not a regular file).
    package func setAttributes(
        _ inode: InodeID, _ changes: AttributeChanges, size: UInt64?,
        _ cancellation: Cancellation? = nil
    ) throws(FileError) -> Attributes {
        let deadline = deadline(cancellation)
        var attributes: Attributes?
        if let size {
            guard size <= Limits.fileSize else { throw .tooLarge }
            func resize() throws(FileError) -> Attributes {
                try truncate(inode, to: size, deadline)
            }
            attributes = size == 0 ? try data.losses.emptying(inode, resize) : try resize()
        } else if changes.modified != nil, let node = table.node(inode) {
            // Neither a later commit nor a recovery of the file's end may overwrite the new mtime.
            if !delegations.serves(inode) {
                try data.flusher.settle(node, deadline)
            } else if delegations.isEndOpen(of: inode, isLonger: false) {
                _ = try data.flusher.extend(node, deadline)
            }
        }
        if case .at? = changes.modified, metadata.fileDelegations.contains(inode) {
            try fileReleaser.release([inode], deadline)
        }
        if changes.accessed != nil { accesses.forget(inode) }
        if changes != AttributeChanges() {
            let change = Change.setAttributes(inode, changes)
            attributes = try table.keeping(inode) { () throws(FileError) -> Attributes in
                guard case .entry(let changed) = try self.change(change, deadline) else {
                    throw .io
                }
                guard let node = table.node(inode) else { return changed }
                let isDelegated = delegations.serves(inode)
                return node.state.update { state in
                    // The leader may have missed the open of a reader, and with it another client's
                    // write that this change hides. A reader thus takes its change for another's.
                    state.adopt(changed, own: isDelegated || state.isWritable ? 0 : nil)
                    if changes.modified != nil {
                        state.buffer.date(changed.modified)
                        state.writes.noteTime(isExplicit: true)
                    }
                    return state.shown
                }
            }
        }
        if let attributes { return attributes }
        return try self.attributes(inode, cancellation)
    }

    /// Clears set-uid and set-gid when an unprivileged user writes or truncates a file and the
    /// kernel leaves that to the file system. `isMember` tests the user's groups. Returns whether
    /// the mode has changed.
    @discardableResult package func dropPrivileges(
        _ inode: InodeID, _ known: Attributes? = nil, _ cancellation: Cancellation? = nil,
        isPrivileged: () -> Bool = { false }, isMember: (UInt32) -> Bool
    ) throws(FileError) -> Bool {
        guard let file = known ?? table.node(inode)?.state.withLock({ $0.attributes }),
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

    private func truncate(
        _ inode: InodeID, to size: UInt64, _ deadline: Deadline
    ) throws(FileError) -> Attributes {
        if let node = table.node(inode) { return try truncate(node, to: size, deadline) }
        return try data.gate.truncating(to: size, deadline) { () throws(FileError) in
            let file = try attributes(of: inode, deadline)
            if size < file.size, !inode.isHistorical {
                try data.flusher.settleClosedFiles(before: inode, deadline)
            }
            return file
        } _: { (old) throws(FileError) in
            if size < old { try data.flusher.checkClosedFiles(deadline) }
            if size > old, !delegations.isAlone(inode) { _ = try trimTail(of: inode, deadline) }
            return try applyTruncation(inode, to: size, deadline).0
        }
    }

    /// Extends or empties a delegated file locally. The masters perform all other truncations.
    private func applyTruncation(
        _ inode: InodeID, to size: UInt64, _ deadline: Deadline
    ) throws(FileError) -> (Attributes, Layout) {
        let change = Change.truncate(inode, size: size)
        if case .opened(let attributes, let layout)? = try delegations.make(
            change, deadline, returnsDelegation: false)
        {
            return (attributes, layout)
        }
        guard let truncated = try truncateAtMasters(inode, to: size, deadline) else { throw .io }
        return truncated
    }

    /// Truncates an open file. This client's writes are settled first, so the truncation follows
    /// them.
    private func truncate(
        _ node: OpenInode, to size: UInt64, _ deadline: Deadline
    ) throws(FileError) -> Attributes {
        if node.inode.isHistorical { throw .readOnly }
        var mayDestroy = false
        let turn = try data.gate.beginOrdered(node, .upTo(size), thaws: false, deadline) {
            () throws(FileError) -> Bool in
            if size > 0 { try prepareGap(in: node, upTo: size, deadline) }
            mayDestroy = !delegations.serves(node.inode) || node.state.withLock { size < $0.size }
            return mayDestroy && data.flushList.hasDeferred
        } wait: { () throws(FileError) in
            try data.flusher.settleClosedFiles(before: node.inode, deadline)
        }
        defer { data.gate.end(turn) }
        defer { node.recordSize() }
        if mayDestroy { try data.flusher.checkClosedFiles(deadline) }
        if size == 0, let emptied = try empty(node, deadline) { return emptied }
        try data.flusher.settle(node, deadline)
        let (attributes, layout) = try applyTruncation(node.inode, to: size, deadline)
        return node.state.update { $0.adopt(attributes, layout, cutAt: size) }
    }

    /// Empties a delegated file and discards its writes, including those in flight. Returns nil if
    /// the file is not delegated.
    private func empty(
        _ node: OpenInode, _ deadline: Deadline
    ) throws(FileError) -> Attributes? {
        guard delegations.serves(node.inode) else { return nil }
        // A concurrent commit would report discarded data.
        try node.beginExtend(deadline)
        defer { node.endExtend() }
        let change = Change.truncate(node.inode, size: 0)
        guard
            case .opened(let attributes, var layout)? = try delegations.make(
                change, deadline, returnsDelegation: false)
        else { return nil }
        // Allocate the first chunk now, so that it is committed before there is data to send.
        let beginning = Change.allocate(node.inode, first: 0, count: 1)
        if case .layout(let found)? = try delegations.make(
            beginning, deadline, returnsDelegation: false)
        {
            layout = found
        }
        return node.change { state in
            state.buffer.abandon(nil)
            state.writes.noteEmptied()
            return state.adopt(attributes, layout, cutAt: 0)
        }
    }
}
