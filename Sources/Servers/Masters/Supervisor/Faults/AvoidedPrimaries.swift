// Remembers the servers that the clients of one set cannot reach. While clients report a server, it
// does not become the primary again. Two clients thus cannot move the primary back and forth.

import Base

struct AvoidedPrimaries: Sendable {
    private static let memory = Interval.seconds(60)
    private static let moveInterval = Interval.seconds(5)
    /// The maximum number of moves of a sole replica. It bounds the copying for an isolated client.
    private static let relocationLimit = 3

    private var servers: [ServerID] = []
    private var expiry = Instant.zero
    private var nextMove = Instant.zero
    /// The source disks of the relocations of the set's only replica, oldest first.
    private var relocated: [DiskID] = []

    var isEmpty: Bool { servers.isEmpty && relocated.isEmpty && nextMove == .zero }
    func contains(_ server: ServerID, now: Instant) -> Bool {
        now < expiry && servers.contains(server)
    }
    mutating func insert(_ reported: [ServerID], now: Instant) {
        let kept = now < expiry ? servers.filter { !reported.contains($0) } : []
        if now >= expiry { relocated = [] }
        servers = (kept + reported).suffix(Limits.members)
        expiry = now + Self.memory
    }
    /// Whether the replica on this disk is to move to a server that clients can reach.
    func relocates(_ disk: DiskID, now: Instant) -> Bool { now < expiry && relocated.last == disk }
    /// Starts to move the set's only replica. Returns false if it is already moving off this disk,
    /// or if `relocationLimit` is reached.
    mutating func beginRelocation(from disk: DiskID) -> Bool {
        guard relocated.last != disk, relocated.count < Self.relocationLimit else { return false }
        relocated.append(disk)
        return true
    }
    /// Records a change of the primary. Returns false if the previous change is too recent.
    mutating func beginMove(now: Instant) -> Bool {
        guard now >= nextMove else { return false }
        nextMove = now + Self.moveInterval
        return true
    }
}
