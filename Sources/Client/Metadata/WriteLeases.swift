// The write leases of this client, with their allowances (V1, V8). Each volume has a gate, which
// counts the calls that are changing its files.
//
//   gate       event                                      next
//   open       the leader recalls the lease               draining: new calls wait
//   draining   no call is left, and the data is settled   closed: nothing is sent or journaled
//   closed     a file turns out to be dirty               draining
//   any        the lease is returned, or the drain fails  open
//
// Invariants:
//  1. A call that waits for a lease is not counted, so no drain waits for it.
//  2. A volume has one request in flight at most. A release covers all earlier requests, including
//     abandoned ones, but not that one.
//  3. A lease ends with its session.
//  4. A call passes only with a label that was read after the last conversion (V9).

package import Base
import ClientPure
import ClientSessions
import Platform
import Synchronization

/// The volume of a file, as of a number of conversions that this client has confirmed.
package struct VolumeLabel: Equatable {
    package let volume: VolumeID
    let epoch: Int

    package init(volume: VolumeID, epoch: Int) { (self.volume, self.epoch) = (volume, epoch) }
}

/// Held by a call from `Grants.enter` to `Grants.leave`.
package struct WritePass {
    package let volume: VolumeID
    package let barrier: BarrierNumber
    /// The allowance that was taken for the call.
    package let bytes: UInt64
    /// The leader has announced that it will recall the lease.
    package let precedesDrain: Bool
    fileprivate let session: SessionID
    /// As in `LeaseTerms`, and the room of owners that is reserved for the call.
    fileprivate(set) var tenure: OwnerRooms.Tenure?
    var charge = OwnerCharge.nothing

    fileprivate static let outside = WritePass(
        volume: .none, barrier: .none, bytes: 0, precedesDrain: false, session: .none)
}

final class WriteLeases: Sendable {
    enum Phase {
        case open, draining, closed
    }
    private struct Lease {
        let session: ClientSession
        let terms: LeaseTerms
        let grantedAt: Instant
        var allowance: VolumeUsage
        var usedAt: Instant

        /// New files also need recent sets, if the lease provides those.
        func covers(_ need: VolumeUsage) -> Bool {
            allowance.covers(need)
                && (need.files == 0 || terms.sets == nil || BootClock.now() - grantedAt < setsTime)
        }
    }
    private struct Gate {
        var granted: Lease?
        var phase = Phase.open
        var calls = 0
        /// The number of the request in flight.
        var request: UInt64?
        /// A recall of the lease is expected until this time.
        var drainExpectedUntil = Instant.zero

        var lease: Lease? { granted.flatMap { $0.session.isDead ? nil : $0 } }
        var isUnused: Bool { lease == nil && phase == .open && calls == 0 && request == nil }
    }
    private struct State {
        var gates: [VolumeID: Gate] = [:]
        /// All calls, including those outside volumes.
        var calls = 0
        var isRefreshing = false
        var lastRequest: UInt64 = 0
        /// A barrier may be waiting until then.
        var pauseEnd = Instant.zero

        subscript(volume: VolumeID) -> Gate {
            get { gates[volume] ?? Gate() }
            set { gates[volume] = newValue.isUnused ? nil : newValue }
        }
    }
    private enum Attempt<Value> {
        case done(Value)
        case wait
        case request
    }

    private static let idleTime = Interval.seconds(60)
    /// How long the sets of a lease are used for new files.
    private static let setsTime = Interval.seconds(5)
    /// A recall can overtake its grant by this much.
    private static let grantTime = Interval.milliseconds(50)

    private let masters: MasterSession
    private let state = Monitor(State())
    private let conversions = Atomic<Int>(0)
    private let hasHadLease = Atomic<Bool>(false)

    init(masters: MasterSession) { self.masters = masters }

    /// The epoch of a label. It must be read before the request that returns the label.
    var epoch: Int { conversions.load(ordering: .acquiring) }
    /// Whether a barrier may be waiting for this client, which a new open end would delay.
    var isPaused: Bool { state.withLock { $0.pauseEnd > .zero && $0.pauseEnd > BootClock.now() } }

    /// False if this client has never changed anything in a volume.
    var isUsed: Bool { hasHadLease.load(ordering: .acquiring) }
    func limitsOwners(in volume: VolumeID) -> Bool {
        state.withLock { $0[volume].lease?.terms.tenure != nil }
    }
    /// Whether this client has a lease whose allowance of files is limited.
    func limitsFiles(in volume: VolumeID) -> Bool {
        state.withLock { $0[volume].lease.map { $0.allowance.files != .max } ?? false }
    }

