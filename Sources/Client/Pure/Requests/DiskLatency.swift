// The measured latency of one disk, including its queue.

package import Base

/// Follows a slower reply at once, and faster replies gradually.
package struct DiskLatency: Hashable, Sendable {
    /// An estimate without a new sample is dropped after this time.
    package static let lifetime = Interval.seconds(20)

    private var peak = Interval.zero
    private var sampledAt = Instant.zero

    package init() {}

    /// Zero if there is no recent sample.
    package func estimate(at now: Instant) -> Interval {
        now - sampledAt < Self.lifetime ? peak : .zero
    }

    package mutating func record(_ sample: Interval, at now: Instant) {
        peak = max(sample, (estimate(at: now) * 3 + sample) / 4)
        sampledAt = now
    }
}
