// A model of the voiding of write permits (V10, V24). A client keeps its first permit for a chunk.
// Once a later snapshot is readable, the chunk's primary must refuse that permit. Without faults,
// the primary must still accept the permit of another tenant.

package struct PermitState: RuleState {
    package enum Rule: CaseIterable, Sendable {
        case readerAwaitsReceipt, unconfirmedSetStays, followsMoves, gapVoidsAll
        case newLeaderVoidsAll, noticeNamesSessions
    }
    private struct Notice: Hashable {
        var previous: Int
        var last: Int
        var namesClient: Bool
    }
    private struct Leader: Hashable {
        var horizon = 0
        var lastVoid = 0
        var sent = 0
        var receipt = 0
        /// The ledger has the client's session, and the chunk's set.
        var hasSession = false
        var hasSet = false
        /// The time that the set must confirm for the newest snapshot.
        var wait = 0
    }
    private struct Primary: Hashable {
        var floor = 0
        var client = 0
        var lastNotice = 0
        /// A server gets a notice before it serves.
        var isServing = false
    }
    private static let faultLimit = 2
    private static let snapshotLimit = 2

    private let broken: Rule?
    private var leader = Leader()
    private var primary = Primary(isServing: true)
    private var notice: Notice?
    private var time = 1
    /// The start of the client's permit.
    private var permit: Int?
    private var hasMoved = false
    private var snapshots = 0
    private var faults = 0

    package init(without rule: Rule?) { broken = rule }

    /// Whether the newest snapshot is readable.
    package var isGoal: Bool { snapshots > 0 && leader.receipt >= max(leader.horizon, leader.wait) }

    package var fault: String? {
        if let permit, isGoal, primary.isServing, permit > max(primary.floor, primary.client) {
            return "a permit can change a readable snapshot"
        }
        return faults == 0 && primary.floor > 0 ? "another tenant's permit is void" : nil
    }

    package var successors: [(action: String, state: Self)] {
        var all = step("the client gets a permit", if: permit == nil && snapshots == 0) {
            $0.permit = max(time, leader.lastVoid + 1)
            ($0.leader.hasSession, $0.leader.hasSet) = (true, true)
        }
        all += step("the file moves to a new volume", if: permit != nil && snapshots == 0) {
            $0.hasMoved = true
        }
        all += step("a snapshot is taken", if: snapshots < Self.snapshotLimit) { $0.passBarrier() }
        let isBehind = !primary.isServing || primary.lastNotice != leader.lastVoid
        all += step("the leader sends a notice", if: notice == nil && isBehind) {
            let previous = max(leader.sent, leader.horizon)
            $0.notice = Notice(
                previous: previous, last: leader.lastVoid, namesClient: leader.lastVoid > previous)
            $0.leader.sent = leader.lastVoid
        }
        all += step("the notice arrives") { $0.deliver() }
        all += step("a receipt arrives", if: primary.isServing) {
            $0.leader.receipt = primary.lastNotice
            if leader.wait > 0, primary.lastNotice >= leader.wait { $0.leader.hasSet = false }
        }
        return faults < Self.faultLimit ? all + faultSteps : all
    }

    private var faultSteps: [(action: String, state: Self)] {
        var all = step("the notice is lost", if: notice != nil) { $0.notice = nil }
        all += step("the primary restarts") { ($0.primary, $0.notice) = (Primary(), nil) }
        all += step("the leader changes") {
            let horizon = broken == .newLeaderVoidsAll ? 0 : time + 1
            ($0.leader, $0.time) = (Leader(horizon: horizon, lastVoid: horizon), time + 1)
        }
        for index in all.indices { all[index].state.faults += 1 }
        return all
    }

    private mutating func passBarrier() {
        (time, snapshots, leader.wait) = (time + 1, snapshots + 1, 0)
        if hasMoved, broken == .followsMoves { return }
        if leader.hasSession { (leader.lastVoid, leader.hasSession) = (time, false) }
        if leader.hasSet, broken != .readerAwaitsReceipt { leader.wait = leader.lastVoid }
        if broken == .unconfirmedSetStays { leader.hasSet = false }
    }

    private mutating func deliver() {
        guard let notice = notice.take() else { return }
        if broken == .noticeNamesSessions {
            primary.floor = max(primary.floor, notice.last)
        } else {
            if notice.previous != primary.lastNotice, broken != .gapVoidsAll {
                primary.floor = max(primary.floor, notice.previous)
            }
            if notice.namesClient { primary.client = max(primary.client, notice.last) }
        }
        (primary.lastNotice, primary.isServing) = (notice.last, true)
    }
}
