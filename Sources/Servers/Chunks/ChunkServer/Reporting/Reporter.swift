// Decides when a disk reports, to which master, and with which sets (decision 0047).
//
// A timeout repeats only the unanswered page, and a late answer still counts. A slow leader
// therefore gets less traffic, not more. The disk lists all of its sets again only if the leader
// asks for them, or may have lost them: another master answers, or the leader has refused a
// report, closed its connection or been silent for a long time.
//
// Invariant: a master that has asked for all sets gets a page that is not full only after it has
// been sent all of them.

package import Base
package import Wire

/// A disk's side of the report protocol.
package struct Reporter: Sendable {
    /// A report that was sent and not answered.
    private struct Unanswered: Sendable {
        var number: UInt64
        var master: MasterID
        var sentAt: Instant
        var sets: [Int]
        var confirmations: OrderConfirmations
    }
    /// Answers to this many reports are accepted.
    private static let lateAnswers = 8
    /// The first report to a master has at most this many sets, because most masters refuse it.
    private static let probedSets = 64

    private var contact: LeaderContact
    private var schedule = ReportSchedule()
    private var sets = ChangedSets()
    private(set) var confirmations = OrderConfirmations()
    private var unanswered: [Unanswered] = []
    private var lastNumber: UInt64 = 0
    /// The master that has the acknowledged sets, and the time of its last answer.
    private var leader: MasterID?
    /// The masters that run the current release.
    private var currentMasters: Set<MasterID> = []

    var isTargetCurrent: Bool { currentMasters.contains(target) }

    mutating func noteVersion(_ version: UInt16, of master: MasterID) {
        currentMasters.remove(master)
        if version >= Release.current.version { currentMasters.insert(master) }
    }
    private var answeredAt = Instant.zero
    /// The masters that were sent a report since their last refusal. They may have asked for all
    /// sets in an answer that was lost.
    private var contacted: Set<MasterID> = []

    package init(masters: [MasterID]) { contact = LeaderContact(masters: masters) }

    package var target: MasterID { contact.target }
    /// Whether a leader answers the reports.
    var hasLeader: Bool { leader != nil }
    var voters: [MasterID] { contact.voters }
    package var wakeTime: Instant { schedule.next }

    // MARK: news

    package mutating func noteChange(_ index: Int) { sets.noteChange(index) }
    /// The leader should hear from this disk at once.
    package mutating func expedite() { schedule.expedite() }

    mutating func beginDrop(_ order: UInt64) -> Bool { confirmations.beginDrop(order) }
    mutating func finishDrop(_ order: UInt64, isDone: Bool) {
        if confirmations.finishDrop(order, isDone: isDone) { expedite() }
    }
    mutating func finishCut(_ order: CutOrder) { if confirmations.finishCut(order) { expedite() } }
    mutating func found(_ end: CutOrder) { if confirmations.found(end) { expedite() } }

    // MARK: reports

    /// Whether to report now. Turns to another master if the last one has not answered at all.
    package mutating func isDue(isBusy: Bool, now: Instant) -> Bool {
        schedule.update(isActive: isBusy || sets.hasChanges, now: now)
        guard schedule.next <= now else { return false }
        let isAlive = target == leader && answeredAt > schedule.sentAt
        if schedule.isWaiting, !isAlive { contact.tryAnother() }
        return true
    }

    /// Chooses the number of the first report.
    mutating func start(after number: UInt64) { if lastNumber == 0 { lastNumber = number } }

    /// Returns the number and the sets of a report that the caller sends to `target`.
    package mutating func begin(
        now: Instant, _ state: (Int) -> SetReport
    ) -> (number: UInt64, sets: [SetReport]) {
        if let last = unanswered.last { sets.repeatSets(last.sets) }
        if schedule.isWaiting, now - answeredAt >= Limits.unheardTime { leader = nil }
        lastNumber += 1
        let isNew = contacted.insert(target).inserted
        let page =
            target == leader
            ? sets.changes(in: lastNumber, state)
            : sets.first(isNew ? Self.probedSets : ServerReport.fullPage, in: lastNumber, state)
        if unanswered.count == Self.lateAnswers { unanswered.removeFirst() }
        unanswered.append(
            Unanswered(
                number: lastNumber, master: target, sentAt: now, sets: page.indices,
                confirmations: confirmations))
        schedule.noteSent(toLeader: target == leader, now: now)
        return (lastNumber, page.sets)
    }

    // MARK: answers

    /// Adopts the membership in a master's orders. Returns false if it is not new.
    mutating func learn(_ masters: Membership) -> Bool { contact.learn(masters) }

    /// Takes orders of the leader. Returns true if they answer a report.
    package mutating func accept(
        _ number: UInt64, from master: MasterID, wantsAllSets: Bool, now: Instant
    ) -> Bool {
        if contact.follow(master) { schedule.restart(isImmediate: true, now: now) }
        let position = unanswered.firstIndex { $0.number == number && $0.master == master }
        guard let position else {
            if wantsAllSets {
                sets.listAll(from: lastNumber + 1)
                expedite()
            }
            return false
        }
        let report = unanswered[position]
        unanswered.removeFirst(position + 1)
        if wantsAllSets || master != leader { sets.listAll(from: number) }
        sets.acknowledge(report.sets, in: number)
        confirmations.remove(report.confirmations)
        (leader, answeredAt) = (master, now)
        contact.confirm()
        schedule.noteAnswer(after: now - report.sentAt, isLast: number == lastNumber, now: now)
        if sets.isListing || wantsAllSets || report.sets.count >= ServerReport.fullPage {
            expedite()
        }
        return true
    }

    /// A master has answered that it does not lead.
    package mutating func refuse(by master: MasterID, hint: MasterID?, now: Instant) {
        contacted.remove(master)
        if master == leader { leader = nil }
        guard master == target else { return }
        contact.turn(to: hint)
        schedule.restart(isImmediate: false, now: now)
    }

    /// The last connection with a master has closed.
    package mutating func lose(_ master: MasterID, now: Instant) {
        if master == leader { leader = nil }
        guard master == target else { return }
        // An idle disk reconnects first: the master may still lead.
        if schedule.isWaiting { contact.tryAnother() }
        schedule.restart(isImmediate: false, now: now)
    }

    /// The epoch of a set's last state, if the leader has acknowledged that state.
    func acknowledgedEpoch(_ index: Int) -> Epoch? { sets.acknowledgedEpoch(index) }
}
