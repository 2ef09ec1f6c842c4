// Keys of clients: which there are, and what each reaches (S12). Changes are looked at when they
// are applied, questions when the leader answers them: both have the state then in which it is
// done.
//
//   key      event                     next
//   (none)   allow                     live
//   live     openSession               live; a token opens one session only
//   live     revoke, its time is over  (none): its sessions expire, as those of lost clients
//   token    its session is over       (none)
//
// Invariant: every session of a client's own key is in `guests`, and no other.

package import Base

extension Namespace {
    /// All of them, tokens too.
    package var clientKeys: [ClientKey] { Array(keys) }
    package func clientKey(_ grant: UInt64) -> ClientKey? { keys[grant] }
    /// With which key a session was opened; 0: with the cell's.
    package func grant(of session: SessionID) -> UInt64 { guests[session]?.grant ?? 0 }

    mutating func allow(_ key: ClientKey) throws(Refusal) {
        guard (1...ClientKey.nameLength).contains(key.name.utf8.count), key.id != 0,
            key.path.utf8.count <= ClientKey.pathLength, key.user == .none,
            key.sealed.count <= ClientKey.sealedLength,
            let slot = inodes.find(key.root), inodes[slot].kind == .directory,
            !key.hasEnded(at: time)
        else { throw Refusal(.badSetting, 0) }
        guard !keys.contains(key.id), !keys.contains(where: { $0.name == key.name }) else {
            throw Refusal(.usedName, 0)
        }
        guard keys.count < ClientKey.bound else {
            throw Refusal(.tooManyKeys, UInt64(ClientKey.bound))
        }
        keys.insert(key)
        note(.keyMade, 0, key.name)
    }

    mutating func revoke(_ name: String) throws(Refusal) {
        guard let key = keys.first(where: { $0.name == name }) else {
            throw Refusal(.unknownKey, 0)
        }
        remove(key)
    }
    private mutating func remove(_ key: ClientKey) {
        for guest in guests.filter({ $0.grant == key.id }) { expire(guest.session) }
        // A token goes with its session.
        if keys.remove(key.id) != nil { note(.keyRevoked, 0, key.name) }
    }
    /// Those whose time is over.
    mutating func endKeys() {
        for key in keys.filter({ $0.hasEnded(at: time) }) { remove(key) }
    }

    mutating func openSession(_ nonce: UInt64, _ label: String, with grant: UInt64) -> Outcome {
        let known = nonces[nonce]?.session
        if let known, self.grant(of: known) != grant { return .failed(.accessDenied) }
        guard grant != 0 else { return openSession(nonce, label) }
        guard let key = keys[grant], !key.hasEnded(at: time),
            key.user == SessionID.none || key.user == known
        else { return .failed(.accessDenied) }
        guard known != nil || sessions.count < Limits.sessions - Limits.keptSessions else {
            return .failed(.busy)
        }
        let outcome = openSession(nonce, label)
        guard case .session(let session, _) = outcome, known == nil else { return outcome }
        guests.insert(Guest(session: session, grant: grant))
        if key.isToken {
            keys.update(grant) { $0.user = session }
            note(.joined, 0, key.name)
        }
        return outcome
    }
    mutating func endGuest(_ session: SessionID) {
        guard let guest = guests.remove(session) else { return }
        if keys[guest.grant]?.user == session { keys.remove(guest.grant) }
    }

    // MARK: What a key reaches

    /// The key of a guest's session.
    package func key(of session: SessionID) -> ClientKey? {
        guests.isEmpty ? nil : guests[session].flatMap { keys[$0.grant] }
    }

    /// Whether an inode is the key's directory, or below it by one of its names. What the session
    /// has for itself, or open without a name, it reaches wherever that is by now: its client can't
    /// know of a move further up.
    package func reaches(_ inode: InodeID, with key: ClientKey, by session: SessionID) -> Bool {
        guard !key.isToken, let slot = inodes.find(inode) else { return false }
        if inode == key.root || isHeld(inode, by: session) { return true }
        let record = inodes[slot]
        if record.kind == .directory { return isOpen(InodeID(rawValue: record.place), to: key) }
        if record.links == 0 { return holdings.contains(Holding(session: session, inode: inode)) }
        if record.home != 0 { return isOpen(InodeID(rawValue: record.home), to: key) }
        return homes(of: inode).contains { isOpen($0.place.directory, to: key) }
    }
    /// Whether a path from the key's directory leads into this one: inode numbers can be guessed.
    private func isOpen(_ directory: InodeID, to key: ClientKey) -> Bool {
        var place = directory
        while let slot = inodes.find(place), key.rights(on: attributes(slot)).contains(.search) {
            if place == key.root { return true }
            if place == .root { break }
            place = InodeID(rawValue: inodes[slot].place)
        }
        return false
    }
    /// What a key allows to do with an inode; nil: that is not there, or not for it.
    package func rights(on inode: InodeID, with key: ClientKey, by session: SessionID) -> Rights? {
        guard reaches(inode, with: key, by: session) else { return nil }
        return inodes.find(inode).map { key.rights(on: attributes($0)) }
    }
    /// Of sessions that may have a file of this directory open: those that reach it.
    func reaching(_ directory: InodeID, _ sessions: [SessionID]) -> [SessionID] {
        guard !guests.isEmpty else { return sessions }
        return sessions.filter { session in
            key(of: session).map { isHeld(directory, by: session) || isOpen(directory, to: $0) }
                ?? true
        }
    }
    /// Each of several files has an answer of its own: those without these rights become none.
    package func hiding(
        _ files: [FileEnd], without wanted: Rights, with key: ClientKey, by session: SessionID
    ) -> [FileEnd] {
        files.map { file in
            var file = file
            if rights(on: file.inode, with: key, by: session)?.contains(wanted) != true {
                file.inode = InodeID(rawValue: 0)
            }
            return file
        }
    }

    /// What is executed of a change: as it is, unless it is a guest's. Errors: stale (as of an
    /// inode that is not there), accessDenied, notPermitted, readOnly.
    func permitted(_ change: Change, by session: SessionID) throws(FileError) -> Change {
        guard let key = key(of: session) else { return change }
        let writes = !key.isReadOnly && !key.isToken
        var touched = touched(by: change)
        switch change {
        case .openSession, .renewSession, .closeSession, .releaseOrphans, .unlock: return change
        case .operate: throw .notPermitted
        case .reserve(let count): return .reserve(writes ? count : 0)
        case .access(let accesses):
            let own = accesses.filter { writes && reaches($0.inode, with: key, by: session) }
            // Reading is no error because its time is not kept.
            return own.isEmpty ? .unlock([]) : .access(own)
        case .lock(let wish, _) where wish.flavour == .posix || wish.flavour == .flock: break
        case _ where !writes: throw .readOnly
        case .extend(let files, let numbers):
            return .extend(hiding(files, without: .write, with: key, by: session), numbers: numbers)
        case .lock(let wish, _): touched = [wish.inode]
        // The entries of a journal come here one by one.
        case .journal, .create, .link, .unlink, .removeDirectory, .rename, .setAttributes,
            .truncate, .allocate, .setExtendedAttribute, .removeExtendedAttribute:
            break
        }
        guard touched.allSatisfy({ reaches($0, with: key, by: session) }) else { throw .stale }
        return key.squashesRoot ? try withoutRoot(change) : change
    }
}
