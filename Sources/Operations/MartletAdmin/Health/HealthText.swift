// The text of each health finding: its cause and its remedy.

import Base
import Placement
import Wire

struct HealthText {
    let overview: CellOverview
    let losses: LostFiles

    func subjects(_ finding: HealthFinding) -> [String] {
        var names = finding.masters.map { "master \($0)" }
        names += finding.servers.map { overview.name(of: $0) }
        names += finding.disks.map { overview.name(of: $0) }
        names += finding.sets.map { "set \($0)" }
        var seen: Set<String> = []
        return names
            + overview.faults(finding.code).flatMap(\.subjects).filter { seen.insert($0).inserted }
    }
    private func server(_ id: ServerID?) -> ServerStatus? { id.flatMap { overview.server($0) } }
    private func set(_ id: SetID?) -> SetStatus? { id.flatMap(overview.set) }
    private func service(of id: SetID?) -> String { set(id).map(overview.service) ?? "" }

    // MARK: Causes

    func cause(_ finding: HealthFinding, subjects: [String]) -> String {
        let who = abridged(subjects)
        switch finding.code {
        case .noQuorum: return "fewer than a majority of the masters answer"
        case .masterDown:
            let up = overview.status.masters.count(where: \.isUp)
            let needed = overview.status.masters.count(where: \.isVoter) / 2 + 1
            return "\(who) down: \(up) of \(overview.status.masters.count) masters are up, "
                + "\(needed) are needed"
        case .masterDamaged:
            return
                "the log of \(who) is damaged or on a different disk than before: the master "
                + "follows the log but does not vote"
        case .masterDiskNearlyFull:
            return "the disk of \(who) has less than \(Amounts.human(2 * UInt64(Limits.segment))) "
                + "free: a master without space for its log cannot lead"
        case .serverDown:
            return abridged(
                finding.servers.map { id in
                    overview.name(of: id)
                        + (server(id).map { ": " + CellOverview.silence(of: $0) } ?? "")
                })
        case .serverRefused:
            return "\(who): its disk is outdated or a clone, or another restore has used it, "
                + "so the masters do not use it"
        case .diskFailed:
            return "the disk of \(who) has failed or is read-only, and takes no writes"
        case .diskLost:
            return "\(who): missing, and its server now has a different disk; "
                + "\(overview.sets(on: finding.disks).count) sets still list it as a member"
        case .diskWorn:
            return
                "\(finding.count) records on \(who) were found damaged, and the limit is "
                + "\(Limits.wornRecords): the disk is drained as soon as other disks have space"
        case .diskFull: return "\(who) full: no new data is placed there"
        case .diskNearlyFull: return "\(who) \(Limits.nearlyFullPercent) % full or more"
        case .writesFail:
            return "\(who) full: writes to files with a replica there fail (ENOSPC)"
        case .noPlace:
            let disks = finding.count == 1 ? "1 disk accepts" : "\(finding.count) disks accept"
            return "new data cannot be placed: \(disks) it"
        case .tooFewPlaces where !finding.servers.isEmpty:
            return
                "only \(finding.count) hosts accept new data, so replicas share a host; "
                + "these servers "
                + "run on the same ones: \(who)"
        case .tooFewPlaces:
            return
                "only \(finding.count) servers accept new data, so it gets fewer than "
                + "\(overview.status.goal) replicas"
        default: return causeInSets(finding, who)
        }
    }

