// The barriers that the leader is preparing (V2), and the recalls of write leases.
//
//   phase      event                                              next
//   flushing   every holder has flushed or left                   pausing: grants are withheld
//   pausing    nothing blocks the barrier                         ready: the change is proposed
//   any        the phase's deadline passes                        over: the change is proposed, and
//                                                                 fails with the cause when applied
//
// This state is not replicated. The state machine checks every barrier again at apply time.

import Base
import Consensus
import FileTree
import Wire

struct Barriers: Sendable {
    /// The request, the snapshot schedule or the coded volume that needs a barrier.
    enum Owner: Hashable, Sendable {
        case request(SessionID, RequestNumber)
        case schedule(VolumeID)
        case cold(VolumeID)
    }
    private enum Phase: Equatable, Sendable {
        /// The barrier waits for these holders of write leases to confirm a flush.
        case flushing(Set<Holder>)
        /// New write leases are withheld, and existing ones are recalled. The barrier also waits
        /// for the log entries up to the tag `after`, which may still grant leases.
        case pausing(after: PaxosTag)
        case ready, over
    }
    private struct Holder: Hashable, Sendable {
        var session: SessionID
        var volume: VolumeID
    }
    private struct Attempt: Keyed, Sendable {
        struct Key: Comparable, Sendable {
            var volume: VolumeID
            var number: UInt64
            static func < (left: Key, right: Key) -> Bool {
                (left.volume, left.number) < (right.volume, right.number)
            }
        }
        let key: Key
        let owner: Owner
        var phase: Phase
        var deadline: Instant
        /// A session that had not answered its recall when the deadline passed.
        var lateSession: SessionID?

        var delays: Bool { phase != .ready && phase != .over }
        var withholds: Bool {
            if case .pausing = phase { true } else { phase == .ready }
        }
        func awaitedSession(_ tree: FileTree) -> SessionID? {
            tree.leases(within: key.volume).first { lease in
                guard case .flushing(let holders) = phase else { return true }
                return holders.contains(Holder(session: lease.session, volume: lease.volume))
            }?.session
        }
    }
    /// An unanswered recall is sent again after this time.
    private static let repetition = Interval.milliseconds(150)

    /// The barriers in preparation, by volume and by owner.
    private var attempts = OrderedTable<Attempt>()
    private var keys: [Owner: Attempt.Key] = [:]
    private var lastNumber: UInt64 = 0
    /// The write leases that are recalled because another request needs their quota allowances.
    private var wanted: [SessionID: Set<VolumeID>] = [:]
    private var sent: [SessionID: Instant] = [:]
    /// The sessions with a new recall, whose polls the leader must answer.
    private var unnotified: [SessionID] = []
    /// A counter that rises whenever a request parked behind a barrier may be able to resume.
    private(set) var releases: UInt64 = 0

    var wakeTime: Instant { attempts.lazy.map { $0.deadline }.min() ?? Instant(nanoseconds: .max) }
    var isIdle: Bool { attempts.isEmpty && unnotified.isEmpty }
    var sessions: [SessionID] { (Array(wanted.keys) + sent.keys).sorted() }
    /// The owners whose change can be proposed.
    var prepared: [Owner] { attempts.filter { !$0.delays }.map { $0.owner } }

    func contains(_ owner: Owner) -> Bool { keys[owner] != nil }
    /// Whether the owner's change must not be proposed yet.
    func delays(_ owner: Owner) -> Bool { keys[owner].flatMap { attempts[$0] }?.delays == true }
    func withholds(_ volume: VolumeID, _ tree: FileTree) -> Bool {
        covering(volume, tree).contains { $0.withholds }
    }
    /// Makes a refusal name the client that delayed the barrier. The state machine names the first
    /// holder of a lease, which may have answered in time.
    func attributed(_ outcome: Outcome, of owner: Owner) -> Outcome {
        guard case .refused(let refusal) = outcome, refusal.cause == .leaseHeld,
            let key = keys[owner], let late = attempts[key]?.lateSession
        else { return outcome }
        return .refused(Refusal(.leaseHeld, late.rawValue))
    }
    /// The barriers of the volume and of those that enclose it.
    private func covering(_ volume: VolumeID, _ tree: FileTree) -> [Attempt] {
        guard !attempts.isEmpty else { return [] }
        return tree.volumes.enclosing(volume).flatMap { outer -> [Attempt] in
            attempts.elements(from: Attempt.Key(volume: outer, number: 0))
                .prefix { $0.key.volume == outer }
        }
    }

    // MARK: Attempts

