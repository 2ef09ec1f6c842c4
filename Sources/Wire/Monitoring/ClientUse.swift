// Who asks a server for how much, for `martlet top`.
//
// Invariant: it forgets everything when too many were seen; who reads it takes that for a start.

package import Base

package struct ClientUse: Sendable {
    private struct Count: Sendable {
        var requests: UInt64 = 0
        var bytes: UInt64 = 0
    }
    /// Sessions that are remembered, and told.
    private static let remembered = 4_096
    private static let told = 64
    private var counts: [SessionID: Count] = [:]

    /// Nobody came.
    package init() {}

    /// A session asked for something, or wrote it: so many bytes of content.
    package mutating func add(_ session: SessionID, bytes: Int = 0) {
        guard session != .none else { return }
        if counts.count >= Self.remembered, counts[session] == nil { counts = [:] }
        counts[session, default: Count()].requests &+= 1
        counts[session, default: Count()].bytes &+= UInt64(bytes)
    }

    /// Of those who asked most.
    package var measures: [Measure] {
        let most = counts.sorted {
            ($0.value.requests, $0.key.rawValue) > ($1.value.requests, $1.key.rawValue)
        }
        return most.prefix(Self.told).flatMap { session, count in
            let label = MeasureLabel("client", "\(session)")
            return [
                Measure(.clientRequests, count.requests, label),
                Measure(.clientBytes, count.bytes, label),
            ]
        }
    }
}
