// What an operator should know of a cell: findings with codes that do not change, the worst first.
// The rules behind `martlet health`; HEALTH.md lists the codes.

package import Base

/// What is wrong with a set. The raw values are part of the protocol.
package struct SetConditions: OptionSet, Hashable, Sendable {
    package let rawValue: UInt16
    package init(rawValue: UInt16) { self.rawValue = rawValue }

    /// No running member has a replica.
    package static let unavailable = Self(rawValue: 1 << 0)
    /// A disk has a newer epoch than the masters.
    package static let newer = Self(rawValue: 1 << 1)
    package static let underReplicated = Self(rawValue: 1 << 2)
    /// A running member has no replica, or an outdated one.
    package static let incomplete = Self(rawValue: 1 << 3)
    package static let misplaced = Self(rawValue: 1 << 4)
    /// It was restored from a dump, and waits for an operator.
    package static let held = Self(rawValue: 1 << 5)
    /// It needs a new replica, and nothing can make one now.
    package static let blocked = Self(rawValue: 1 << 6)
    /// It is not serving, although it is not held.
    package static let notServing = Self(rawValue: 1 << 7)
    /// It has not been serving for less than `HealthFacts.graceSeconds`.
    package static let justStopped = Self(rawValue: 1 << 8)
    /// It is not serving, and has no chunks.
    package static let empty = Self(rawValue: 1 << 9)

    package init(_ findings: [CheckFinding]) {
        self = []
        for finding in findings {
            switch finding.kind {
            case .missing: insert(.unavailable)
            case .newer, .unknown: insert(.newer)
            case .under: insert(.underReplicated)
            case .absent, .stale: insert(.incomplete)
            case .misplaced: insert(.misplaced)
            case .damaged, .unavailable, .over, .orphan: break
            }
        }
    }
}

package struct HealthFacts: Sendable {
    /// A master as the leader sees it.
    package struct Master: Hashable, Sendable {
        package var id: MasterID
        package var isUp: Bool
        /// Its log is damaged: it does not vote.
        package var hasRot: Bool

        package init(id: MasterID, isUp: Bool, hasRot: Bool) {
            self.id = id
            self.isUp = isUp
            self.hasRot = hasRot
        }
    }
    /// What a scrub knows of a disk.
    package struct Scrubbed: Hashable, Sendable {
        package var disk: DiskID
        package var damaged: UInt64
        package var disputed: UInt64
        /// Records that were ever found damaged.
        package var everDamaged: UInt64

        package init(disk: DiskID, damaged: UInt64, disputed: UInt64, everDamaged: UInt64 = 0) {
            self.disk = disk
            self.damaged = damaged
            self.disputed = disputed
            self.everDamaged = everDamaged
        }
    }
    package struct FaultySet: Hashable, Sendable {
        package var id: SetID
        package var conditions: SetConditions
        /// How much longer its repair waits for a missing disk; nil if it does not.
        package var repairWait: UInt32?

        package init(id: SetID, conditions: SetConditions, repairWait: UInt32? = nil) {
            self.id = id
            self.conditions = conditions
            self.repairWait = repairWait
        }
    }
    package var goal: Redundancy
    package var masters: [Master]
    package var view: ClusterView
    package var scrubbed: [Scrubbed]
    /// Servers whose disk is older than it is known, or a copy.
    package var refused: [ServerID]
    /// Disks that are known, and that their server, which is up, does not report.
    package var lost: [DiskID]
    /// In ascending order.
    package var sets: [FaultySet]
    /// Servers that are down, and in whose place another one runs with an empty disk.
    package var replaced: Set<ServerID> = []
    /// Some set is serving and accepts new chunks.
    package var hasOpenSet = false
    /// Sets that disks have and the masters don't know.
    package var unknown: [SetID]
    /// Disks that refuse new data now.
    package var refusing: [DiskID] = []
    /// Disks whose file systems other programs have filled.
    package var crowdedOut: Set<DiskID> = []
    /// The files with a lost or a doubtful range.
    package var lostFiles = 0
    /// Masters whose disk has little space left.
    package var shortMasters: [MasterID] = []
    /// The leader began a moment ago, and has not heard of everybody yet.
    package var isLeaderNew = false
    /// Servers that went down a moment ago.
    package var justDown: Set<ServerID> = []
    /// The seconds of maintenance that are left for each server that is down for it.
    package var resting: [ServerID: UInt64] = [:]
    package var mastersInMaintenance: [MasterID] = []
    /// Findings that the leader has diagnosed: network faults, stalls, clients and keys.
    package var diagnosed: [HealthFinding] = []

    /// For so many seconds what stops is no more than a warning: restarts, new epochs and changes
    /// of leader take some.
    package static let graceSeconds: UInt32 = 10

    /// What can't be left out; the rest is as in a cell where nothing of it is wrong.
    package init(
        goal: Redundancy, masters: [Master], view: ClusterView, scrubbed: [Scrubbed],
        refused: [ServerID] = [], lost: [DiskID] = [], sets: [FaultySet], unknown: [SetID]
    ) {
        self.goal = goal
        self.masters = masters
        self.view = view
        self.scrubbed = scrubbed
        self.refused = refused
        self.lost = lost
        self.sets = sets
        self.unknown = unknown
    }
}