    /// The causes of findings about replica sets and their content.
    private func causeInSets(_ finding: HealthFinding, _ who: String) -> String {
        let first = set(finding.sets.first)
        switch finding.code {
        case .setsHeld:
            return
                "the metadata was restored from a dump, and \(who) cannot be read or written yet: "
                + (first?.held.map(overview.text) ?? "")
        case .mastersLostState:
            return
                "disks have newer state of \(who) than the masters, which have lost metadata; "
                + "nothing is deleted"
        case .setUnavailable:
            return "no running server has a replica of \(who): their chunks cannot be read"
        case .setNotServing:
            // The set was loaded after the list of faults, and may have recovered meanwhile.
            if first?.isServing == true { return "\(who): writes were blocked a moment ago" }
            return "\(who): writes are blocked; set \(first?.id.description ?? ""): "
                + service(of: first?.id)
        case .setUnderReplicated:
            let isUniform = overview.followingSetCount == overview.setCount
            let goal = isUniform ? "\(overview.status.goal) replicas" : "their goal of replicas"
            return "\(who): fewer than \(goal); "
                + RedundancyReport(overview).setsText
        case .copyIncomplete: return "a member of \(who) has a missing or outdated replica"
        case .shardsMissing where !losses.waiting.isEmpty:
            return overview.faults(finding.code).map(\.text).joined()
                + "; files that cannot be read in full: "
                + abridged(losses.waiting.map { printable($0.name) }, to: 20)
        case .copiesMisplaced: return StorageHealth(overview).misplacement(of: finding.sets).cause
        case .copyingBlocked:
            let reason = first?.task?.waits.map(overview.text) ?? service(of: first?.id)
            return "\(who): waiting for \(reason)"
        case .dataLost: return losses.cause
        case .archiveBehind:
            let lag = Amounts.duration(UInt64(overview.archive.lagSeconds))
            let fault = overview.archive.through == .none ? "is not complete after" : "is behind by"
            return "the metadata archive \(fault) \(lag): merges and changes of goal pause, and "
                + "martlet meta recover would lack recent changes"
        case .damagedRecords: return "\(finding.count) records on \(who) are damaged"
        case .copiesDisputed:
            return
                "\(finding.count) blocks on \(who) differ between replicas, and the correct "
                + "version is unknown"
        default: return abridged(overview.faults(finding.code).map(\.text), separator: "; ")
        }
    }

    // MARK: What to do

    func next(_ finding: HealthFinding) -> String {
        let disk = finding.disks.first.map { overview.name(of: $0) } ?? ""
        let set = finding.sets.first?.description ?? ""
        switch finding.code {
        case .releaseRefused,
            .serverDown where overview.areRefused(finding):
            return "upgrade martlet on that host, and restart the process; until then, the cell "
                + "refuses it"
        case .masterDown where overview.areRunning(finding),
            .serverDown where overview.areRunning(finding):
            return "the process is running: read its log, " + Self.linkAdvice
        case .noQuorum, .masterDown:
            return "start the master: " + Self.startCommand("master")
                + "; if it exits again, its log has the remedy; if it is running, check its link "
                + "to \(overview.leaderText)"
        case .masterDamaged:
            return
                "the master should vote again within seconds; if it does not, run martlet master "
                + "replace"
        case .mastersFull, .mastersNearlyFull, .volumeMetadataLimit:
            return overview.space.remedy(for: finding.code)
        case .masterDiskNearlyFull: return "free space on that disk, or run martlet master replace"
        case .setsHeld where self.set(finding.sets.first)?.held == .noSoundCopy:
            return "start a server that has a replica; " + Self.lossAdvice
        case .setsHeld:
            return
                "start every chunk server and make sure that no old master is running; then run "
                + "martlet meta adopt"
        case .mastersLostState, .archiveBehind: return nextForMetadata(finding.code)
        case .setUnavailable:
            return "martlet explain \(set), then start a server that has a replica; "
                + Self.lossAdvice
        case .setNotServing:
            let way = self.set(finding.sets.first).flatMap { LossPlan.advice(for: $0, overview) }
            return way ?? "martlet explain \(set)"
        case .tooFewPlaces where !finding.servers.isEmpty:
            return "start or add a chunk server on another host, or move one of these there"
        case .noPlace, .tooFewPlaces, .diskFull: return nextForShortage(finding.code)
        case .writesFail:
            return rebalancing
                + "remove files; martlet trash empty; add a chunk server, then run martlet "
                + "rebalance plan"
                + (overview.storage.separatesMedia
                    ? "; or move a volume off the full medium (martlet volume set --media)" : "")
                + (overview.archive.restoredFrom == nil
                    ? "" : "; martlet meta discard lists the data that the restore left behind")
        case .serverDown: return nextForDown(finding.servers)
        case .serverRefused:
            return
                "stop any copy of the server, and start it with its most recent disk; if that disk "
                + "is refused, restart the server once for each start of the copy; if it is lost "
                + "or belongs to another restore, keep the refused directory, "
                + "and start with an empty one"
        case .diskLost:
            return
                "reattach the old disk, or wait: the cell forgets the disk about a minute after "
                + "its replicas have been rebuilt"
        case .diskWorn:
            return "replace \(disk): martlet chunkserver list shows the progress of the drain"
        case .diskFailed: return nextForFailedDisk(of: server(finding.servers.first))
        case .diskNearlyFull: return "add a chunk server, then run martlet rebalance plan"
        case .setUnderReplicated, .copyIncomplete, .copyingBlocked:
            return "martlet explain \(set)"
        case .copiesMisplaced: return StorageHealth(overview).misplacement(of: finding.sets).next
        case .dataLost: return nextForLost
        case .damagedRecords: return "martlet scrub status; if more damage appears, replace \(disk)"
        case .copiesDisputed: return "martlet scrub status, and martlet verify PATH"
        default: return nextForDiagnosed(finding.code)
        }
    }

