// What clients have asked for and not been answered yet, so that reading from them can pause.
//
// Invariants:
//  1. A request that is never answered is forgotten after two to three generations, so that a core
//     which drops requests cannot close the server to clients.
//  2. One client key is held back at half of the budget, and all client keys at three quarters.

import Base
import Wire

/// Requests without an answer, by connection.
struct ClientBudget {
    /// A request without an answer.
    struct Request {
        var size: Int
        /// By `RequestNames`.
        var number: Int
        var since: Instant
    }
    private struct Account {
        /// The number of the client key; 0 for the cell key.
        var key: UInt64
        var recent: [UInt64: Request] = [:]
        var older: [UInt64: Request] = [:]
        var count: Int { recent.count + older.count }
    }
    /// After so long a generation ends.
    private static let generation = Interval.seconds(30)
    private var accounts: [ConnectionID: Account] = [:]
    private var generationEnd = Instant.zero
    /// Bytes of all requests without an answer.
    private(set) var bytes = 0
    private var bytesOfKeys = 0
    private var bytesByKey: [UInt64: Int] = [:]

    /// A request came.
    mutating func add(_ frame: Frame, from connection: ConnectionID, key: UInt64, at now: Instant) {
        guard frame.request != 0 else { return }
        let request = Request(
            size: frame.bodyLength, number: RequestNames.number(of: frame), since: now)
        let replaced = accounts[connection, default: Account(key: key)]
            .recent.updateValue(request, forKey: frame.request)
        charge(request.size - (replaced?.size ?? 0), to: key)
    }
    /// A reply goes out; the first of several counts, and gives the request.
    mutating func answer(_ request: UInt64, of connection: ConnectionID) -> Request? {
        guard let key = accounts[connection]?.key else { return nil }
        let answered =
            accounts[connection]?.recent.removeValue(forKey: request)
            ?? accounts[connection]?.older.removeValue(forKey: request)
        charge(-(answered?.size ?? 0), to: key)
        return answered
    }
    /// The connection is gone.
    mutating func remove(_ connection: ConnectionID) {
        guard let account = accounts.removeValue(forKey: connection) else { return }
        charge(-Self.sum(account.recent) - Self.sum(account.older), to: account.key)
    }
    /// Forgets what is too old.
    mutating func age(at now: Instant) {
        guard now >= generationEnd else { return }
        generationEnd = now + Self.generation
        for connection in Array(accounts.keys) {
            guard var account = accounts[connection] else { continue }
            charge(-Self.sum(account.older), to: account.key)
            account.older = account.recent
            account.recent = [:]
            accounts[connection] = account
        }
    }
    /// Whether all clients must wait.
    var isOver: Bool { bytes > Limits.clientBudget }
    /// Whether one client, or the clients with its key, have asked for too much at once.
    func isOver(_ connection: ConnectionID) -> Bool {
        guard let account = accounts[connection] else { return false }
        return account.count >= Limits.requestsPerConnection || isOver(key: account.key)
    }
    /// Whether a client key has used its share. The cell key has no share of its own.
    func isOver(key: UInt64) -> Bool {
        guard key != 0 else { return false }
        return bytesByKey[key, default: 0] > Limits.clientBudget / 2
            || bytesOfKeys > Limits.clientBudget / 4 * 3
    }

    private mutating func charge(_ count: Int, to key: UInt64) {
        bytes += count
        guard key != 0 else { return }
        bytesOfKeys += count
        bytesByKey.add(count, to: key)
    }
    private static func sum(_ requests: [UInt64: Request]) -> Int {
        requests.values.reduce(0) { $0 + $1.size }
    }
}