/// Something that an operator should know.
package struct HealthFinding: Hashable, Sendable {
    package enum Severity: String, Hashable, Sendable {
        /// The cell is healthy, but some of its users may need attention.
        case notice = "NOTICE"
        case warning = "WARNING"
        /// Data can't be read, or not written.
        case critical = "CRITICAL"
    }
    /// What it is; critical ones first. The names are part of the interface.
    package enum Code: String, Hashable, Sendable, CaseIterable {
        case noQuorum = "NO_QUORUM"
        case setsHeld = "SETS_HELD"
        case mastersLostState = "MASTERS_LOST_STATE"
        case mastersRolledBack = "MASTERS_ROLLED_BACK"
        case dataLost = "DATA_LOST"
        case setUnavailable = "SET_UNAVAILABLE"
        case setNotServing = "SET_NOT_SERVING"
        case noPlace = "NO_PLACE"
        case writesFail = "WRITES_FAIL"
        case mastersFull = "MASTERS_FULL"
        case masterDown = "MASTER_DOWN"
        case masterDamaged = "MASTER_DAMAGED"
        case masterDiskHangs = "MASTER_DISK_HANGS"
        case masterDiskNearlyFull = "MASTER_DISK_NEARLY_FULL"
        case mastersNearlyFull = "MASTERS_NEARLY_FULL"
        case serverDown = "SERVER_DOWN"
        case serverRefused = "SERVER_REFUSED"
        case releaseRefused = "RELEASE_REFUSED"
        case serverUnreachable = "SERVER_UNREACHABLE"
        case serverFlapping = "SERVER_FLAPPING"
        case linkBroken = "LINK_BROKEN"
        case diskFailed = "DISK_FAILED"
        case diskUnused = "DISK_UNUSED"
        case diskLost = "DISK_LOST"
        case diskOutdated = "DISK_OUTDATED"
        case diskSlow = "DISK_SLOW"
        case diskWorn = "DISK_WORN"
        case noInodes = "NO_INODES"
        case diskFull = "DISK_FULL"
        case diskNearlyFull = "DISK_NEARLY_FULL"
        case tooFewPlaces = "TOO_FEW_PLACES"
        case setUnderReplicated = "SET_UNDER_REPLICATED"
        case shardsMissing = "SHARDS_MISSING"
        case copyIncomplete = "COPY_INCOMPLETE"
        case copiesMisplaced = "COPIES_MISPLACED"
        case copyingBlocked = "COPYING_BLOCKED"
        case codingBlocked = "CODING_BLOCKED"
        case copyStalled = "COPY_STALLED"
        case planStalled = "PLAN_STALLED"
        case damagedRecords = "DAMAGED_RECORDS"
        case copiesDisputed = "COPIES_DISPUTED"
        case clientCannotReach = "CLIENT_CANNOT_REACH"
        case clientBlocksOthers = "CLIENT_BLOCKS_OTHERS"
        case clientLostWrites = "CLIENT_LOST_WRITES"
        case clockSkew = "CLOCK_SKEW"
        case leaderBusy = "LEADER_BUSY"
        case archiveBehind = "ARCHIVE_BEHIND"
        case keyRotationUnfinished = "KEY_ROTATION_UNFINISHED"
        case keyExpiring = "KEY_EXPIRING"
        case notifyFailed = "NOTIFY_FAILED"
        case volumeNearlyFull = "VOLUME_NEARLY_FULL"
        case volumeMetadataLimit = "VOLUME_METADATA_LIMIT"
        case snapshotMissed = "SNAPSHOT_MISSED"
        case mirrorStale = "MIRROR_STALE"
        case ownerNearlyFull = "OWNER_NEARLY_FULL"

        /// Of a finding that lasts.
        package var severity: Severity {
            switch self {
            case .noQuorum, .setsHeld, .mastersLostState, .mastersRolledBack, .dataLost,
                .setUnavailable,
                .setNotServing, .noPlace, .writesFail, .mastersFull:
                .critical
            case .ownerNearlyFull: .notice
            default: .warning
            }
        }
    }
    package var code: Code
    /// Whom it is about; ascending, most of them empty.
    package var masters: [MasterID] = []
    package var servers: [ServerID] = []
    package var disks: [DiskID] = []
    package var sets: [SetID] = []
    /// Of damage: how much.
    package var count: UInt64 = 0
    /// It began a moment ago, and may be over in the next.
    package var isPassing = false

    /// Critical is only what lasts.
    package var severity: Severity { isPassing ? .warning : code.severity }
}

