// Continues the work of a mount process that was restarted or has crashed (K30 to K34).
//
//   1. supersede   ends the predecessors' sessions; their locks and delegations stay in force
//   2. wait        until the kernel's cached names have expired, and the sessions are fenced
//   3. claim       takes the locks of applications, and frees the rest
//   4. reopen      opens each handle again, which waits for the recovery of its file's size
//   5. report      turns the unsynced changes into losses
//
// Invariant: the successor can crash at any point too. It removes a record only after it has
// written its own, or has done the work that the record stands for.

package import Base
package import ClientData
import ClientMetadata
import ClientPure
package import ClientSessions
import Logging
import Platform

/// What a successor has taken over.
package struct InheritedState: Sendable {
    package struct Handle: Sendable {
        package let file: OpenFile
        package let isDirect: Bool
    }
    /// Omits the handles of files that no longer exist.
    package let handles: [Handle]
    package let aliases: [(node: UInt64, parent: UInt64, entry: RecoveryLog.Entry)]
    /// Removed files that the kernel may have forgotten without the predecessor's knowledge.
    package let retained: [InodeID]
    /// The predecessor had stored all its changes.
    package let wasSettled: Bool
}

extension FileSystem {
    /// Must follow `connect` and precede all other calls if the recovery log has a predecessor. It
    /// waits for the cell without a limit. `abandoned` lists the requests that the predecessor has
    /// not answered, and `failed` the files whose background writes are among them. `lock` is that
    /// of an exclusive mount. Errors: accessDenied (the key is invalid).
    package func takeOver(abandoned: Set<UInt64>, failed: [InodeID], lock: MountLock? = nil)
        throws(FileError) -> InheritedState
    {
        guard let log = masters.recovery else { throw .invalid }
        var takeover = Takeover(
            client: self, log: log, mountLock: lock,
            inheritance: Inheritance(log, abandoned: abandoned, metadata.names, data.losses))
        return try takeover.run(failed: failed)
    }
}

private struct Takeover {
    private static let reopeningThreads = 16
    /// The interval at which a long wait is logged.
    private static let patience = Interval.seconds(10)

    let client: FileSystem
    let log: RecoveryLog
    let mountLock: MountLock?
    var inheritance: Inheritance

    mutating func run(failed: [InodeID]) throws(FileError) -> InheritedState {
        let start = BootClock.now()
        // The kernel rounds a TTL up to its clock tick.
        let cacheEnd = inheritance.isSettled ? start : start + Limits.kernelTTL * 21 / 20
        client.grants.inheritKernelLeases(until: cacheEnd)
        for inode in inheritance.retained { client.references.retain(inode) }
        // A write that the kernel is told to fail must be recorded before that.
        let failedEntries = failed.map { log.add(.unsynced($0, nil)) }
        let session = try replaceSessions(after: cacheEnd)
        for entry in inheritance.sessionEntries { log.remove(entry) }
        if let mountLock { try require(mountLock) }
        let handles = try reopen()
        restoreHolds(handles, in: session)
        let lost = Set(inheritance.unsynced + failed)
        distrustKernel(about: handles, lost: lost)
        reportLosses(lost.sorted())
        for entry in inheritance.replacedEntries + failedEntries { log.remove(entry) }
        client.table.endTakeover()
        return InheritedState(
            handles: handles, aliases: inheritance.aliases, retained: inheritance.retained,
            wasSettled: inheritance.isSettled)
    }

    // MARK: Sessions and locks

    /// Returns the session that has the locks of all predecessors that were still live.
    private mutating func replaceSessions(after cacheEnd: Instant) throws(FileError)
        -> ClientSession
    {
        while true {
            let session = try Self.insisting("a master") { (deadline) throws(FileError) in
                let session = try client.masters.session(deadline)
                try client.masters.learnUpgrade(session, deadline)
                return session
            }
            do throws(FileError) {
                guard try supersede(in: session) else { return session }
                try Deadline(at: nil).pause(cacheEnd - BootClock.now())
                try claimLocks(in: session)
                return session
            } catch {
                // With the session, the claimed locks count as lost.
                clientLog.error("the locks of the previous process are lost: \(error)")
                session.die()
                BootClock.sleep(Limits.retryLast)
            }
        }
    }

    /// Returns false if no predecessor was live.
    private mutating func supersede(in session: ClientSession) throws(FileError) -> Bool {
        var superseded: Set<SessionID> = []
        for (id, nonce) in inheritance.sessions {
            do throws(FileError) {
                try send(.supersede(id, nonce: nonce, isSettled: inheritance.isSettled), session)
                superseded.insert(id)
            } catch {
                guard error == .stale else { throw error }
            }
        }
        // From now on the locks stand or fall with the new session.
        for (index, hold) in inheritance.holds.enumerated() where superseded.contains(hold.session)
        {
            inheritance.holds[index].session = session.id
            log.set(
                &inheritance.holds[index].entry,
                to: .hold(handle: hold.handle, session.id, hold.lock))
        }
        return !superseded.isEmpty
    }

