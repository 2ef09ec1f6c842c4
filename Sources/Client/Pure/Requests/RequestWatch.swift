// Decides when the requests of one connection time out. A slow disk and a dead server both leave a
// request unanswered, so a quiet server gets a probe, which it answers without its disk.
//
//   the server                             a request times out after
//   sends nothing and ignores the probe    its `silence`
//   answers anything                       three times the disk's latency, at least its `reply`

package import Base

/// The timeouts of one request.
package struct RequestTimeouts: Hashable, Sendable {
    /// The limit on the time without any frame from the server.
    package let silence: Interval
    /// The shortest time that a live server gets for its reply.
    package let reply: Interval
    /// Whether the time to connect counts. Otherwise only the connect timeout limits it.
    package let includesConnect: Bool

    package init(silence: Interval, reply: Interval, includesConnect: Bool = false) {
        self.silence = silence
        self.reply = reply
        self.includesConnect = includesConnect
    }
}

/// The pending requests of one connection.
package struct RequestWatch: Sendable {
    /// No latency extends a timeout beyond this.
    package static let longestTimeout = Interval.seconds(16)

    private struct Pending: Sendable {
        let id: UInt64
        let since: Instant
        let timeouts: RequestTimeouts
        var probedAt: Instant?
    }
    private var pending: [Pending] = []
    private var heardAt = Instant.zero
    package private(set) var latency = DiskLatency()

    package init() {}

    package mutating func begin(_ id: UInt64, _ timeouts: RequestTimeouts, at now: Instant) {
        pending.append(Pending(id: id, since: now, timeouts: timeouts))
    }
    package mutating func end(_ id: UInt64) {
        if let index = pending.firstIndex(where: { $0.id == id }) { pending.remove(at: index) }
    }
    /// A frame has arrived. `sample` is the latency of the request that it completes, even if that
    /// request has timed out.
    package mutating func hear(at now: Instant, sample: Interval? = nil) {
        heardAt = now
        if let sample { latency.record(sample, at: now) }
    }

    /// Removes and returns the requests that have timed out, and tells whether to send a probe.
    package mutating func check(at now: Instant) -> (late: [UInt64], needsProbe: Bool) {
        let measured = min(latency.estimate(at: now) * 3, Self.longestTimeout)
        var late: [UInt64] = []
        var needsProbe = false
        var kept: [Pending] = []
        for var request in pending {
            let silence = now - max(request.since, heardAt)
            let probeTime = request.timeouts.silence * 2 / 5
            var isLate = now - request.since >= max(request.timeouts.reply, measured)
            if let probedAt = request.probedAt, probedAt > heardAt {
                // The probe gets its full time, because the client itself may have been stalled.
                if silence >= request.timeouts.silence, now - probedAt >= probeTime {
                    isLate = true
                }
            } else if silence >= probeTime, !isLate {
                request.probedAt = now
                needsProbe = true
            }
            if isLate { late.append(request.id) } else { kept.append(request) }
        }
        pending = kept
        return (late, needsProbe)
    }
}
