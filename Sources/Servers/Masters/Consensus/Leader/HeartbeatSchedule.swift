// Decides when a master sends heartbeats, and to whom (M8).
//
// A follower answers a lease request in the turn in which it arrives, so its own timer fires only
// if the leader is late. Followers need each other only for an election, so every third answer goes
// to all masters. A heartbeat for any other reason always does.

import Base

struct HeartbeatSchedule: Hashable {
    enum Audience { case leader, all }

    /// How late the leader's heartbeat may be before a follower's timer fires.
    private static let slack = Limits.masterHeartbeat / 5
    private static let broadcastPause = Limits.masterHeartbeat * 5 / 2

    private(set) var next: Instant
    private var nextBroadcast = Instant.zero
    private var isAnswer = false

    init(now: Instant) { next = now }

    mutating func answerLeader(now: Instant) { (next, isAnswer) = (now, true) }
    mutating func broadcast(now: Instant) { (next, nextBroadcast) = (now, now) }

    /// Returns the receivers of the heartbeat that is due, and schedules the next one.
    mutating func takeDue(now: Instant) -> Audience? {
        guard now >= next else { return nil }
        next = now + Limits.masterHeartbeat + (isAnswer ? Self.slack : .zero)
        if exchange(&isAnswer, with: false), now < nextBroadcast { return .leader }
        nextBroadcast = now + Self.broadcastPause
        return .all
    }
}