    private func claimLocks(in session: ClientSession) throws(FileError) {
        var owners = inheritance.holds.filter { $0.session == session.id }.map(\.lock)
        if let mountLock { owners.append(mountLock.range) }
        let claimed = Set(owners)
        let changes = inheritance.lockChanges.filter { change in
            let range = change.range
            return claimed.contains(
                FileLock(inode: range.inode, flavour: range.flavour, owner: range.owner))
        }
        for start in stride(from: 0, to: owners.count, by: Succession.listLength) {
            try send(.claim(Array(owners[start...].prefix(Succession.listLength))), session)
        }
        for start in stride(from: 0, to: changes.count, by: Succession.listLength) {
            try send(.replay(Array(changes[start...].prefix(Succession.listLength))), session)
        }
        try send(.finish, session)
    }

    /// The takeover continues after a refusal, so that the mount can report its losses and end.
    private func require(_ lock: MountLock) throws(FileError) {
        do throws(FileError) {
            try Self.insisting("the lock of the mount") { (deadline) throws(FileError) in
                try client.masters.require(lock, deadline)
            }
        } catch {
            if lock.refusal == nil { throw error }
        }
    }

    private func send(_ step: Succession, _ session: ClientSession) throws(FileError) {
        try Self.insisting("the masters and chunk servers to fence the previous session") {
            (deadline) throws(FileError) in
            let outcome = try client.metadata.change(.succeed(step), in: session, deadline)
            if case .superseded(let version) = outcome { session.learn(fenceVersion: version) }
        }
    }

    /// Repeats an attempt until it does not time out, and logs what it waits for.
    private static func insisting<Value>(
        _ subject: String, _ attempt: (Deadline) throws(FileError) -> Value
    ) throws(FileError) -> Value {
        while true {
            do throws(FileError) {
                return try attempt(Deadline(patience))
            } catch {
                guard error == .timedOut else { throw error }
                clientLog.warning("the takeover waits for \(subject) (see `martlet health`)")
            }
        }
    }

    // MARK: Files

    private func reopen() throws(FileError) -> [InheritedState.Handle] {
        let client = client
        let results = inParallel(inheritance.handles, threads: Self.reopeningThreads) { record in
            Result { () throws(FileError) in
                try Self.insisting("inode \(record.inode)") { (deadline) throws(FileError) in
                    try client.reopen(record.inode, record.options, deadline)
                }
            }
        }
        var handles: [InheritedState.Handle] = []
        for (record, result) in zip(inheritance.handles, results) {
            guard case .success(let opened) = result else {
                if case .failure(let error) = result {
                    let path = client.metadata.names.path(of: record.inode)
                    clientLog.error("\(path): an open descriptor cannot continue: \(error)")
                }
                continue
            }
            if let failures = inheritance.failures[record.inode] {
                opened.node.inherit(failures.count, reported: failures.reported, failures.error)
            }
            let file = OpenFile(inheriting: record, opened)
            file.record(isDirect: record.isDirect, request: record.request, in: log)
            handles.append(InheritedState.Handle(file: file, isDirect: record.isDirect))
        }
        return handles
    }

    private func restoreHolds(_ handles: [InheritedState.Handle], in session: ClientSession) {
        let files = Dictionary(uniqueKeysWithValues: handles.map { ($0.file.number, $0.file) })
        let ended = ClientSession(id: .none)
        ended.die()
        for hold in inheritance.holds {
            if let file = files[hold.handle] {
                client.locks.inherit(
                    hold.lock, through: file.id, in: hold.session == session.id ? session : ended)
            }
            log.remove(hold.entry)
        }
    }

    private func distrustKernel(about handles: [InheritedState.Handle], lost: Set<InodeID>) {
        for node in handles.map(\.file.node) {
            let hasLoss = lost.contains(node.inode) || inheritance.failures[node.inode] != nil
            node.distrustPages(truncation: inheritance.truncations[node.inode], hasLoss: hasLoss)
        }
    }

    private func reportLosses(_ unsynced: [InodeID]) {
        let unreported = inheritance.failures.filter { $0.value.reported < $0.value.count }.keys
        client.table.noteLoss(of: unreported.filter { !client.table.isOpen($0) }.sorted())
        if !inheritance.failures.isEmpty || client.lossSummary != nil {
            client.data.losses.noteAny()
        }
        client.data.losses.inheritRemovalPause(afterCrash: !inheritance.isSettled)
        guard !unsynced.isEmpty else { return }
        RecalledFiles(client.data).reportLoss(
            of: unsynced, in: [], "unsynced changes are lost with the previous process")
    }
}