    // MARK: Calls

    /// Begins a call. It takes `need.bytes` from the allowance, and ensures that `need.files` are
    /// left. Returns nil if the label is outdated. Errors: quota, readOnly (a mirror), notFound
    /// (the volume is removed), interrupted, timedOut.
    func enter(_ label: VolumeLabel, need: VolumeUsage, _ deadline: Deadline) throws(FileError)
        -> WritePass?
    {
        let volume = label.volume
        return try obtain(volume, need, deadline) { state -> Attempt<WritePass?> in
            if state.isRefreshing { return .wait }
            guard label.epoch == epoch else { return .done(nil) }
            if volume == .none {
                state.calls += 1
                return .done(.outside)
            }
            var gate = state[volume]
            guard gate.phase == .open else { return .wait }
            guard let lease = gate.lease, lease.covers(need) else { return .request }
            let now = BootClock.now()
            gate.granted?.allowance = lease.allowance - VolumeUsage(bytes: need.bytes)
            gate.granted?.usedAt = now
            gate.calls += 1
            state.calls += 1
            state[volume] = gate
            return .done(
                WritePass(
                    volume: volume, barrier: lease.terms.barrier, bytes: need.bytes,
                    precedesDrain: now < gate.drainExpectedUntil, session: lease.session.id,
                    tenure: lease.terms.tenure))
        }
    }

    /// Ends a call. `unused` bytes of its allowance are given back.
    func leave(_ pass: WritePass, unused: UInt64 = 0) {
        let isAwaited = state.withLock { state -> Bool in
            state.calls -= 1
            guard pass.volume != .none else { return state.isRefreshing }
            var gate = state[pass.volume]
            gate.calls -= 1
            if let lease = gate.granted, lease.session.id == pass.session {
                gate.granted?.allowance = lease.allowance + VolumeUsage(bytes: unused)
            }
            state[pass.volume] = gate
            return state.isRefreshing || gate.phase != .open
        }
        if isAwaited { state.wakeAll() }
    }

    /// Ensures the lease for writes that were accepted earlier, possibly in another session.
    /// Returns its barrier. Errors as `enter`, except quota.
    @discardableResult func hold(_ volume: VolumeID, _ deadline: Deadline) throws(FileError)
        -> BarrierNumber
    {
        try obtain(volume, .zero, deadline) { state -> Attempt<BarrierNumber> in
            let gate = state[volume]
            guard gate.phase != .closed else { return .wait }
            return gate.lease.map { .done($0.terms.barrier) } ?? .request
        }
    }

    /// Repeats `attempt` until it is done. The attempt after a grant precedes any recall of it.
    private func obtain<Value>(
        _ volume: VolumeID, _ need: VolumeUsage, _ deadline: Deadline,
        _ attempt: (inout State) -> Attempt<Value>
    ) throws(FileError) -> Value {
        while true {
            var number: UInt64 = 0
            let found = try state.wait(deadline) { state -> Value?? in
                switch attempt(&state) {
                case .done(let value): return .some(.some(value))
                case .wait: return nil
                case .request:
                    guard state[volume].request == nil else { return nil }
                    state.lastRequest += 1
                    number = state.lastRequest
                    state[volume].request = number
                    return .some(nil)
                }
            }
            if let found { return found }
            let reply = Result { () throws(FileError) in
                try request(.acquire(volume, number: number, need: need), deadline)
            }
            let taken = state.update { state -> Value? in
                state[volume].request = nil
                guard case .success(let (grant, session)?) = reply else { return nil }
                hasHadLease.store(true, ordering: .releasing)
                Self.add(grant, number, in: session, to: &state)
                return if case .done(let value) = attempt(&state) { .some(value) } else { nil }
            }
            if let taken { return taken }
            _ = try reply.get()
        }
    }

    /// Returns nil if the session has ended. The request does not wait for the journal.
    private func request(_ change: VolumeChange, _ deadline: Deadline) throws(FileError)
        -> (WriteLease, ClientSession)?
    {
        let session = try masters.session(deadline)
        return try session.unlessEnded { () throws(FileError) in
            let reply = try masters.send(.volume(change), in: session, deadline)
            guard case .leased(let grant) = try reply.annotatedOutcome().outcome else { throw .io }
            return (grant, session)
        }
    }

