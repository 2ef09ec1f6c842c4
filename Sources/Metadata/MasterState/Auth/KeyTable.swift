// Client keys and join tokens, and the sessions that were opened with them (S12).
//
//   key      event                     next
//   (none)   allow                     live
//   live     openSession               live; a token opens one session only
//   live     revoke, expiry            (none): its sessions expire like those of lost clients
//   token    its session ends          (none)
//
// Invariants:
//  1. `restricted` contains exactly the live sessions that were opened with a key of this table.
//  2. An expired key is not in `keys`, so it grants nothing until an operator renews it.
//  3. Only `insert` and `erase` change the number, name, directory or deadline of a live key.
//     They keep the indexes equal to `keys`.

package import Base
import FileTree

/// A session that was opened with a client key.
struct RestrictedSession: Keyed, Sendable {
    var session: SessionID
    var keyID: UInt64
    var key: SessionID { session }

    func encode(into writer: inout ByteWriter) {
        writer.write(session)
        writer.write(keyID)
    }
}

extension ClientKey: Keyed {
    package var key: UInt64 { id }
}

/// An entry of an index by name.
private struct Named<Value: Sendable>: Keyed, Sendable {
    var key: String
    var value: Value
}

/// An entry of the index by expiry.
private struct KeyDeadline: Keyed, Comparable, Sendable {
    var until: Timestamp
    var id: UInt64
    var key: KeyDeadline { self }

    init(_ key: ClientKey) { (until, id) = (key.until, key.id) }
    static func < (left: Self, right: Self) -> Bool {
        (left.until, left.id) < (right.until, right.id)
    }
}

