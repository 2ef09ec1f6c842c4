// The leader's ranking of the running notifiers. The first one sends the cell's messages.
//
// Invariant: the sender keeps its rank, also under a new leader, until it falls silent, steps back
// or lacks a program that another notifier has.

package import Base
package import MasterState
package import Wire

package struct NotifierRoster: Sendable {
    /// A notifier that has been silent for this time has stopped.
    package static let term = Interval.seconds(20)

    private struct Entry {
        var notifier: NotifierInfo
        var heard: Instant
        /// Lower turns rank first.
        var turn: UInt64

        var rank: (Int, UInt64) { (notifier.missing.isEmpty ? 0 : 1, turn) }
    }

    private let since: Instant
    private var entries: [UInt64: Entry] = [:]
    private var ranking: [UInt64] = []
    /// The previous leader's sender, until it checks in or half a term has passed.
    private var awaited: UInt64?
    private var lastTurn: UInt64 = 0
    /// Changes with the ranking, and differs between leaders.
    private var version: UInt64
    private var swept: Instant

    package init(term: UInt64, sender: UInt64, now: Instant) {
        var random = SeededRandom(seed: term)
        (since, swept, version, awaited) = (now, now, random.next(), sender == 0 ? nil : sender)
    }

    package func isComplete(now: Instant) -> Bool { now - since >= Self.term }

    package func running(now: Instant) -> [NotifierInfo] {
        ranking.compactMap { entries[$0] }.filter { now - $0.heard < Self.term }.map(\.notifier)
    }

    /// Takes constant time, unless the ranking or the brief has changed.
    package mutating func answer(
        _ checkIn: NotifierCheckIn, _ table: NotifyTable, mutes: [Mute], now: Instant
    ) -> NotifierOrders {
        if now - since >= Self.term / 2 { awaited = nil }
        let (isNew, hasLost) = (note(checkIn, now: now), sweep(now: now))
        if isNew || hasLost {
            ranking = entries.values.sorted { $0.rank < $1.rank }.map(\.notifier.id)
            version &+= 1
        }
        var writer = ByteWriter()
        writer.put(table.receivers, mutes, isComplete(now: now))
        let current = version ^ UInt64(Checksum(of: writer.bytes).value) << 32
        let id = checkIn.notifier.id
        var brief: NotifierBrief?
        if checkIn.version != current {
            let ahead = ranking.prefix { $0 != id }.compactMap { entries[$0]?.notifier.address }
            brief = NotifierBrief(
                receivers: table.receivers, mutes: mutes, ahead: isComplete(now: now) ? ahead : nil)
        }
        let isSender = awaited == nil && ranking.first == id
        // Up to 200 notifiers make at most 20 queries a second.
        let spread = Interval.milliseconds(isSender ? 0 : 50) * Int64(ranking.count)
        return NotifierOrders(
            pause: min(max(spread, .seconds(2)), Self.term / 2), version: current, brief: brief,
            record: isSender ? table.record : nil)
    }

    /// Returns true if the ranking may have changed.
    private mutating func note(_ checkIn: NotifierCheckIn, now: Instant) -> Bool {
        let (notifier, old) = (checkIn.notifier, entries[checkIn.notifier.id])
        guard old != nil || entries.count < NotifierInfo.limit else { return false }
        var turn = old?.turn ?? 0
        if checkIn.stepsBack || old == nil && awaited != notifier.id {
            lastTurn += 1
            turn = lastTurn
        }
        if awaited == notifier.id { awaited = nil }
        entries[notifier.id] = Entry(notifier: notifier, heard: now, turn: turn)
        return old?.notifier != notifier || old?.turn != turn
    }

    /// Returns true if a notifier has stopped.
    private mutating func sweep(now: Instant) -> Bool {
        guard now - swept >= .seconds(1) else { return false }
        swept = now
        let stopped = entries.filter { now - $0.value.heard >= Self.term }.keys
        for id in stopped { entries[id] = nil }
        return !stopped.isEmpty
    }
}
