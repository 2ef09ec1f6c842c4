// Divides the memory for extended read-ahead among the streams of a client.
//
// Invariant: the shares never add up to more than the bound.

package import Base

/// The shares of the streams, by stream number.
package struct ReadAheadBudget: Sendable {
    /// A stream loses its share after this time without a read.
    package static let idleTime = Interval.seconds(10)
    /// Further streams get no share, which would be too small to help.
    private static let maxStreams = 256

    private let bound: UInt64
    private var shares: [UInt64: (bytes: UInt64, usedAt: Instant)] = [:]
    private var nextExpiry = Instant.zero
    /// The sum of all shares.
    package private(set) var used: UInt64 = 0

    package init(bound: UInt64) { self.bound = bound }

    /// Returns the new share of a stream, or nil if there are too many streams. A share shrinks
    /// towards an equal part, but only as fast as the stream consumes its `outstanding` bytes.
    package mutating func resize(
        _ stream: UInt64, wanted: UInt64, outstanding: UInt64, at now: Instant
    ) -> UInt64? {
        let old = shares[stream]?.bytes
        guard old != nil || shares.count < Self.maxStreams else { return nil }
        let equalPart = bound / UInt64(shares.count + (old == nil ? 1 : 0))
        used -= old ?? 0
        let bytes = max(min(wanted, equalPart, bound - used), min(old ?? 0, outstanding))
        used += bytes
        shares[stream] = (bytes, now)
        return bytes
    }

    package mutating func release(_ stream: UInt64) {
        used -= shares.removeValue(forKey: stream)?.bytes ?? 0
    }

    /// Releases the shares of idle streams, and returns these streams in ascending order.
    package mutating func expire(at now: Instant) -> [UInt64] {
        guard !shares.isEmpty, now >= nextExpiry else { return [] }
        nextExpiry = now + Self.idleTime / 10
        let idle = shares.filter { now - $0.value.usedAt >= Self.idleTime }.keys.sorted()
        for stream in idle { release(stream) }
        return idle
    }
}
