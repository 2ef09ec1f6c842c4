// The write permits that barriers have voided (V10, V24).

import Base
import Wire

struct VoidPermits: Sendable {
    /// The permits of all sessions are void up to this time; zero if no barrier is known.
    private var floor = Timestamp.zero
    private var sessions: [SessionID: Timestamp] = [:]
    private var lastNotice = Timestamp.zero

    /// Whether the permit's chunk may have been frozen since the permit was issued.
    func contains(_ permit: Permit, of session: SessionID) -> Bool {
        let barrier = max(floor, sessions[session] ?? .zero)
        return barrier > .zero && permit.until <= barrier + Limits.permitTime
    }

    private mutating func voidAll(through time: Timestamp) {
        guard time > floor else { return }
        floor = time
        sessions = sessions.filter { $0.value > time }
    }

    mutating func learn(_ notice: PermitNotice) {
        // A gap follows a restart, a lost notice or a leader change.
        if notice.previous != lastNotice { voidAll(through: notice.previous) }
        lastNotice = notice.lastBarrier
        for session in notice.sessions {
            sessions[session] = max(sessions[session] ?? .zero, notice.lastBarrier)
        }
        if sessions.count > Limits.sessions { voidAll(through: notice.lastBarrier) }
    }

    /// Follows the log time of masters that were restored from a dump.
    mutating func rewind(to time: Timestamp) {
        (floor, lastNotice) = (min(floor, time), .zero)
        sessions = sessions.mapValues { min($0, time) }
    }
}
