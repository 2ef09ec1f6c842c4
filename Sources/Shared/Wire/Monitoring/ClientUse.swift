// A server's count of requests by session and by key, for `martlet top` and the metrics.
//
// Invariant: a table that is full starts again from zero. Readers treat that like a restart.

package import Base

package struct ClientUse: Sendable {
    /// The number of sessions, and of keys, in a server's metrics.
    package static let reported = (sessions: 64, keys: 32)

    private var sessions = UseTable(capacity: 4_096)
    private var keys = UseTable(capacity: 2 * ClientKey.limit)

    package init() {}

    /// Counts a request that reads or writes `bytes` of content. The cell key has the number 0.
    package mutating func add(_ session: SessionID, key: UInt64, bytes: Int = 0) {
        keys.add(key, bytes: bytes)
        if session != .none { sessions.add(session.rawValue, bytes: bytes) }
    }

    package func requests(ofKey key: UInt64) -> UInt64 {
        keys.counts[.init(rawValue: key)]?.requests ?? 0
    }

    /// The counters of the busiest sessions.
    package var measures: [Measure] {
        sessions.busiest(Self.reported.sessions).flatMap { session, count in
            let label = MeasureLabel("client", "\(session)")
            return [
                Measure(.clientRequests, count.requests, label),
                Measure(.clientBytes, count.bytes, label),
            ]
        }
    }

    /// The counters of a disk's busiest keys.
    package var diskKeyMeasures: [Measure] {
        keys.busiest(Self.reported.keys).flatMap { key, count in
            let label = MeasureLabel(keyID: key.rawValue)
            return [
                Measure(.diskKeyRequests, count.requests, label),
                Measure(.diskKeyBytes, count.bytes, label),
            ]
        }
    }
}

/// Counters that are ranked by their recent growth, so that past load does not hide present load.
private struct UseTable: Sendable {
    /// The number of a session or of a key.
    struct User: Identifier { let rawValue: UInt64 }
    struct Count: Sendable {
        var requests: UInt64 = 0
        var bytes: UInt64 = 0
        /// The requests as of `period`, of which each earlier period counts half.
        var recent: UInt64 = 0
        var period: UInt64 = 0

        func weight(in current: UInt64) -> UInt64 { recent >> (current - period) }

        mutating func add(bytes size: Int, in current: UInt64) {
            requests &+= 1
            bytes &+= UInt64(size)
            (recent, period) = (weight(in: current) + 1, current)
        }
    }
    private static let requestsPerPeriod: UInt64 = 4_096

    private let capacity: Int
    private(set) var counts: [User: Count] = [:]
    private var total: UInt64 = 0

    init(capacity: Int) { self.capacity = capacity }

    mutating func add(_ number: UInt64, bytes: Int) {
        let id = User(rawValue: number)
        if counts.count >= capacity, counts[id] == nil { counts = [:] }
        total += 1
        let period = total / Self.requestsPerPeriod
        counts[id, default: Count()].add(bytes: bytes, in: period)
    }

    func busiest(_ limit: Int) -> ArraySlice<(key: User, value: Count)> {
        let period = total / Self.requestsPerPeriod
        return counts.sorted {
            ($0.value.weight(in: period), $0.key) > ($1.value.weight(in: period), $1.key)
        }.prefix(limit)
    }
}