    /// Starts to prepare a barrier, unless the owner already has one.
    mutating func begin(_ owner: Owner, in volume: VolumeID, _ tree: FileTree, now: Instant) {
        guard !contains(owner) else { return }
        let holders = tree.leases(within: volume).map {
            Holder(session: $0.session, volume: $0.volume)
        }
        lastNumber += 1
        let key = Attempt.Key(volume: volume, number: lastNumber)
        keys[owner] = key
        attempts.insert(
            Attempt(
                key: key, owner: owner, phase: .flushing(Set(holders)),
                deadline: now + Limits.barrierFlush))
        notify(holders.map(\.session))
    }
    mutating func finish(_ owner: Owner) {
        guard let key = keys.removeValue(forKey: owner) else { return }
        attempts.remove(key)
        releases += 1
    }
    mutating func confirmFlush(of volume: VolumeID, by session: SessionID, _ tree: FileTree) {
        for attempt in covering(volume, tree) {
            guard case .flushing(var holders) = attempt.phase else { continue }
            holders.remove(Holder(session: session, volume: volume))
            attempts.update(attempt.key) { $0.phase = .flushing(holders) }
        }
    }

    /// Advances each barrier. The tags name the last proposed and the last applied log entry.
    mutating func advance(_ tree: FileTree, proposed: PaxosTag, applied: PaxosTag, now: Instant) {
        let pauseEnd = now + Limits.barrierPause
        for attempt in attempts {
            switch attempt.phase {
            // Drop a timed-out barrier that no request or schedule has finished.
            case .over where now >= attempt.deadline: finish(attempt.owner)
            case _ where now >= attempt.deadline:
                attempts.update(attempt.key) { $0.lateSession = attempt.awaitedSession(tree) }
                attempts.update(attempt.key) { ($0.phase, $0.deadline) = (.over, pauseEnd) }
                releases += 1
            case .flushing(let holders):
                // Wait until every holder has flushed, released its lease, or been fenced.
                guard
                    !holders.contains(where: {
                        tree.leases.lease(of: $0.session, in: $0.volume) != nil
                    })
                else { continue }
                attempts.update(attempt.key) {
                    ($0.phase, $0.deadline) = (.pausing(after: proposed), pauseEnd)
                }
                notify(tree.leases(within: attempt.key.volume).map(\.session))
            case .pausing(let last):
                guard applied >= last, tree.obstacle(toBarrierOf: attempt.key.volume) == nil else {
                    continue
                }
                attempts.update(attempt.key) { $0.phase = .ready }
                releases += 1
            case .ready, .over: break
            }
        }
    }

    // MARK: Recalls

    mutating func recallAllowances(in volume: VolumeID, _ tree: FileTree) {
        for lease in tree.leases(within: volume) where lease.reserved != .zero {
            if wanted[lease.session, default: []].insert(lease.volume).inserted {
                notify([lease.session])
            }
        }
    }
    mutating func noteRelease(of volume: VolumeID, by session: SessionID) {
        wanted[session]?.remove(volume)
        if wanted[session]?.isEmpty == true { wanted[session] = nil }
    }
    mutating func end(_ session: SessionID) { (wanted[session], sent[session]) = (nil, nil) }

    mutating func notify(_ sessions: [SessionID]) {
        for session in sessions { sent[session] = nil }
        unnotified += sessions
    }
    mutating func takeUnnotified() -> [SessionID] { exchange(&unnotified, with: []) }

    /// The volume recalls that the session has not answered yet.
    func recalls(of session: SessionID, _ tree: FileTree) -> [VolumeRecall] {
        var recalls: [VolumeRecall] = tree.leases.leases(of: session).compactMap { lease in
            if withholds(lease.volume, tree) || wanted[session]?.contains(lease.volume) == true {
                return VolumeRecall(.release, lease.volume.rawValue)
            }
            let holder = Holder(session: session, volume: lease.volume)
            let isAwaited = covering(lease.volume, tree).contains {
                if case .flushing(let holders) = $0.phase {
                    holders.contains(holder)
                } else {
                    false
                }
            }
            return isAwaited ? VolumeRecall(.flush, lease.volume.rawValue) : nil
        }
        for conversion in tree.conversions.awaiting(session) {
            recalls.append(VolumeRecall(.refresh, conversion.number))
        }
        return recalls
    }
    /// Returns the session's unanswered recalls if one is new or a resend is due; otherwise none.
    mutating func takeRecalls(of session: SessionID, _ tree: FileTree, now: Instant)
        -> [VolumeRecall]
    {
        if let last = sent[session], now - last < Self.repetition { return [] }
        let recalls = recalls(of: session, tree)
        sent[session] = recalls.isEmpty ? nil : now
        return recalls
    }
}
