// Notices the use of client keys. The log gets each new address at once, and other uses rarely.

import Base
import MasterState
import Supervisor
import Wire

struct KeyWatch: Sendable {
    private struct Use: Hashable {
        let key: UInt64
        let connection: ConnectionID
    }
    /// The precision of a last use, and its precision after an election.
    private static let precision = (own: Interval.seconds(5), logged: Interval.seconds(600))

    /// The uses that need no examination before `nextRound`.
    private var examined: Set<Use> = []
    private var nextRound = Instant.zero
    private var latest: [UInt64: KeyActivity] = [:]

    func lastUse(of key: UInt64, _ metadata: MasterState) -> KeyActivity? {
        let logged = metadata.keys.history.lastUse(of: key)
        return logged == nil && metadata.keys.key(key) == nil ? nil : latest[key] ?? logged
    }

    /// Notes an admitted request. A gateway's request for a key is a use of that key.
    mutating func note(
        _ request: ClientRequest, _ local: LocalMaster, _ context: inout MasterContext
    ) {
        var key = request.address.key
        if case .query(.admin(.cell(.key(let id)))) = request.message.body,
            context.metadata.keys.key(key).map({ context.metadata.mayObtain(id, with: $0) }) ?? true
        {
            key = id
        }
        guard key != 0, case .client(let connection) = request.address.peer else { return }
        if context.now >= nextRound {
            (examined, nextRound) = ([], context.now + Self.precision.own)
        }
        let use = Use(key: key, connection: connection)
        if !examined.contains(use) { examine(use, local, &context) }
    }

    @inline(never) private mutating func examine(
        _ use: Use, _ local: LocalMaster, _ context: inout MasterContext
    ) {
        guard let address = local.host(of: use.connection) else { return }
        examined.insert(use)
        guard context.isUpgraded, context.metadata.keys.key(use.key)?.isToken == false else {
            return
        }
        if latest.count > 2 * ClientKey.limit {
            latest = latest.filter { context.metadata.keys.key($0.key) != nil }
        }
        latest[use.key] = KeyActivity(key: use.key, time: context.date, address: address)
        let history = context.metadata.keys.history
        let age = history.lastUse(of: use.key).map { context.date - $0.time } ?? .zero
        if !history.hasAddress(address, for: use.key)
            || !(.zero..<Self.precision.logged).contains(age)
        {
            context.submit(.useKey(use.key, from: address), for: .event)
        }
    }
}
