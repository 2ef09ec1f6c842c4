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
    /// The request or the snapshot schedule that needs a barrier.
    enum Owner: Hashable, Sendable {
        case request(SessionID, RequestNumber)
        case schedule(VolumeID)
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
    private struct Attempt: Sendable {
        let owner: Owner
        let volume: VolumeID
        var phase: Phase
        var deadline: Instant

        var withholds: Bool {
            if case .pausing = phase { true } else { phase == .ready }
        }
    }
    /// An unanswered recall is sent again after this time.
    private static let repetition = Interval.milliseconds(150)

    /// The barriers in preparation, in order of arrival.
    private var attempts: [Attempt] = []
    /// The write leases that are recalled because another request needs their quota allowances.
    private var wanted: [SessionID: Set<VolumeID>] = [:]
    private var sent: [SessionID: Instant] = [:]
    /// The sessions with a new recall, whose polls the leader must answer.
    private var unnotified: [SessionID] = []
    /// A counter that rises whenever a request parked behind a barrier may be able to resume.
    private(set) var releases: UInt64 = 0

    var wakeTime: Instant { attempts.map(\.deadline).min() ?? Instant(nanoseconds: .max) }
    var isIdle: Bool { attempts.isEmpty && unnotified.isEmpty }
    var sessions: [SessionID] { (Array(wanted.keys) + sent.keys).sorted() }
    var schedules: [VolumeID] {
        attempts.compactMap { if case .schedule(let volume) = $0.owner { volume } else { nil } }
    }

    /// Whether the owner's change must not be proposed yet.
    func delays(_ owner: Owner) -> Bool {
        attempts.contains { $0.owner == owner && $0.phase != .ready && $0.phase != .over }
    }
    func withholds(_ volume: VolumeID, _ tree: FileTree) -> Bool {
        attempts.contains { $0.withholds && tree.volumes.covers($0.volume, volume) }
    }

    // MARK: Attempts

    /// Starts to prepare a barrier, unless the owner already has one.
    mutating func begin(_ owner: Owner, in volume: VolumeID, _ tree: FileTree, now: Instant) {
        guard !attempts.contains(where: { $0.owner == owner }) else { return }
        let holders = tree.leases(within: volume).map {
            Holder(session: $0.session, volume: $0.volume)
        }
        attempts.append(
            Attempt(
                owner: owner, volume: volume, phase: .flushing(Set(holders)),
                deadline: now + Limits.barrierFlush))
        notify(holders.map(\.session))
    }
    mutating func finish(_ owner: Owner) {
        guard let index = attempts.firstIndex(where: { $0.owner == owner }) else { return }
        attempts.remove(at: index)
        releases += 1
    }
    mutating func confirmFlush(of volume: VolumeID, by session: SessionID) {
        for index in attempts.indices {
            guard case .flushing(var holders) = attempts[index].phase else { continue }
            holders.remove(Holder(session: session, volume: volume))
            attempts[index].phase = .flushing(holders)
        }
    }

    /// Advances each barrier. The tags name the last proposed and the last applied log entry.
    mutating func advance(_ tree: FileTree, proposed: PaxosTag, applied: PaxosTag, now: Instant) {
        // Drop timed-out barriers that no request or schedule has finished.
        attempts.removeAll { $0.phase == .over && now >= $0.deadline }
        for (index, attempt) in attempts.enumerated() {
            switch attempt.phase {
            case _ where now >= attempt.deadline:
                (attempts[index].phase, attempts[index].deadline) = (
                    .over, now + Limits.barrierPause
                )
                releases += 1
            case .flushing(let holders):
                // Wait until every holder has flushed, released its lease, or been fenced.
                guard
                    !holders.contains(where: {
                        tree.leases.lease(of: $0.session, in: $0.volume) != nil
                    })
                else { continue }
                attempts[index].phase = .pausing(after: proposed)
                attempts[index].deadline = now + Limits.barrierPause
                notify(tree.leases(within: attempt.volume).map(\.session))
            case .pausing(let last):
                guard applied >= last, tree.obstacle(toBarrierOf: attempt.volume) == nil else {
                    continue
                }
                attempts[index].phase = .ready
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
            let isAwaited = attempts.contains {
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