    private static func add(
        _ grant: WriteLease, _ number: UInt64, in session: ClientSession, to state: inout State
    ) {
        guard !session.isDead else { return }
        let sets = grant.goal == 0 ? nil : grant.sets.map(\.configuration.set)
        let (old, now) = (state[grant.volume].lease, BootClock.now())
        var terms = LeaseTerms(barrier: grant.barrier, sets: sets)
        if grant.limitsOwners {
            terms.tenure = old?.terms.tenure ?? OwnerRooms.Tenure(of: grant.volume, number: number)
        }
        state[grant.volume].granted = Lease(
            session: session, terms: terms, grantedAt: now,
            allowance: (old?.allowance ?? .zero) + grant.allowance, usedAt: now)
        if state.gates.values.allSatisfy({ $0.phase == .open }) { state.pauseEnd = .zero }
    }

    // MARK: The journal

    /// The terms under which a change may enter the journal now, or nil. The caller keeps the
    /// journal locked until it has appended the change, so a drain cannot miss it.
    func admit(_ need: LeaseNeed, in session: ClientSession, hasPass: Bool) -> LeaseTerms? {
        state.withLock { state in
            let gate = state[need.volume]
            let hasBegun = hasPass || need.kind == .continuation
            guard gate.phase == .open || gate.phase == .draining && hasBegun,
                let lease = gate.lease, lease.session === session,
                lease.covers(VolumeUsage(files: need.files))
            else { return nil }
            state.gates[need.volume]?.granted?.usedAt = BootClock.now()
            return lease.terms
        }
    }
    /// Accounts for the inodes of an admitted change.
    func spend(_ need: LeaseNeed) {
        guard need.files > 0 else { return }
        state.withLock { state in
            guard let left = state[need.volume].granted?.allowance else { return }
            state[need.volume].granted?.allowance = left - VolumeUsage(files: need.files)
        }
    }

    // MARK: Returning leases

    /// The volumes with a lease; with `isIdle`, only those that were not used for a minute.
    func volumes(isIdle: Bool) -> [VolumeID] {
        let oldest = BootClock.now() + Self.idleTime * -1
        return state.withLock { state in
            state.gates = state.gates.filter { !$1.isUnused }
            return state.gates.filter { _, gate in
                gate.lease.map { !isIdle || gate.calls == 0 && $0.usedAt < oldest } ?? false
            }.keys.sorted()
        }
    }

    /// Notes that the leader is preparing a barrier.
    func expectDrain(of volume: VolumeID) {
        state.withLock { $0[volume].drainExpectedUntil = BootClock.now() + Limits.barrierFlush }
    }

    /// Makes new calls wait until `set(.open)`. If there is no lease to drain, it closes the gate
    /// and returns the result of `surrender`.
    func beginDrain(_ volume: VolumeID) -> UInt64? {
        state.wait(atMost: Self.grantTime) {
            $0[volume].lease == nil && $0[volume].request != nil ? nil : ()
        }
        return state.withLock { state in
            state.pauseEnd = BootClock.now() + Limits.barrierPause
            let isHeld = state[volume].lease != nil
            state[volume].phase = isHeld ? .draining : .closed
            return isHeld ? nil : Self.surrender(volume, &state)
        }
    }
    func awaitCalls(in volume: VolumeID, _ deadline: Deadline) throws(FileError) {
        try state.wait(deadline) { $0[volume].calls == 0 ? () : nil }
    }
    func set(_ phase: Phase, of volume: VolumeID) { state.update { $0[volume].phase = phase } }

    /// Drops the lease. Returns the last request that its release must cover.
    func surrender(_ volume: VolumeID) -> UInt64 { state.withLock { Self.surrender(volume, &$0) } }
    private static func surrender(_ volume: VolumeID, _ state: inout State) -> UInt64 {
        state[volume].drainExpectedUntil = .zero
        state[volume].granted = nil
        return state[volume].request.map { $0 - 1 } ?? state.lastRequest
    }

    /// Runs `drain` while no call is changing any file. If it succeeds, all labels are outdated.
    func refresh(_ deadline: Deadline, _ drain: () throws(FileError) -> Void) throws(FileError) {
        state.withLock { $0.isRefreshing = true }
        defer { state.update { $0.isRefreshing = false } }
        try state.wait(deadline) { $0.calls == 0 ? () : nil }
        try drain()
        conversions.add(1, ordering: .releasing)
    }
}