    /// The remedies for the findings that the leader has diagnosed.
    private func nextForDiagnosed(_ code: HealthFinding.Code) -> String {
        switch code {
        case .serverUnreachable:
            return "open that port in the firewall, or correct the server's --listen address"
                + "; if both are right, check the MTU"
        case .clientCannotReach:
            return Self.linkAdvice
                + "; if others wait for a blocked client, martlet client evict drops its writes"
        case .shardsMissing
        where overview.storage.degraded.flatMap(\.unsound).allSatisfy(\.isGivenUp):
            return "the shards are rebuilt if a host with too few of them has a disk with room; "
                + "otherwise add a disk, or remove the files that martlet fsck lists"
        case .shardsMissing where overview.storage.degraded.contains(where: { $0.isUndecodable() }):
            return startAdvice + Self.lossAdvice + "; then follow martlet fsck"
        case .shardsMissing:
            return
                "start any server that is down, and replace any failed disk; after the repair "
                + "delay, the shards are rebuilt if a host with too few of them has a disk with "
                + "room; otherwise add a disk"
        case .codingBlocked:
            return "start the servers that are down, add disks or free space, or choose a narrower "
                + "code or another medium: martlet volume set PATH --code, or --cold-media"
        case .linkBroken: return Self.linkAdvice
        case .clientBlocksOthers:
            return "restore its link to the chunk servers; otherwise the leader evicts it after "
                + "\(Limits.sessionTerm.wholeSeconds) s, and it may lose its unsynced writes"
        case .mastersRolledBack:
            return "stop all masters, and each chunk server that runs on an old image; move their "
                + "directories away, and keep them; then run martlet meta recover, meta load and "
                + "meta adopt (with --without-missing if you have stopped chunk servers)"
        case .diskOutdated:
            return "start the other chunk servers, or this one with its most recent disk; "
                + Self.lossAdvice
        case .diskUnused: return "correct the cause or the --disk options; then restart the server"
        case .noInodes: return "remove other programs' files from that file system (df -i)"
        case .masterDiskHangs:
            return "check that disk and its load (dmesg, iostat), and that its file system is not "
                + "frozen; all changes wait while the disks of most masters hang"
        case .leaderBusy:
            return "find the busiest clients with martlet top; give the masters a faster core of "
                + "their own, or move some directories to a second cell"
        case .clockSkew:
            return "find the wrong clock with date, and enable NTP (timedatectl set-ntp true)"
        case .serverFlapping:
            return
                "check that host's cable, switch port and MTU; restarting the server ends its pause"
        case .diskSlow:
            return "check the disk and its load, or its link if the flushes are fast; to replace "
                + "the disk, run martlet chunkserver drain NAME"
        case .copyStalled:
            return
                "martlet explain \(overview.repair.stalledCopies.first?.set.description ?? "SET")"
        case .planStalled: return "martlet rebalance status; martlet rebalance cancel ends the plan"
        default: return nextForUsers(code)
        }
    }

