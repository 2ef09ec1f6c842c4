// Measures how many chunk server processes can use each master (C25, decision 0055). The survey
// runs while followers report servers that cannot reach the leader.
//
// Invariant: the leadership moves only to a master that more processes can reach. If the faults
// do not change, the number of transfers is therefore finite.

import Base

struct ReachSurvey: Sendable {
    /// Asks a chunk server to test its paths to the masters. `follower` relays the request.
    struct Request: Sendable {
        var server: ServerID
        var follower: MasterID?
    }
    private struct Miss: Sendable {
        var request: Request
        var first: Instant
        var last: Instant
    }
    private static let interval = Interval.seconds(1)
    /// How long a successful test stays valid.
    private static let validity = Interval.milliseconds(2_500)
    /// How long more servers must reach a follower than the leader before the leadership moves.
    /// `urgent` applies if at least twice as many servers reach the follower.
    private static let transferDelay = (usual: Interval.seconds(6), urgent: Interval.seconds(2))
    /// The most server processes that one round tests.
    private static let sampleSize = 128

    /// The chunk server processes that cannot reach the leader, keyed by `ServerID.unit`.
    private var misses: [UInt64: Miss] = [:]
    private var passed: [MasterID: [UInt64: Instant]] = [:]
    private var betterSince: [MasterID: Instant] = [:]
    private var nextRound = Instant.zero

    mutating func noteMiss(of server: ServerID, at follower: MasterID, now: Instant) {
        misses[server.unit] = Miss(
            request: Request(server: server, follower: follower),
            first: misses[server.unit]?.first ?? now, last: now)
    }

    mutating func notePass(of server: ServerID, at master: MasterID, now: Instant) {
        if !misses.isEmpty { passed[master, default: [:]][server.unit] = now }
    }

    func isDue(_ now: Instant) -> Bool { !misses.isEmpty && now >= nextRound }

    /// The number of chunk server processes that have recently reached the master in a path test.
    func reach(of master: MasterID) -> Int { passed[master]?.count ?? 0 }

    /// Determines which masters more chunk servers can reach than the leader, and returns requests
    /// for the next path tests. `servers` lists the chunk servers that can run such tests now.
    mutating func advance(servers: [ServerID], leader: MasterID, now: Instant) -> [Request] {
        misses = misses.filter { now - $0.value.last < ReachMonitor.gap }
        guard !misses.isEmpty else {
            self = ReachSurvey()
            return []
        }
        nextRound = now + Self.interval
        passed = passed.mapValues { $0.filter { now - $0.value < Self.validity } }
        for master in passed.keys {
            let isBetter = reach(of: master) > reach(of: leader)
            betterSince[master] = isBetter ? betterSince[master] ?? now : nil
        }
        var seen = Set(misses.keys)
        let all =
            misses.sorted { $0.key < $1.key }.map(\.value.request)
            + servers.filter { seen.insert($0.unit).inserted }.map { Request(server: $0) }
        return stride(from: 0, to: all.count, by: all.count / Self.sampleSize + 1).map { all[$0] }
    }

    /// The followers that should lead instead, best first.
    func successors(of leader: MasterID, now: Instant) -> [MasterID] {
        betterSince.filter { master, since in
            let isUrgent = reach(of: master) >= 2 * reach(of: leader)
            return now - since >= (isUrgent ? Self.transferDelay.urgent : Self.transferDelay.usual)
        }.keys.sorted { (reach(of: $1), $0) < (reach(of: $0), $1) }
    }

    /// Whether the server has been unable to use the leader for longer than a reconnection takes.
    func isCutOff(_ server: ServerID, from leader: MasterID) -> Bool {
        guard let miss = misses[server.unit] else { return false }
        return miss.last - miss.first >= Limits.unheardTime && passed[leader]?[server.unit] == nil
    }
}
