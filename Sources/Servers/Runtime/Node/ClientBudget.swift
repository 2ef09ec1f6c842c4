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
    private typealias Load = (requests: Int, bytes: Int)
    private struct Account {
        /// The number of the client key; 0 for the cell key.
        let key: UInt64
        var requests: [RequestNumber: Request] = [:]
        var bytes = 0

        var load: Load { (requests.count, bytes) }

        /// Returns the change of `bytes`, and the new load.
        mutating func add(_ request: Request, as number: RequestNumber) -> (Int, Load) {
            let growth = request.size - (requests.updateValue(request, forKey: number)?.size ?? 0)
            bytes += growth
            return (growth, load)
        }
        mutating func remove(_ number: RequestNumber) -> (Request, key: UInt64)? {
            guard let request = requests.removeValue(forKey: number) else { return nil }
            bytes -= request.size
            return (request, key)
        }
    }
    /// The length of a generation.
    private static let generation = Interval.seconds(30)
    /// A longer pause would make a client give up the connection.
    private static let longestPause = Interval.seconds(1)
    private var heldSince: [ConnectionID: Instant] = [:]
    private var accounts: [ConnectionID: Account] = [:]
    private var generationEnd = Instant.zero
    /// The size of all unanswered requests, and of those of each client key.
    private var total = 0
    private var keys = TenantShares()

    /// Counts a new request. Returns true if its client must now be held back.
    mutating func add(_ frame: Frame, from connection: ConnectionID, key: UInt64, at now: Instant)
        -> Bool
    {
        guard frame.request != 0 else { return isOver || isOver(connection) }
        let request = Request(
            size: frame.bodyLength, number: RequestNames.number(of: frame), since: now)
        let (growth, load) = accounts[connection, default: Account(key: key)]
            .add(request, as: RequestNumber(rawValue: frame.request))
        charge(growth, to: key)
        return isOver || isOver(load, key: key)
    }
    /// Removes and returns the request that a reply answers. Further replies to it return nil.
    mutating func answer(_ request: UInt64, of connection: ConnectionID) -> Request? {
        guard let index = accounts.index(forKey: connection),
            let (answered, key) = accounts.values[index].remove(RequestNumber(rawValue: request))
        else { return nil }
        charge(-answered.size, to: key)
        return answered
    }
    /// Removes the requests of a closed connection.
    mutating func remove(_ connection: ConnectionID) {
        release(connection)
        guard let account = accounts.removeValue(forKey: connection) else { return }
        charge(-account.bytes, to: account.key)
    }
    /// Starts a new generation if it is due, and forgets the oldest requests.
    mutating func age(at now: Instant) {
        guard now >= generationEnd else { return }
        generationEnd = now + Self.generation
        for (connection, account) in exchange(&accounts, with: [:]) {
            var kept = Account(key: account.key)
            for (number, request) in account.requests where now - request.since < Self.generation {
                _ = kept.add(request, as: number)
            }
            charge(kept.bytes - account.bytes, to: account.key)
            accounts[connection] = kept
        }
    }
    /// Whether all clients must wait.
    var isOver: Bool { total > Limits.clientBudget }
    /// Whether a client, or all clients with its key, have too many unanswered requests.
    func isOver(_ connection: ConnectionID) -> Bool {
        guard let account = accounts[connection] else { return false }
        return isOver(account.load, key: account.key)
    }
    private func isOver(_ load: Load, key: UInt64) -> Bool {
        load.requests >= Limits.requestsPerConnection || isOver(key: key)
            || !Tenant.hasRoom(
                holding: key == 0 ? load.bytes : keys[Tenant(key: key)],
                total: total, limit: Limits.clientBudget)
    }
    /// Whether a client key has used its share of the budget of all client keys.
    func isOver(key: UInt64) -> Bool {
        key != 0 && !keys.hasRoom(for: Tenant(key: key), limit: Limits.clientBudget / 4 * 3)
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

    private mutating func charge(_ count: Int, to key: UInt64) {
        total += count
        if key != 0 { keys.add(count, to: Tenant(key: key)) }
    }
}
