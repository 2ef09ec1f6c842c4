// Requests that wait at the leader until another client releases something (K23).
//
// Invariants:
//  1. A parked request holds no place in a queue, so journals and releases pass it.
//  2. A request resumes as if it had just arrived, so all checks run again.
//  3. A request is parked for at most `Limits.requestPark` in total.

import Base
import FileTree
import Wire

/// The reason why a parked request must wait.
enum Conflict: Hashable, Sendable, CustomStringConvertible {
    case delegation(Delegation)
    /// Clients hold leases of the directory. The leases expire at `until` unless they are renewed.
    case leases(InodeID, until: Instant)
    /// Another client's kernel may cache a directory until the given time.
    case kernelLease(until: Instant)
    /// The other writers of a file, which must flush before the session proceeds (K20).
    case writers(InodeID, SessionID)
    /// The request waits for its own barrier. With `pause`, it waits for another barrier (V2).
    case barrier(SessionID, RequestNumber)
    case pause(VolumeID)
    /// The request needs quota that the holders of the volume's write leases have reserved (V8).
    case allowances(VolumeID)
    /// Removed files that count against a quota until their holders release them.
    case orphans
    /// Chunk servers may still accept the write permits from before this snapshot (V10).
    case permits(before: BarrierNumber)
    /// Chunk servers may still accept writes to the frozen chunks of this file (V34).
    case source(InodeID)

    var description: String {
        switch self {
        case .delegation(let held):
            "session \(held.holder), to which inode \(held.inode) is delegated"
        case .leases(let directory, _): "the clients that cache directory \(directory)"
        case .kernelLease: "the kernel cache of another client"
        case .writers(let inode, _): "the clients that have buffered writes to inode \(inode)"
        case .orphans: "the clients that still hold removed files of a full volume"
        case .permits: "the chunk servers to refuse write permits from before a snapshot"
        case .source(let file): "the chunk servers to refuse earlier writes to inode \(file)"
        case .barrier: "the writers of a volume to flush and pause"
        case .pause(let volume): "a snapshot or a new setting of volume \(volume)"
        case .allowances(let volume): "the clients that have reserved the quota of volume \(volume)"
        }
    }

    fileprivate var end: Instant {
        switch self {
        case .leases(_, let until), .kernelLease(let until): until
        case .delegation, .writers, .barrier, .pause, .allowances, .orphans, .permits, .source:
            Instant(nanoseconds: .max)
        }
    }
}

struct ParkedRequests: Sendable {
    private struct Entry: Sendable {
        let request: ClientRequest
        let conflict: Conflict
        let wake: Instant
    }
    private static let bound = 4_096
    private static let reportInterval = Interval.seconds(10)

    /// The parked requests, in order of arrival.
    private var entries: [Entry] = []
    private var shares = TenantShares()
    /// The counter of released locks, leases and writers when conflicts were last checked.
    private var releases: UInt64 = 0
    private var nextReport = Instant.zero
    private(set) var wakeTime = Instant(nanoseconds: .max)

    var isEmpty: Bool { entries.isEmpty }
    var waiters: [ReplyAddress] { entries.map(\.request.address) }

    /// Parks a request. Returns false if it has timed out, or if its tenant has used its share of
    /// the list (S16).
    mutating func add(_ request: ClientRequest, behind conflict: Conflict, now: Instant) -> Bool {
        let until = request.parkedUntil ?? now + Limits.requestPark
        guard now < until,
            shares.hasRoom(for: request.tenant, limit: Self.bound)
        else { return false }
        var request = request
        request.parkedUntil = until
        let entry = Entry(request: request, conflict: conflict, wake: min(until, conflict.end))
        entries.append(entry)
        shares.add(1, to: request.tenant)
        wakeTime = min(wakeTime, entry.wake)
        return true
    }

    /// Whether to log that a parked request has timed out. This rate-limits those log lines.
    mutating func takeReport(for request: ClientRequest, now: Instant) -> Bool {
        guard request.parkedUntil != nil, now >= nextReport else { return false }
        nextReport = now + Self.reportInterval
        return true
    }

    /// Returns for each request whether it can resume; nil if nothing was released or timed out.
    func due(releases: UInt64, now: Instant, isPresent: (Conflict) -> Bool) -> [Bool]? {
        guard !entries.isEmpty, releases != self.releases || now >= wakeTime else { return nil }
        var present: [Conflict: Bool] = [:]
        return entries.map { entry in
            let isBlocked = present[entry.conflict] ?? isPresent(entry.conflict)
            present[entry.conflict] = isBlocked
            return !isBlocked || now >= entry.wake
        }
    }
    /// Removes the requests that `due` has marked.
    mutating func remove(_ due: [Bool], releases: UInt64) -> [ClientRequest] {
        self.releases = releases
        let removed = zip(entries, due).filter(\.1).map(\.0.request)
        for request in removed { shares.add(-1, to: request.tenant) }
        entries = zip(entries, due).filter { !$0.1 }.map(\.0)
        wakeTime = entries.map(\.wake).min() ?? Instant(nanoseconds: .max)
        return removed
    }
    mutating func remove(where isGone: (ClientRequest) -> Bool) -> [ClientRequest] {
        remove(entries.map { isGone($0.request) }, releases: releases)
    }
}
