// The leases of directories (K17). A change waits until each lease on what it touches is returned
// or has expired.
//
//   the client                            the leader
//   requests a lease                      registers it at once, and replies once all earlier
//                                         proposals are applied
//   has polled within `Limits.shareTerm`  delays changes, and recalls the lease in its next reply
//   returns the lease, or falls silent    lets the changes proceed
//   downgrades a delegation               delays the changes of other sessions while the client's
//                                         kernel may cache the directory
//
// Invariants:
//  1. Each reply to a poll lists all recalled leases, so a client that was silent learns of them
//     before it relies on a lease again.
//  2. A new leader knows no leases. It delays all changes until every older session has confirmed
//     that it has none from an earlier leader, or until those have expired.

import Base
import Wire

struct DirectoryLeases: Sendable {
    private struct Lease: Sendable {
        var session: SessionID
        /// The sequence number of the client's request for the lease.
        var number: UInt64
    }
    private struct Holder: Sendable {
        /// The client's leases expire at this time unless it polls again.
        var until: Instant
        /// Whether all leases of the client come from this leader.
        var isCurrent = false
        /// When a reply last listed the recalls. Only such a reply renews the leases at the client.
        var listed = Instant.zero
        var directories: Set<InodeID> = []
        /// The leased directories that the client has been asked to return.
        var recalled: Set<InodeID> = []
    }
    /// The safety margin for a client whose clock runs slower than the leader's.
    private static let margin = Limits.shareTerm / 20

    /// The number by which clients identify this leadership.
    let term: UInt64
    private var leases: [InodeID: [Lease]] = [:]
    private var holders: [SessionID: Holder] = [:]
    private var kernelLeases: [InodeID: (session: SessionID, until: Instant)] = [:]
    private var nextSweep = Instant.zero
    /// A counter that rises whenever a lease may have ended.
    private(set) var releases: UInt64 = 0
    /// The sessions that may still hold leases from an earlier leader, and when those leases end.
    private(set) var inherited: Set<SessionID>
    let inheritedUntil: Instant

    init(term: UInt64, older: [SessionID], now: Instant) {
        self.term = term
        inherited = Set(older)
        inheritedUntil = now + Limits.shareTerm + Self.margin
    }

    /// Extends a client's leases when it polls. `term` names the leadership that granted them.
    mutating func renew(_ session: SessionID, term: UInt64, now: Instant) {
        var holder = holders[session] ?? Holder(until: now)
        holder.until = now + Limits.shareTerm + Self.margin
        holder.isCurrent = term == self.term
        if holder.isCurrent { inherited.remove(session) }
        holders[session] = holder
    }
    mutating func noteListing(for session: SessionID, now: Instant) {
        holders[session]?.listed = now
    }
    /// Whether other replies to its polls could let the session's leases expire.
    func needsListing(_ session: SessionID, now: Instant) -> Bool {
        hasLeases(session) && now - (holders[session]?.listed ?? now) >= Limits.sharePark
    }
    func isCurrent(for session: SessionID) -> Bool { holders[session]?.isCurrent ?? false }
    /// The sessions that have polled, in ascending order.
    var sessions: [SessionID] { holders.keys.sorted() }
    /// The kernel of a restarted mount may still rely on a lease from an earlier leader.
    mutating func supersede(_ old: SessionID, by session: SessionID) {
        if inherited.contains(old), !isCurrent(for: session) { inherited.insert(session) }
    }
    /// These sessions have been silent for so long that no lease of an earlier leader remains.
    mutating func forgetInherited(_ sessions: [SessionID]) { inherited.subtract(sessions) }
    /// Removes all leases of a session that has ended.
    mutating func end(_ session: SessionID) {
        inherited.remove(session)
        remove([], through: .max, of: session)
        holders[session] = nil
    }

