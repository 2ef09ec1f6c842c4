// Counts the unanswered requests of clients, so that the server can pause reading from them.
//
// Invariants:
//  1. A request that is never answered is forgotten after two generations. A core that drops
//     requests therefore cannot close the server to clients.
//  2. A tenant is held back at its share of the budget (S16). All client keys together have three
//     quarters of the budget, so one key has at most half.

import Base
import Wire

/// The unanswered requests of each connection, and the clients that are held back.
struct ClientBudget {
    /// An unanswered request.
    struct Request {
        var size: Int
        /// The index of its operation in `RequestNames`.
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
    /// The length of a generation.
    private static let generation = Interval.seconds(30)
    /// A longer pause would make a client give up the connection.
    private static let longestPause = Interval.seconds(1)
    private var heldSince: [ConnectionID: Instant] = [:]
    private var accounts: [ConnectionID: Account] = [:]
    private var generationEnd = Instant.zero
    /// The size of all unanswered requests.
    private var shares = TenantShares()
    private var bytesOfKeys = 0

    /// Counts a new request.
    mutating func add(_ frame: Frame, from connection: ConnectionID, key: UInt64, at now: Instant) {
        guard frame.request != 0 else { return }
        let request = Request(
            size: frame.bodyLength, number: RequestNames.number(of: frame), since: now)
        let replaced = accounts[connection, default: Account(key: key)]
            .recent.updateValue(request, forKey: frame.request)
        charge(request.size - (replaced?.size ?? 0), to: connection, key: key)
    }
    /// Removes and returns the request that a reply answers. Further replies to it return nil.
    mutating func answer(_ request: UInt64, of connection: ConnectionID) -> Request? {
        guard let key = accounts[connection]?.key else { return nil }
        let answered =
            accounts[connection]?.recent.removeValue(forKey: request)
            ?? accounts[connection]?.older.removeValue(forKey: request)
        charge(-(answered?.size ?? 0), to: connection, key: key)
        return answered
    }
    /// Removes the requests of a closed connection.
    mutating func remove(_ connection: ConnectionID) {
        release(connection)
        guard let account = accounts.removeValue(forKey: connection) else { return }
        charge(
            -Self.sum(account.recent) - Self.sum(account.older), to: connection, key: account.key)
    }
    /// Starts a new generation if it is due, and forgets the oldest requests.
    mutating func age(at now: Instant) {
        guard now >= generationEnd else { return }
        generationEnd = now + Self.generation
        for connection in Array(accounts.keys) {
            guard var account = accounts[connection] else { continue }
            charge(-Self.sum(account.older), to: connection, key: account.key)
            account.older = account.recent
            account.recent = [:]
            accounts[connection] = account
        }
    }
    /// Whether all clients must wait.
    var isOver: Bool { shares.total > Limits.clientBudget }
    /// Whether a client, or all clients with its key, have too many unanswered requests.
    func isOver(_ connection: ConnectionID) -> Bool {
        guard let account = accounts[connection] else { return false }
        let tenant = Tenant(key: account.key, client: connection.rawValue)
        return account.count >= Limits.requestsPerConnection || isOver(key: account.key)
            || !shares.hasRoom(for: tenant, limit: Limits.clientBudget)
    }
    /// Whether a client key has used its share of the budget of all client keys.
    func isOver(key: UInt64) -> Bool {
        guard key != 0 else { return false }
        return !Tenant.hasRoom(
            holding: shares[Tenant(key: key)], total: bytesOfKeys,
            limit: Limits.clientBudget / 4 * 3)
    }

    var holdsClients: Bool { !heldSince.isEmpty }
    var heldClients: [ConnectionID] { Array(heldSince.keys) }
    func isHeld(_ connection: ConnectionID) -> Bool { heldSince[connection] != nil }
    /// Holds a client back. Returns false once the server must read from it again.
    mutating func hold(_ connection: ConnectionID, at now: Instant) -> Bool {
        let since = heldSince[connection] ?? now
        heldSince[connection] = since
        return now - since < Self.longestPause
    }
    mutating func release(_ connection: ConnectionID) { heldSince[connection] = nil }

    private mutating func charge(_ count: Int, to connection: ConnectionID, key: UInt64) {
        shares.add(count, to: Tenant(key: key, client: connection.rawValue))
        if key != 0 { bytesOfKeys += count }
    }
    private static func sum(_ requests: [UInt64: Request]) -> Int {
        requests.values.reduce(0) { $0 + $1.size }
    }
}
