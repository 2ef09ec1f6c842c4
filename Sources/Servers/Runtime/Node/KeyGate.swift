// Decides which connections with client keys a server accepts and keeps. The handshake proves only
// that a key was once derived from the cell key; the core knows whether it is still valid.
//
//   the key                                             the connection
//   is valid, within its connection limits              accepted
//   left a current list, or is absent from it for 2 s   refused for good: the client's calls fail
//   is absent otherwise: this server may be behind      refused for now: the client tries again
//
// Invariant: client keys never use the last quarter of a listener's connections, which remains for
// servers and operators.

package import Base
import Transport
package import Wire

/// The client keys and tokens that a core considers valid.
package struct ValidKeys: Sendable {
    package var ids: Set<UInt64>
    /// The list is that of the leader, or of a master that has caught up with it.
    package var isCurrent: Bool
    /// The keys whose tokens open the pages. Only masters know them.
    package var observers: Set<UInt64> = []

    /// The list is empty by default.
    package init(ids: some Sequence<UInt64> = [], isCurrent: Bool = false) {
        self.ids = Set(ids)
        self.isCurrent = isCurrent
    }
}

/// Applies the table at the head of this file.
package struct KeyGate {
    private struct Source: Hashable {
        var key: UInt64
        var host: String
    }
    /// Connections of all client keys, of one key, and of one key from one host.
    package static let limits = (
        total: Limits.connections * 3 / 4, key: Limits.connections / 2,
        host: Limits.connections / 8
    )
    /// A deposed leader steps down, and a follower learns of a new key, well within this time.
    package static let confirmationTime = Limits.quorumLoss * 2
    private static let rememberedKeys = 4 * ClientKey.limit

    private var valid = ValidKeys()
    /// For each key that a current list lacks, the time at which its refusal becomes final.
    private var finalFrom: [UInt64: Instant] = [:]
    private var total = 0
    private var byKey: [UInt64: Int] = [:]
    private var bySource: [Source: Int] = [:]

    /// A gate that knows no valid key.
    package init() {}

    /// Adopts the core's current list.
    package mutating func update(_ keys: ValidKeys, now: Instant) {
        defer { valid = keys }
        guard keys.isCurrent, finalFrom.count < Self.rememberedKeys else {
            return finalFrom.removeAll()
        }
        guard keys.ids != valid.ids else { return }
        for key in keys.ids where !finalFrom.isEmpty { finalFrom[key] = nil }
        for key in valid.ids where !keys.ids.contains(key) { finalFrom[key] = now }
    }

    /// Why connections of this key must end; nil if the key is valid.
    package mutating func refusal(of key: UInt64, now: Instant) -> Refused? {
        guard !valid.ids.contains(key) else { return nil }
        if valid.isCurrent {
            let time = finalFrom[key] ?? now + Self.confirmationTime
            finalFrom[key] = time
            if now >= time { return .revokedKey }
        }
        return .unknownKey
    }

    /// Why a new connection is refused; nil if it is accepted.
    package mutating func refusal(of key: UInt64, from host: String, now: Instant) -> Refused? {
        if let refusal = refusal(of: key, now: now) { return refusal }
        let bounds = [
            (bySource[Source(key: key, host: host)], Self.limits.host, "this key from this host"),
            (byKey[key], Self.limits.key, "this key"), (total, Self.limits.total, "client keys"),
        ]
        return bounds.first { count, limit, _ in (count ?? 0) >= limit }.map { _, limit, subject in
            Refused(reason: .overloaded, text: "\(limit) connections with \(subject) are open")
        }
    }

    /// Counts a connection that was accepted.
    package mutating func opened(_ key: UInt64, from host: String) { count(1, key, host) }
    /// Counts the end of an accepted connection.
    package mutating func closed(_ key: UInt64, from host: String) { count(-1, key, host) }

    private mutating func count(_ change: Int, _ key: UInt64, _ host: String) {
        total += change
        byKey.add(change, to: key)
        bySource.add(change, to: Source(key: key, host: host))
    }
}

extension Dictionary where Value == Int {
    /// Changes a counter, and removes it at zero.
    mutating func add(_ change: Int, to key: Key) {
        let count = self[key, default: 0] + change
        self[key] = count == 0 ? nil : count
    }
}
