// The leader's knowledge of the links between chunk server processes (C22, decision 0055).
//
//   state of a path   event                         next state
//   not tracked       suspected, or its turn comes  probing
//   probing           8 probes in a row are lost    broken; all links of both ends are probed
//   probing, broken   a probe returns               working
//   working           2 s pass                      not tracked
//   any               either end goes down          not tracked
//
// The verdict counts probes instead of time, so a stalled leader declares no link broken.

import Base
import Placement

/// Decides which probes to send and which links are broken. This state is not replicated.
struct LinkMonitor: Sendable {
    /// One direction of a link.
    struct Path: Hashable, Sendable {
        var from: ServerID
        var to: ServerID

        /// The path between the two processes, which all their disks share.
        fileprivate var key: Path {
            Path(from: ServerID(rawValue: from.unit), to: ServerID(rawValue: to.unit))
        }
    }
    private enum State: Hashable, Sendable {
        case probing(sent: Int)
        case working, broken
    }
    private struct Entry: Sendable {
        var state = State.probing(sent: 0)
        var due = Instant.zero
    }

    private static let interval = Interval.milliseconds(500)
    private static let probesPerVerdict = 8
    private static let trustTime = Interval.seconds(2)
    private static let probesPerInterval = 512
    private static let capacity = 32_768

    /// The tracked paths, least recently probed first.
    private var paths: [Path] = []
    private var entries: [Path: Entry] = [:]
    private var nextRound = Instant.zero
    private var rounds = 0
    /// The servers at both ends of the paths that broke in the last round.
    private var lastSurveyed: [ServerID] = []
    /// The broken paths as of the last round, in ascending order.
    private(set) var broken: [Path] = []
    private(set) var map = LinkMap()
    /// The processes that had a link with an unanswered or unsent probe in the last round.
    private var undecided: Set<UInt64> = []
    /// Processes that a probe has reached at their address.
    private var reached: Set<UInt64> = []

    func wasReached(_ server: ServerID) -> Bool { reached.contains(server.unit) }

    func isDue(_ now: Instant) -> Bool { now >= nextRound }

    /// Whether `map` is conclusive for the server: no probe of its links is overdue or pending.
    func isDecided(_ server: ServerID) -> Bool { !undecided.contains(server.unit) }

    /// Starts probing both directions of a link, unless they are tracked already.
    mutating func suspect(_ one: ServerID, _ other: ServerID) {
        guard one.unit != other.unit, paths.count < Self.capacity else { return }
        for path in [Path(from: one, to: other), Path(from: other, to: one)]
        where entries[path.key] == nil {
            entries[path.key] = Entry()
            paths.append(path)
        }
    }

    /// Records that a probe has returned.
    mutating func confirm(_ path: Path, now: Instant) {
        reached.insert(path.to.unit)
        guard entries[path.key] != nil else { return }
        entries[path.key] = Entry(state: .working, due: now + Self.trustTime)
    }

    /// Updates the state of each path, and returns the probes to send. `servers` lists the servers
    /// that are up and support probes.
    mutating func advance(servers: [ServerID], now: Instant) -> [Path] {
        nextRound = now + Self.interval
        var seen: Set<UInt64> = []
        let processes = servers.filter { seen.insert($0.unit).inserted }
        patrol(processes)
        let up = Set(servers)
        var probes: [Path] = []
        var resting: [Path] = []
        var surveyed: [ServerID] = []
        undecided = []
        for path in paths {
            guard var entry = entries.removeValue(forKey: path.key), up.contains(path.from),
                up.contains(path.to), entry.state != .working || now < entry.due
            else { continue }
            let isProbed = entry.state != .working && probes.count < Self.probesPerInterval
            if case .probing(let sent) = entry.state {
                if sent > 0 || !isProbed { undecided.formUnion([path.from.unit, path.to.unit]) }
                entry.state = .probing(sent: sent + (isProbed ? 1 : 0))
                if sent == Self.probesPerVerdict {
                    entry.state = .broken
                    surveyed += [path.from, path.to].filter { !surveyed.contains($0) }
                }
            }
            entries[path.key] = entry
            if isProbed { probes.append(path) } else { resting.append(path) }
        }
        paths = resting + probes
        // The ends of a newly broken path stay undecided until their other links have been probed.
        undecided.formUnion(lastSurveyed.map(\.unit))
        lastSurveyed = surveyed
        for server in surveyed { for other in processes { suspect(server, other) } }
        broken = paths.filter { entries[$0.key]?.state == .broken }
            .sorted { ($0.from, $0.to) < ($1.from, $1.to) }
        map = LinkMap(broken: broken.map { ($0.from, $0.to) })
        return probes
    }

    /// Probes one link per round, each in turn, to find faults on links without traffic.
    private mutating func patrol(_ processes: [ServerID]) {
        let count = processes.count
        guard count > 1 else { return }
        rounds += 1
        let distance = 1 + rounds / count % (count / 2)
        suspect(processes[rounds % count], processes[(rounds + distance) % count])
    }
}