extension HealthFinding {
    /// A finding whose subjects the caller describes itself.
    package static func diagnosed(_ code: Code) -> HealthFinding { HealthFinding(code: code) }
}

package enum CellHealth {
    /// Everything that is found, by code: at most one finding of each.
    package static func findings(_ facts: HealthFacts) -> [HealthFinding] {
        let all = masters(facts) + servers(facts) + space(facts) + sets(facts) + scrub(facts)
        let ranks = HealthFinding.Code.allCases
        return (all + facts.diagnosed).sorted {
            ranks.firstIndex(of: $0.code) ?? 0 < ranks.firstIndex(of: $1.code) ?? 0
        }
    }

    private static func masters(_ facts: HealthFacts) -> [HealthFinding] {
        let down = facts.masters.filter { !$0.isUp && !facts.mastersInMaintenance.contains($0.id) }
            .map(\.id)
        let damaged = facts.masters.filter { $0.isUp && $0.hasRot }.map(\.id)
        var found: [HealthFinding] = []
        if !down.isEmpty { found.append(HealthFinding(code: .masterDown, masters: down)) }
        if !damaged.isEmpty { found.append(HealthFinding(code: .masterDamaged, masters: damaged)) }
        if !facts.shortMasters.isEmpty {
            found.append(HealthFinding(code: .masterDiskNearlyFull, masters: facts.shortMasters))
        }
        return found
    }

    /// A disk has failed where it said so, or where other disks of its process go on without it.
    private static func servers(_ facts: HealthFacts) -> [HealthFinding] {
        let view = facts.view
        let living = Set(view.servers.filter(\.isUp).map(\.id.unit))
        let said = Set(view.disks.filter(\.hasFailed).map(\.server))
        let failed = view.servers.filter { server in
            said.contains(server.id) || !server.isUp && living.contains(server.id.unit)
        }.map(\.id).filter { !facts.replaced.contains($0) }
        let explained = Set(failed + facts.refused + facts.resting.keys).union(facts.replaced)
        let down = view.servers.filter { server in
            !server.isUp && !explained.contains(server.id)
        }.map(\.id)
        let lists: [(HealthFinding.Code, [ServerID])] = [
            (.serverDown, down), (.serverRefused, facts.refused), (.diskFailed, failed),
        ]
        var found = lists.filter { !$0.1.isEmpty }.map {
            HealthFinding(code: $0.0, servers: $0.1)
        }
        if !facts.lost.isEmpty {
            found.append(HealthFinding(code: .diskLost, disks: facts.lost.sorted()))
        }
        return found
    }

    private static func space(_ facts: HealthFacts) -> [HealthFinding] {
        let view = facts.view
        let present = view.disks.filter { disk in
            !disk.hasFailed && view.server(disk.server)?.isUp ?? false
        }
        let full = present.filter {
            // A disk that is drained is to become empty, however full it is.
            view.obstacle($0.id) == .isFull
        }.map(\.id)
        let nearly = present.filter {
            ($0.usedPercent >= Limits.nearlyFullPercent || facts.crowdedOut.contains($0.id))
                && view.obstacle($0.id) != .isFull
        }.map(\.id)
        let usable = view.disks.filter { view.obstacle($0.id) == nil }
        // Those in maintenance come back.
        let units = Set(usable.map(\.server.unit) + facts.resting.keys.map(\.unit)).count
        var found: [HealthFinding] = []
        if !full.isEmpty { found.append(HealthFinding(code: .diskFull, disks: full)) }
        if !nearly.isEmpty { found.append(HealthFinding(code: .diskNearlyFull, disks: nearly)) }
        if !facts.refusing.isEmpty {
            found.append(HealthFinding(code: .writesFail, disks: facts.refusing.sorted()))
        }
        if !facts.goal.acceptsWrites(with: usable.count) {
            let back = view.disks.count {
                view.obstacle($0.id) == .serverIsDown && facts.justDown.contains($0.server)
            }
            found.append(
                HealthFinding(
                    code: .noPlace, count: UInt64(usable.count),
                    isPassing: facts.isLeaderNew
                        || facts.goal.acceptsWrites(with: usable.count + back)))
        } else if facts.goal.isShort(units) {
            found.append(HealthFinding(code: .tooFewPlaces, count: UInt64(units)))
        } else {
            found += sharedHosts(of: Set(usable.map(\.server)).union(facts.resting.keys), facts)
        }
        return found
    }

    /// Finds enough servers on too few hosts. A cell on one machine is meant to be so.
    private static func sharedHosts(of usable: Set<ServerID>, _ facts: HealthFacts)
        -> [HealthFinding]
    {
        let servers = facts.view.servers.filter { usable.contains($0.id) }
        let hosts = Dictionary(grouping: servers, by: \.host)
        guard hosts.count > 1, facts.goal.isShort(hosts.count) else { return [] }
        let sharing = servers.filter { server in
            hosts[server.host]?.contains { $0.id.unit != server.id.unit } == true
        }
        return [
            HealthFinding(
                code: .tooFewPlaces, servers: sharing.map(\.id), count: UInt64(hosts.count))
        ]
    }

    private static func sets(_ facts: HealthFacts) -> [HealthFinding] {
        func sets(_ condition: SetConditions) -> [HealthFacts.FaultySet] {
            facts.sets.filter { $0.conditions.contains(condition) }
        }
        // No program waits for a set without chunks, as long as new files have another one.
        let passing: SetConditions = facts.hasOpenSet ? [.justStopped, .empty] : .justStopped
        /// Lists the lasting faults or, if there are none, those that may be over in a moment.
        func stopped(_ code: HealthFinding.Code, _ sets: [HealthFacts.FaultySet]) -> HealthFinding {
            let lasting = sets.filter {
                !facts.isLeaderNew && $0.conditions.isDisjoint(with: passing)
            }
            let shown = lasting.isEmpty ? sets : lasting
            return HealthFinding(code: code, sets: shown.map(\.id), isPassing: lasting.isEmpty)
        }
        let waits = Set(facts.resting.values)
        let unplanned = sets(.underReplicated).filter { set in
            // The leader delays the repair until the maintenance ends.
            guard let wait = set.repairWait.map(UInt64.init) else { return true }
            return !waits.contains { max($0, wait) - min($0, wait) <= 3 }
        }
        let newer = Set(sets(.newer).map(\.id) + facts.unknown).sorted()
        return [
            stopped(.setUnavailable, sets(.unavailable)),
            stopped(
                .setNotServing, sets(.notServing).filter { !$0.conditions.contains(.unavailable) }),
            HealthFinding(code: .setsHeld, sets: sets(.held).map(\.id)),
            HealthFinding(code: .mastersLostState, sets: newer),
            HealthFinding(code: .setUnderReplicated, sets: unplanned.map(\.id)),
            HealthFinding(code: .copyIncomplete, sets: sets(.incomplete).map(\.id)),
            HealthFinding(code: .copiesMisplaced, sets: sets(.misplaced).map(\.id)),
            HealthFinding(code: .copyingBlocked, sets: sets(.blocked).map(\.id)),
        ].filter { !$0.sets.isEmpty }
    }

    private static func scrub(_ facts: HealthFacts) -> [HealthFinding] {
        func finding(
            _ code: HealthFinding.Code, _ count: (HealthFacts.Scrubbed) -> UInt64,
            from least: UInt64 = 1
        ) -> [HealthFinding] {
            let hit = facts.scrubbed.filter { count($0) >= least }
            guard !hit.isEmpty else { return [] }
            return [
                HealthFinding(
                    code: code, disks: hit.map(\.disk).sorted(),
                    count: hit.reduce(0) { $0 + count($1) })
            ]
        }
        let lost =
            facts.lostFiles == 0
            ? [] : [HealthFinding(code: .dataLost, count: UInt64(facts.lostFiles))]
        return lost + finding(.damagedRecords, \.damaged) + finding(.copiesDisputed, \.disputed)
            + finding(.diskWorn, \.everDamaged, from: Limits.wornRecords)
    }
}
