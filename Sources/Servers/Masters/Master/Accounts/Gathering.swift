// Asks clients to commit what they have buffered, so that a command can show it (Q8).
//
// Each request begins a *round*. A client's answer to a round also answers all earlier ones. No
// right is recalled, so only the command waits. This state is not replicated.

import Base
import Wire

struct Gathering: Sendable {
    /// The rounds that a session has not answered.
    private struct Debt: Sendable {
        var first: UInt32
        var last: UInt32
        /// When the session was asked, or has last answered.
        var since: Instant
        var sent: Instant?
    }
    /// An unanswered recall is sent again after this time.
    private static let repetition = Interval.milliseconds(150)

    private var debts: [SessionID: Debt] = [:]
    private var round: UInt32 = 0
    private var unnotified: [SessionID] = []

    var sessions: [SessionID] { debts.keys.sorted() }
    mutating func end(_ session: SessionID) { debts[session] = nil }

    mutating func takeUnnotified() -> [SessionID] { exchange(&unnotified, with: []) }

    /// Returns the new round.
    private mutating func ask(_ sessions: [SessionID], now: Instant) -> UInt32 {
        if round == .max { self = Gathering() }
        round += 1
        unnotified = sessions
        for session in sessions {
            let old = debts[session]
            debts[session] = Debt(first: old?.first ?? round, last: round, since: old?.since ?? now)
        }
        return round
    }

    mutating func confirm(_ answered: UInt32, by session: SessionID, now: Instant) {
        guard let debt = debts[session], (debt.first...debt.last).contains(answered) else { return }
        debts[session] =
            answered == debt.last
            ? nil : Debt(first: answered + 1, last: debt.last, since: now, sent: debt.sent)
    }

    /// Begins a new round in place of round 0, and of one that this leader has not reached.
    mutating func progress(of known: UInt32, among sessions: [SessionID], now: Instant)
        -> AccountReply
    {
        let wanted = known == 0 || known > round ? ask(sessions, now: now) : known
        let open = sessions.compactMap { debts[$0] }.filter { $0.first <= wanted }
        let late = open.count { now - $0.since >= Limits.gatherTime }
        return .gathering(round: wanted, awaited: UInt32(open.count - late), late: UInt32(late))
    }

    func awaits(_ session: SessionID) -> Bool { !debts.isEmpty && debts[session] != nil }

    /// The session's recall, if it is new or its repetition is due.
    mutating func takeRecall(of session: SessionID, now: Instant) -> VolumeRecall? {
        guard awaits(session), let debt = debts[session],
            debt.sent.map({ now - $0 >= Self.repetition }) ?? true
        else { return nil }
        debts[session]?.sent = now
        return VolumeRecall(.commit, debt.last)
    }
}
