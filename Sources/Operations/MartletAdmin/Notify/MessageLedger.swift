// Decides which receiver is told what, and when (decision 0080). A pure value.
//
// Every change of a finding gets the next *revision*, and each receiver's account has the last
// revision that it was told. A message is derived from the difference, so there is no queue that
// could grow, and a receiver that was unreachable gets one message with all that it has missed.
//
// Invariants:
//  1. The encoding changes only with a finding or an attempt, so a quiet cell stores nothing.
//  2. No account depends on another, so a failing receiver delays no other.

package import Base

package struct MessageLedger: Listed {
    private struct Account: Listed {
        var delivery: DeliveryStatus
        /// The revisions when the receiver was added, and of the last attempt and success.
        var joined: UInt64
        var tried: UInt64 = 0
        var told: UInt64 = 0
        var testsTold: UInt32 = 0
        var failures: UInt8 = 0
        /// The end of the wait after a failure, or for further findings; nil if nothing waits.
        var notBefore: Timestamp?
        var lastNews = Timestamp.zero
        var lastSummary: Timestamp

        static let fields = Fields(
            Self.init(
                delivery:joined:tried:told:testsTold:failures:notBefore:lastNews:lastSummary:),
            Field(\Self.delivery), Field(\Self.joined), Field(\Self.tried), Field(\Self.told),
            Field(\Self.testsTold), Field(\Self.failures), Field(\Self.notBefore),
            Field(\Self.lastNews), Field(\Self.lastSummary))
    }
    private struct Suspect: Hashable {
        let code: String
        let key: UInt32
    }

    /// A warning counts once it has been present for this time in total.
    private static let hold = Interval.seconds(20)
    /// A warning that has not counted yet is forgotten after this absence.
    private static let suspicion = Interval.seconds(300)
    /// The consequences of a fault appear within this time, and join its message.
    private static let gathering = Interval.seconds(10)
    /// The least time between two messages, unless a finding has turned critical.
    private static let spacing = Interval.seconds(60)
    private static let longestRetry = Interval.seconds(900)
    private static let week = Interval.seconds(7 * 86_400)
    /// Keeps the encoding within `SenderRecord.ledgerLength`.
    private static let markLimit = 1_536

    private var revision: UInt64 = 0
    private var histories: [FindingHistory] = []
    private var accounts: [Account] = []
    /// These three are not encoded, so a successor begins to count again.
    private var suspects: [Suspect: (present: Interval, seen: Timestamp)] = [:]
    private var observation = Observation([])
    private var observed = Timestamp.zero

    package init() {}
    private init(revision: UInt64, histories: [FindingHistory], accounts: [Account]) {
        (self.revision, self.histories, self.accounts) = (revision, histories, accounts)
    }
    package static let fields = Fields(
        Self.init(revision:histories:accounts:), Field(\Self.revision), Field(\Self.histories),
        Field(\Self.accounts, atMost: Receiver.limit))

    package var deliveries: [DeliveryStatus] { accounts.map(\.delivery) }
    /// Whether a finding has begun and not ended.
    package var hasOpenFinding: Bool { histories.contains { $0.end == nil } }
    /// The time at which the last finding ended; nil if one is open, or if there has been none.
    package var quietSince: Timestamp? { hasOpenFinding ? nil : histories.compactMap(\.end).max() }

    // MARK: Findings

    /// Opens and closes accounts. What was told to receivers that are all gone counts for nothing.
    package mutating func admit(_ receivers: [Receiver], now: Timestamp) {
        accounts.removeAll { account in
            !receivers.contains { $0.number == account.delivery.receiver }
        }
        if accounts.isEmpty { self = MessageLedger() }
        for receiver in receivers where index(of: receiver.number) == nil {
            let delivery = DeliveryStatus(receiver: receiver.number)
            accounts.append(Account(delivery: delivery, joined: revision, lastSummary: now))
        }
        // The clock may have been set back, or the previous sender's may have been ahead.
        for index in accounts.indices {
            accounts[index].lastSummary = min(accounts[index].lastSummary, now)
            accounts[index].lastNews = min(accounts[index].lastNews, now)
            accounts[index].notBefore = accounts[index].notBefore.map {
                min($0, now + Self.longestRetry)
            }
        }
    }

    package mutating func observe(_ new: Observation, now: Timestamp) {
        observation = new
        defer { observed = now }
        let next = revision + 1
        var hasChanged = false
        for index in histories.indices where !new.muted.contains(histories[index].code) {
            let finding = new.findings.first { [code = histories[index].code] in $0.code == code }
            guard finding != nil || !new.isPartial else { continue }
            if histories[index].follow(finding, revision: next, now: now) { hasChanged = true }
        }
        suspects = suspects.filter { (.zero..<Self.suspicion).contains(now - $0.value.seen) }
        // A critical finding takes the warnings along, which usually name its cause.
        let isUrgent = new.findings.contains { $0.isCritical && !history(of: $0.code).isCritical }
        for finding in new.findings {
            var history = history(of: finding.code)
            let room = Self.markLimit - histories.reduce(0) { $0 + $1.marks.count }
            let keys = history.untoldKeys(of: finding, room: room)
            let candidates = keys.map { Suspect(code: finding.code, key: $0) }
            guard count(candidates, now: now) >= Self.hold || isUrgent, !keys.isEmpty else {
                continue
            }
            for candidate in candidates { suspects[candidate] = nil }
            history.add(keys, of: finding, revision: next, now: now)
            histories = histories.filter { $0.code != finding.code } + [history]
            hasChanged = true
        }
        guard hasChanged else { return }
        revision = next
        for index in accounts.indices where accounts[index].notBefore == nil {
            accounts[index].notBefore = max(
                now + Self.gathering, accounts[index].lastNews + Self.spacing)
        }
    }

    /// Counts a sighting of each, and returns the longest presence.
    private mutating func count(_ seen: [Suspect], now: Timestamp) -> Interval {
        var longest = Interval.zero
        for suspect in seen {
            // A finding that the last check lacked has been present for an unknown, short time.
            let present = suspects[suspect].map {
                $0.present + ($0.seen == observed ? now - $0.seen : Self.hold / 4)
            }
            suspects[suspect] = (present ?? .zero, now)
            longest = max(longest, present ?? .zero)
        }
        return longest
    }

    private func history(of code: String) -> FindingHistory {
        histories.first { $0.code == code } ?? FindingHistory(code: code)
    }
    private func index(of receiver: UInt32) -> Int? {
        accounts.firstIndex { $0.delivery.receiver == receiver }
    }

    // MARK: Messages

    /// The message that is due for a receiver, if any.
    package func bulletin(for receiver: Receiver, now: Timestamp) -> Bulletin? {
        guard let account = index(of: receiver.number).map({ accounts[$0] }) else { return nil }
        let untold = histories.filter {
            $0.revisions.changed > max(account.told, $0.end == nil ? 0 : account.joined)
        }
        let isTest = receiver.tests != account.testsTold
        let isSummary = now - account.lastSummary >= Self.week
        let isUrgent =
            receiver.tests != account.delivery.tests
            || untold.contains { $0.revisions.turnedCritical > account.tried }
        guard !untold.isEmpty || isTest || isSummary, isUrgent || now >= account.notBefore ?? now
        else { return nil }
        return Bulletin(
            receiver: receiver, revision: revision, isTest: isTest, isSummary: isSummary,
            items: untold.map { Bulletin.Item($0, told: account.told, observation) }
                .sorted { $0.rank < $1.rank }, observation: observation)
    }

    /// Records an attempt of `host`. `failure` is nil if it has succeeded.
    package mutating func finish(
        _ bulletin: Bulletin, failure: String?, host: String, now: Timestamp
    ) {
        guard let index = index(of: bulletin.receiver.number) else { return }
        var account = accounts[index]
        defer { accounts[index] = account }
        account.tried = bulletin.revision
        account.delivery.tests = bulletin.receiver.tests
        account.delivery.host = host.clipped(to: DeliveryStatus.textLength)
        account.delivery.failure = failure?.clipped(to: DeliveryStatus.textLength)
        guard failure == nil else {
            account.notBefore = now + min(.seconds(10 << account.failures), Self.longestRetry)
            account.failures = min(account.failures, 8) + 1
            return
        }
        (account.told, account.testsTold) = (bulletin.revision, bulletin.receiver.tests)
        (account.failures, account.delivery.succeeded) = (0, now)
        if bulletin.isSummary { account.lastSummary = now }
        if !bulletin.items.isEmpty { account.lastNews = now }
        account.notBefore = bulletin.revision == revision ? nil : account.lastNews + Self.spacing
    }
}
