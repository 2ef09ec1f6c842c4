// Opens files and changes names: in the journal if the directory is delegated or can be acquired,
// and otherwise at the masters.
//
// Invariant: `use` makes the handle of a file before its directory can be acquired, because the
// acquisition must see every open file (`DirectoryDelegator`).

package import Base
package import ClientPure
package import ClientSessions
import Platform
import Wire

/// The metadata from which an open file starts.
package struct FileVersion {
    package let attributes: Attributes
    package let layout: Layout
    package let session: ClientSession
    /// The epoch of the file's `VolumeLabel`.
    package let epoch: Int
    /// The chain of a small file in a snapshot, unless a reader finds a block missing (V22).
    package let presumedChain: ChainMap?

    package init(_ attributes: Attributes, _ layout: Layout, _ session: ClientSession, epoch: Int) {
        (self.attributes, self.layout, self.session) = (attributes, layout, session)
        (self.epoch, presumedChain) = (epoch, nil)
    }
    init(_ entry: SnapshotEntry, _ session: ClientSession, epoch: Int) {
        (attributes, layout, self.session) = (entry.attributes, entry.layout, session)
        (self.epoch, presumedChain) = (epoch, entry.presumedChain)
    }
}

/// Who counts an open, and so keeps the file if its last name is removed (K13).
package enum OpenCounter {
    case delegation
    case leader(lacksCapability: Bool)
    /// An open file does not keep its snapshot. The snapshot existed at this time.
    case nobody(confirmedAt: Instant)
}

extension Namespace {
    // MARK: Open files

    /// Opens a file, and passes it to `use`. Returns nil if the caller must try again, possibly in
    /// a new session. Errors: isDirectory, stale.
    package func open<Handle>(
        _ inode: InodeID, forWriting: Bool, _ deadline: Deadline,
        use: (FileVersion, OpenCounter) -> Handle
    ) throws(FileError) -> Handle? {
        if let entry = try snapshots.entry(of: inode, deadline), entry.attributes.kind == .file,
            let session = metadata.masters.liveSession
        {
            let version = FileVersion(entry, session, epoch: grants.epoch)
            return use(version, .nobody(confirmedAt: snapshots.confirmation(of: inode)))
        }
        let (session, epoch) = (try metadata.masters.session(deadline), grants.epoch)
        if let (attributes, layout) = try delegations.ask({ $0.openFile(inode, now: $1) }) {
            return use(FileVersion(attributes, layout, session, epoch: epoch), .delegation)
        }
        if !forWriting {
            let leased = try metadata.opens.during { () throws(FileError) -> Handle? in
                grants.leases.open(inode).map { session, attributes, layout in
                    let version = FileVersion(attributes, layout, session, epoch: epoch)
                    return use(version, .leader(lacksCapability: false))
                }
            }
            if let leased { return leased }
        }
        let handle = try session.unlessEnded { () throws(FileError) in
            try delegations.remotely(deadline) { () throws(FileError) -> Handle? in
                if delegations.serves(inode) { return nil }
                return try metadata.opens.during { () throws(FileError) in
                    let reply = try metadata.ask(
                        .open(inode, forWriting: forWriting), in: session, deadline)
                    let version = FileVersion(reply.attributes, reply.layout, session, epoch: epoch)
                    return use(version, .leader(lacksCapability: reply.lacksCapability))
                }
            }
        }
        // The file is delegated to this client, but the session awaits its renewal.
        if case .some(nil) = handle, !delegations.isLeased(inode) {
            try deadline.pause(Limits.retryFirst)
        }
        return handle ?? nil
    }

    /// Creates and opens a file, and passes it to `use`. Errors: exists, notFound, noSpace.
    package func create<Handle>(
        _ creation: Creation, forWriting: Bool, _ deadline: Deadline,
        use: (FileVersion, OpenCounter) -> Handle
    ) throws(FileError) -> Handle {
        try metadata.masters.inSession(deadline) { (session) throws(FileError) in
            let epoch = grants.epoch
            return try change(.create(creation), deadline) { () throws(FileError) in
                try createAtMasters(creation, forWriting: forWriting, in: session, deadline)
            } use: { (outcome, isLocal) throws(FileError) in
                guard case .created(let attributes, let layout) = outcome else { throw .io }
                let handle = use(
                    FileVersion(attributes, layout, session, epoch: epoch),
                    isLocal ? .delegation : .leader(lacksCapability: true))
                metadata.names.record(attributes, in: creation.parent, creation.name)
                // A recall can send the file's data only after its creation is committed.
                if isLocal, grants.policy.withLock({ $0.expectsRecall(now: BootClock.now()) }) {
                    _ = delegations.hurry()
                }
                return handle
            }
        }
    }

    /// A new file is delegated to its writer until its size is committed (K22).
    private func createAtMasters(
        _ creation: Creation, forWriting: Bool, in session: ClientSession, _ deadline: Deadline
    ) throws(FileError) -> Reply {
        let held = grants.fileDelegations
        let wantsDelegation =
            forWriting && delegations.grantSession === session && !grants.writeLeases.isPaused
        let ticket = wantsDelegation ? held.ticket() : nil
        var creation = creation
        creation.isHeld = ticket != nil
        let (outcome, notes) = try metadata.reply(to: .create(creation), in: session, deadline)
            .annotatedOutcome()
        if let ticket, notes.isDelegated, case .created(let file, _) = outcome {
            held.granted(file.inode, isLonger: true, in: session, ticket)
            // A barrier that has begun meanwhile waits for the end of this file.
            if grants.writeLeases.isPaused { held.recall([file.inode]) }
        }
        return (outcome, notes)
    }