package struct KeyTable: Sendable {
    private(set) var keys = OrderedTable<ClientKey>()
    private(set) var restricted = OrderedTable<RestrictedSession>()
    /// The number of restricted sessions of each key.
    private(set) var sessionCounts = TenantShares()
    /// Client keys that an operator can still renew, oldest first.
    package private(set) var expiredKeys: [ClientKey] = []
    package private(set) var list = VersionedKeyList()
    @Indirect package internal(set) var history = KeyHistory()
    /// The live keys that may read the state of the cell.
    package private(set) var observers: Set<UInt64> = []
    private var names = OrderedTable<Named<UInt64>>()
    private var expiredNames = OrderedTable<Named<ClientKey>>()
    private var deadlines = OrderedTable<KeyDeadline>()
    private var tokenCount = 0
    /// The number of live keys for each directory.
    private var roots: [InodeID: Int] = [:]

    /// All live keys and tokens.
    package var all: [ClientKey] { Array(keys) }
    package var count: Int { keys.count }
    package var isEmpty: Bool { keys.isEmpty }
    /// The number of live keys that are not tokens.
    package var clientKeyCount: Int { keys.count - tokenCount }
    package func key(_ keyID: UInt64) -> ClientKey? { keys[keyID] }
    package func key(named name: String) -> ClientKey? { names[name].flatMap { keys[$0.value] } }
    func hasKey(for directory: InodeID) -> Bool { roots[directory] != nil }
    var hasDeadlines: Bool { !deadlines.isEmpty }

    /// Live or expired keys in the order of their names.
    package func page(from name: String, count: Int, isExpired: Bool) -> [ClientKey] {
        isExpired
            ? expiredNames.elements(from: name).prefix(count).map(\.value)
            : names.elements(from: name).prefix(count).compactMap { keys[$0.value] }
    }

    /// Live keys that are not tokens, in the order of their numbers.
    package func clientKeys(after last: UInt64, count: Int) -> [ClientKey] {
        Array(keys.elements(from: last).lazy.filter { $0.id != last && !$0.isToken }.prefix(count))
    }

    /// The live keys and tokens whose deadline is at most `time`, in the order of their numbers.
    package func ended(at time: Timestamp) -> [ClientKey] {
        deadlines.prefix { $0.until <= time }.map(\.id).sorted().compactMap { keys[$0] }
    }

    /// Adds a key, or replaces the key with its number.
    private mutating func insert(_ key: ClientKey) {
        if let old = keys[key.id] {
            deadlines.remove(KeyDeadline(old))
        } else {
            if key.isToken { tokenCount += 1 }
            roots[key.root, default: 0] += 1
        }
        keys.insert(key)
        list.insert(key.id)
        if key.role.observesCell { observers.insert(key.id) }
        names.insert(Named(key: key.name, value: key.id))
        if key.until > .zero { deadlines.insert(KeyDeadline(key)) }
    }

    /// Returns whether the key existed.
    @discardableResult private mutating func erase(_ id: UInt64) -> Bool {
        guard let key = keys.remove(id) else { return false }
        list.remove(id)
        observers.remove(id)
        if expiredNames[key.name]?.value.id != id { history.forget(id) }
        names.remove(key.name)
        deadlines.remove(KeyDeadline(key))
        if key.isToken { tokenCount -= 1 }
        roots[key.root] = roots[key.root].flatMap { $0 > 1 ? $0 - 1 : nil }
        return true
    }

    private func checkRoom(for key: ClientKey, rules: Rules) throws(Refusal) {
        let total = !rules.has(.keyLists) ? ClientKey.bound : ClientKey.limitWithTokens
        guard keys.count < total else { throw Refusal(.tooManyKeys, UInt64(total)) }
        guard key.isToken || clientKeyCount < ClientKey.limit else {
            throw Refusal(.tooManyKeys, UInt64(ClientKey.limit))
        }
    }

    // MARK: Sessions

    /// The number of the key that opened a session; 0 for the cell key.
    package func keyID(of session: SessionID) -> UInt64 { restricted[session]?.keyID ?? 0 }

    /// The key of a restricted session.
    package func key(of session: SessionID) -> ClientKey? {
        restricted.isEmpty ? nil : restricted[session].flatMap { keys[$0.keyID] }
    }

    func sessions(of key: ClientKey) -> [SessionID] {
        restricted.filter { $0.keyID == key.id }.map(\.session)
    }

    mutating func bind(_ session: SessionID, to key: ClientKey, _ events: inout EventLog) {
        restricted.insert(RestrictedSession(session: session, keyID: key.id))
        sessionCounts.add(1, to: Tenant(key: key.id))
        guard key.isToken else { return }
        keys.update(key.id) { $0.user = session }
        events.note(.joined, 0, key.name)
    }
    mutating func unbind(_ session: SessionID) {
        guard let restrictedSession = restricted.remove(session) else { return }
        sessionCounts.add(-1, to: Tenant(key: restrictedSession.keyID))
        if keys[restrictedSession.keyID]?.user == session { erase(restrictedSession.keyID) }
    }

    // MARK: Keys

    mutating func allow(
        _ key: ClientKey, at time: Timestamp, rules: Rules, _ events: inout EventLog
    ) throws(Refusal) {
        guard (1...ClientKey.nameLength).contains(key.name.utf8.count), key.id != 0,
            key.path.utf8.count <= ClientKey.pathLength, key.user == .none,
            key.sealed.count <= ClientKey.sealedLength,
            key.isConsistent, key.role == .files || rules.has(key.role.rule),
            key.owner == nil || rules.has(.keyOwners),
            key.account == nil || rules.has(.safeDefaults),
            key.owner?.umask ?? 0 <= 0o777, !key.hasEnded(at: time)
        else { throw Refusal(.badSetting, 0) }
        guard !keys.contains(key.id), !names.contains(key.name) else {
            throw Refusal(.usedName, 0)
        }
        try checkRoom(for: key, rules: rules)
        insert(key)
        _ = forgetExpiredKey(key.name)
        events.note(.keyMade, 0, key.name)
    }

    /// Removes a key that has no sessions. A token may already have gone with its session.
    mutating func remove(_ key: ClientKey, _ events: inout EventLog) {
        if erase(key.id) { events.note(.keyRevoked, 0, key.name) }
    }
    mutating func removeTokens() {
        for key in keys.filter(\.isToken) { erase(key.id) }
    }

    mutating func postponeDeadlines(by jump: Interval) {
        for var key in keys.filter({ $0.until > .zero }) {
            // A deadline of zero would mean that the key never expires.
            key.until = max(key.until + jump, Timestamp(nanoseconds: 1))
            insert(key)
        }
    }

    /// Remembers the client keys that the tick is about to remove.
    mutating func retainExpired(at time: Timestamp, rules: Rules, _ events: inout EventLog) {
        for key in ended(at: time) where !key.isToken {
            rememberExpired(key)
            events.note(.keyExpired, 0, key.name)
        }
        let limit = !rules.has(.keyLists) ? ClientKey.bound : ClientKey.limit
        let excess = max(0, expiredKeys.count - limit)
        for key in expiredKeys.prefix(excess) { _ = removeExpiredName(key.name) }
        expiredKeys.removeFirst(excess)
    }

    private mutating func rememberExpired(_ key: ClientKey) {
        expiredKeys.append(key)
        expiredNames.insert(Named(key: key.name, value: key))
    }

    /// Returns whether an expired key had this name.
    mutating func forgetExpiredKey(_ name: String) -> Bool {
        guard removeExpiredName(name) else { return false }
        expiredKeys.removeAll { $0.name == name }
        return true
    }

    private mutating func removeExpiredName(_ name: String) -> Bool {
        guard let key = expiredNames.remove(name)?.value else { return false }
        if !keys.contains(key.id) { history.forget(key.id) }
        return true
    }

    /// The live key with this name, or else the expired one.
    func renewableKey(named name: String) -> ClientKey? {
        key(named: name) ?? expiredNames[name]?.value
    }

    mutating func noteUse(
        of id: UInt64, from address: String, at time: Timestamp, _ events: inout EventLog
    ) {
        guard let key = keys[id], history.record(KeyActivity(key: id, time: time, address: address))
        else { return }
        events.note(.keyUsed, 0, "\(key.name) \(address)")
    }

    mutating func renew(
        _ name: String, _ seconds: UInt32, at time: Timestamp, rules: Rules,
        _ events: inout EventLog
    ) throws(Refusal) {
        let live = self.key(named: name)
        guard var key = live ?? expiredNames[name]?.value, !key.isToken,
            live != nil || !keys.contains(key.id)
        else { throw Refusal(.unknownKey, 0) }
        if live == nil { try checkRoom(for: key, rules: rules) }
        key.until = seconds == 0 ? .zero : time + .seconds(Int64(seconds))
        insert(key)
        _ = forgetExpiredKey(name)
        events.note(.keyRenewed, UInt64(seconds), name)
    }

    // MARK: Checkpoints

    mutating func readKey(_ reader: inout ByteReader) throws(DecodeError) {
        let key = try ClientKey(from: &reader)
        if let last = keys.last, key.id <= last.id {
            throw .invalid(field: "order of keys", value: key.id)
        }
        insert(key)
    }
    mutating func readRestrictedSession(_ reader: inout ByteReader, _ sessions: SessionTable)
        throws(DecodeError)
    {
        let restrictedSession = RestrictedSession(
            session: try reader.read(), keyID: try reader.read())
        guard sessions.contains(restrictedSession.session), keys.contains(restrictedSession.keyID),
            restricted.append(restrictedSession)
        else {
            throw .invalid(field: "session of a key", value: restrictedSession.session.rawValue)
        }
        sessionCounts.add(1, to: Tenant(key: restrictedSession.keyID))
    }
    mutating func readExpiredKey(_ reader: inout ByteReader) throws(DecodeError) {
        guard expiredKeys.count < ClientKey.limit else {
            throw .invalid(field: "expired keys", value: 0)
        }
        rememberExpired(try ClientKey(from: &reader))
    }
}