    /// Registers a lease. Returns false if the session has not polled, has too many leases, or has
    /// a newer lease of the directory.
    mutating func add(_ directory: InodeID, number: UInt64, of session: SessionID) -> Bool {
        guard let count = holders[session]?.directories.count, count < Limits.copies,
            !has(session, directory, newerThan: number)
        else { return false }
        remove(session, from: directory)
        leases[directory, default: []].append(Lease(session: session, number: number))
        holders[session]?.directories.insert(directory)
        holders[session]?.recalled.remove(directory)
        return true
    }
    /// Removes the session's leases up to a sequence number. An empty list means all directories.
    mutating func remove(_ directories: [InodeID], through number: UInt64, of session: SessionID) {
        let all = directories.isEmpty ? holders[session]?.directories : nil
        for directory in all?.sorted() ?? directories
        where !has(session, directory, newerThan: number) {
            remove(session, from: directory)
            holders[session]?.directories.remove(directory)
            holders[session]?.recalled.remove(directory)
        }
    }
    private func has(
        _ session: SessionID, _ directory: InodeID, newerThan number: UInt64
    ) -> Bool {
        leases[directory]?.contains { $0.session == session && $0.number > number } ?? false
    }
    private mutating func remove(_ session: SessionID, from directory: InodeID) {
        releases += 1
        leases[directory]?.removeAll { $0.session == session }
        if leases[directory]?.isEmpty ?? false { leases[directory] = nil }
    }

    /// The sessions that have not returned their leases of a directory, expired or not.
    func holders(of directory: InodeID) -> [SessionID] { leases[directory]?.map(\.session) ?? [] }
    func isLeased(_ directory: InodeID, to session: SessionID) -> Bool {
        holders[session]?.directories.contains(directory) ?? false
    }
    /// Whether any client may rely on a lease of the directory.
    func isLeased(_ directory: InodeID, now: Instant) -> Bool {
        leases[directory]?.contains { now < holders[$0.session]?.until ?? now } ?? false
    }
    /// Whether a client may still rely on a recalled lease. A newer lease needs its own recall.
    func isRecalling(_ directory: InodeID, now: Instant) -> Bool {
        leases[directory]?.contains { lease in
            holders[lease.session].map { now < $0.until && $0.recalled.contains(directory) }
                ?? false
        } ?? false
    }

    /// Registers a kernel lease. Its duration is capped at `Limits.kernelTTL` plus a margin.
    mutating func add(_ lease: KernelLease, of session: SessionID, now: Instant) {
        if now >= nextSweep {
            kernelLeases = kernelLeases.filter { now < $0.value.until }
            nextSweep = now + Limits.shareTerm
        }
        let remaining = max(.zero, min(lease.remaining, Limits.kernelTTL * 9 / 8))
        let until = max(now + remaining * 21 / 20, kernelLeases[lease.directory]?.until ?? now)
        kernelLeases[lease.directory] = (session, until)
    }
    /// When another session's kernel lease expires. A session's own lease never blocks it.
    func kernelLeaseEnd(of directory: InodeID, beside session: SessionID, now: Instant) -> Instant?
    {
        guard !kernelLeases.isEmpty, let lease = kernelLeases[directory] else { return nil }
        return lease.session != session && now < lease.until ? lease.until : nil
    }

    /// Whether a client may still hold a lease from an earlier leader.
    func isUnknown(now: Instant) -> Bool { !inherited.isEmpty && now < inheritedUntil }

    /// Recalls all leases of a directory. Returns the holders that were not recalled before, and
    /// the time at which the leases expire unless their holders poll again.
    mutating func recall(_ directory: InodeID) -> (sessions: [SessionID], until: Instant) {
        var (sessions, until) = ([SessionID](), Instant.zero)
        for lease in leases[directory] ?? [] {
            until = max(until, holders[lease.session]?.until ?? until)
            if recall(directory, from: lease.session) { sessions.append(lease.session) }
        }
        return (sessions, until)
    }
    /// Recalls one lease. Returns false if it is recalled already, or does not exist.
    mutating func recall(_ directory: InodeID, from session: SessionID) -> Bool {
        isLeased(directory, to: session)
            && holders[session]?.recalled.insert(directory).inserted ?? false
    }

    func hasLeases(_ session: SessionID) -> Bool {
        holders[session].map { !$0.directories.isEmpty } ?? false
    }
    /// The directories whose leases the session must return, in ascending order.
    func recalled(of session: SessionID) -> [InodeID] { holders[session]?.recalled.sorted() ?? [] }
}
