// The answer of the route /ready, on which a rolling update waits before it stops the next server.

package import Transport

package enum Readiness: Hashable, Sendable {
    case ready
    /// The text completes the phrase "waiting for".
    case waiting(for: String)

    package var reply: WebReply {
        guard case .waiting(let cause) = self else { return WebReply("ready") }
        return WebReply(status: 503, "waiting for \(cause)")
    }
}