    /// The remedies for the findings about clients, keys, volumes and receivers.
    private func nextForUsers(_ code: HealthFinding.Code) -> String {
        switch code {
        case .clientLostWrites:
            return "rewrite the files listed in the mount's log; a remount clears this warning"
        case .keyRotationUnfinished:
            return "copy the key file to all servers, and renew the client keys; then run martlet "
                + "key rotate --finish, and copy the key file to these servers again"
        case .keyExpiring: return "martlet key renew NAME --for TIME, or martlet key revoke NAME"
        case .mirrorStale:
            return "check the source's schedule, and run martlet volume replicate there; "
                + "martlet snapshot schedule PATH --max-age changes the limit"
        case .volumeNearlyFull:
            return "remove files, or raise the quota: martlet volume set PATH --size or --files"
        case .ownerNearlyFull:
            return "martlet quota list PATH; remove files, or raise a limit with martlet quota set"
        case .snapshotMissed: return "martlet snapshot create PATH NAME names the obstacle"
        case .notifyFailed: return overview.notifications.remedy
        default: return "martlet status"
        }
    }

    private func nextForMetadata(_ code: HealthFinding.Code) -> String {
        if code == .archiveBehind {
            return "start stopped chunk servers, and free or add space; until then, use "
                + "martlet meta dump"
        }
        guard !overview.operations.unknownSets.isEmpty else {
            return "run martlet fsck, and read the alarm in the masters' logs"
        }
        return overview.archive.restoredFrom != nil
            ? "martlet meta discard lists the sets that the restore left behind, and deletes them"
            : "run martlet fsck; if the masters have started on empty or outdated disks, stop "
                + "them, and restore them with martlet meta recover"
    }

    private static let lossAdvice =
        "only if those disks are lost for good, run martlet set accept-loss --all"

    private static let linkAdvice =
        "check the firewalls and routes between these hosts, and that packets of the full MTU pass "
        + "(ping -M do -s SIZE)"

    static func startCommand(_ service: String) -> String {
        "systemctl start martlet-\(service) on the host (martlet up DIR for a local cell)"
    }

    /// Suggests `remove` only for a server that no set needs.
    /// The remedy if too few disks accept new data.
    private func nextForShortage(_ code: HealthFinding.Code) -> String {
        let down = overview.status.servers.filter { !$0.isUp }.map(\.name)
        let undrain =
            overview.operations.draining.isEmpty ? "" : ", or run martlet chunkserver undrain NAME"
        let add = "add a chunk server" + undrain
        if code == .diskFull { return rebalancing + add }
        return down.isEmpty ? add : "start \(abridged(down)); otherwise \(add)"
    }

    /// The first remedy for full disks, if other disks are clearly emptier.
    private var rebalancing: String {
        overview.isBalanced ? "" : "martlet rebalance apply uses the emptier disks; otherwise "
    }

    private func nextForDown(_ servers: [ServerID]) -> String {
        let start = "start the server: " + Self.startCommand("chunkserver")
        let free = servers.compactMap { server($0) }.first {
            $0.neededBy == nil && overview.setCount(on: $0) == 0
        }
        guard let free else {
            return start
                + "; after the repair delay, its replicas are rebuilt if there is a spare server"
        }
        return start
            + "; no replica set needs it, so if it will not return, run martlet chunkserver "
            + "remove \(overview.handle(of: free))"
    }

    private func nextForFailedDisk(of server: ServerStatus?) -> String {
        let handle = server.map(overview.handle) ?? ""
        if server?.disks.isEmpty == true {
            return "the disk has moved to another server: martlet chunkserver remove \(handle)"
        }
        return "mount or repair the disk, or copy a read-only one to a new disk, or else put an "
            + "empty one in its place and keep the old one; then restart the server; "
            + "martlet explain \(handle)"
    }

    private var startAdvice: String {
        let down = overview.status.servers.filter { !$0.isUp }.map(\.name)
        return down.isEmpty ? "" : "start \(abridged(down)), which may hold the data; "
    }

    /// Damage blocks repairs and drains until it is given up, even if its file is removed later.
    private var nextForLost: String {
        let isDamaged = overview.status.servers.flatMap(\.disks).contains { $0.scrub.damaged > 0 }
        let damage =
            startAdvice
            + "if no disk can return with the damaged blocks, give them up (martlet set "
            + "accept-loss --all); "
        return (isDamaged ? damage : "") + "martlet fsck lists the ranges; " + losses.remedy
    }
}