    /// Ends an open that a delegation counts. Returns whether that has deleted the file.
    /// `isRetained` means that the kernel still refers to it.
    package func closeDelegated(_ inode: InodeID, isRetained: Bool) -> Bool {
        delegations.closeFile(inode, isRetained: isRetained)
    }

    /// Releases removed files. Returns those that only the masters can release.
    package func releaseOrphans(_ inodes: [InodeID]) -> [InodeID] {
        delegations.releaseOrphans(inodes)
    }

    // MARK: Changes

    /// Precedes an open that empties a file or appends to it. It may acquire the file's directory.
    package func expectChange(of file: InodeID) {
        delegator.expectChange(of: file, endsLeases: true)
    }

    package func change(_ change: Change, _ deadline: Deadline) throws(FileError) -> Outcome {
        try self.change(change, deadline) { () throws(FileError) in
            try changeAtMasters(change, deadline)
        } use: { outcome, _ in
            outcome
        }
    }

    /// Makes a link or a rename of `file`, after the content that must precede it. `checkLoss`
    /// refuses the change if that content is lost.
    package func giveName(
        to file: InodeID?, by change: Change, _ deadline: Deadline,
        checkLoss: () throws(FileError) -> Void
    ) throws(FileError) -> Outcome {
        let moving = delegations.move(for: change)
        defer { delegations.moved(moving) }
        for inode in moving {
            let use = files.use(of: inode)
            if use?.precedesJournal == true,
                delegations.inspect({ $0.keepsDelegated(change) }) == true
            {
                continue
            }
            if use?.isBusy == true { try files.settle(inode, deadline) }
            try delegations.closeEnd(of: inode, deadline)
        }
        // The leader does not know of closed files, so they must not stay in the table (K11).
        files.dropClosed(moving, isUrgent: false)
        try checkLoss()
        return try self.change(change, deadline) { () throws(FileError) in
            // Other clients may see the file without a recall, so they need its size.
            if let file, files.use(of: file)?.precedesJournal == true {
                try files.settle(file, deadline)
            }
            try delegations.awaitKernel(before: change, deadline)
            // The session may have ended meanwhile, and lost its journal.
            try metadata.commitJournal(.all, deadline)
            try checkLoss()
            return try metadata.reply(to: change, in: nil, deadline).annotatedOutcome()
        } use: { outcome, _ in
            outcome
        }
    }

    private typealias Reply = (outcome: Outcome, notes: ReplyNotes)

    /// Makes a change locally, or else calls `ask`. `use` receives the outcome and whether it is
    /// local.
    private func change<Value>(
        _ change: Change, _ deadline: Deadline, ask: () throws(FileError) -> Reply,
        use: (Outcome, Bool) throws(FileError) -> Value
    ) throws(FileError) -> Value {
        if let outcome = try delegator.make(change, deadline) { return try use(outcome, true) }
        return try delegations.remotely(deadline) { () throws(FileError) in
            if let outcome = try writeThrough(change, ask) { return try use(outcome, false) }
            if let outcome = try delegations.make(change, deadline) {
                return try use(outcome, true)
            }
            return try metadata.opens.during { () throws(FileError) in
                // An open file must survive the loss of its last name (K13).
                for inode in delegations.inspect({ $0.openFiles(touchedBy: change) }) ?? [] {
                    try DirectoryReleaser(metadata: metadata, files: files).registerOpen(
                        inode, deadline)
                }
                return try use(ask().outcome, false)
            }
        }
    }

    /// Makes a change at the masters, and keeps the delegation of its directory (K64). Returns nil
    /// without a request if the change does not allow that.
    private func writeThrough(_ change: Change, _ ask: () throws(FileError) -> Reply)
        throws(FileError)
        -> Outcome?
    {
        guard let session = delegations.session, session.isUpgraded,
            let place = change.places.first, delegations.serves(place.parent)
        else { return nil }
        let named = delegations.inspect { $0.child(place.parent, place.name) }
        let closed = named.flatMap { files.isOpen($0) ? nil : $0 }
        let begun = delegations.withCore(in: session) {
            $0.beginWriteThrough(change, closed: closed, now: BootClock.now())
        }
        guard case let home?? = begun else { return nil }
        let result = Result(catching: ask)
        let outcome: Outcome? =
            switch result {
            case .success(let reply): reply.outcome
            case .failure(.interrupted), .failure(.timedOut), .failure(.io): nil
            case .failure(let error): .failed(error)
            }
        let directory = try? result.get().notes.parent
        delegations.update(in: session) { core, _ in
            core.endWriteThrough(change, in: home, outcome, directory: directory)
        }
        return try result.get().outcome
    }

    /// A mkdir also requests the delegation of the new directory.
    private func changeAtMasters(_ change: Change, _ deadline: Deadline) throws(FileError) -> Reply
    {
        if let (held, session) = delegations.beginMakeDirectory(change) {
            var reply: Reply?
            defer { delegations.endMakeDirectory(reply?.outcome, session) }
            reply = try session.unlessEnded { () throws(FileError) in
                try metadata.reply(to: held, in: session, deadline).annotatedOutcome()
            }
            if let reply { return reply }
        }
        return try metadata.reply(to: change, in: nil, deadline).annotatedOutcome()
    }
}
