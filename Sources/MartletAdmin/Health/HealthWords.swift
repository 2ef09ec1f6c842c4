// What `martlet health` finds, in words: the cause, and the command to run next.

import Base
import Placement
import Wire

struct HealthWords {
    let picture: CellPicture
    let files: [DamagedFile]
    let restore: DamagedByRestore

    func subjects(_ finding: HealthFinding) -> [String] {
        var names = finding.masters.map { "master \($0)" }
        names += finding.servers.map { picture.name(of: $0) }
        names += finding.disks.map { picture.name(of: $0) }
        names += finding.sets.map { "set \($0)" }
        var seen: Set<String> = []
        return names
            + picture.faults(finding.code).flatMap(\.subjects).filter { seen.insert($0).inserted }
    }
    private func server(_ id: ServerID?) -> ServerStatus? { id.flatMap { picture.server($0) } }
    private func set(_ id: SetID?) -> SetStatus? { picture.sets.first { $0.id == id } }
    private func service(of id: SetID?) -> String { set(id).map(picture.service) ?? "" }

    // MARK: Causes

    func cause(_ finding: HealthFinding) -> String {
        let who = abridged(subjects(finding))
        switch finding.code {
        case .noQuorum: return "no majority of the masters answers"
        case .masterDown:
            let up = picture.status.masters.count(where: \.isUp)
            let needed = picture.status.masters.count(where: \.isVoter) / 2 + 1
            return "\(who) down: \(up) of \(picture.status.masters.count) masters are up, "
                + "\(needed) are needed"
        case .masterDamaged:
            return "the log of \(who) is damaged, or on another disk than before: it takes part, "
                + "never votes"
        case .masterDiskNearlyFull:
            return "the disk of \(who) has less than \(Amounts.human(2 * UInt64(Limits.segment))) "
                + "free: without space for its log a master can't lead"
        case .serverDown:
            return abridged(
                finding.servers.map { id in
                    picture.name(of: id)
                        + (server(id).map { ": " + CellPicture.silence(of: $0) } ?? "")
                })
        case .serverRefused:
            return "\(who): its disk is older than the masters remember, or a copy; nothing of it "
                + "is used"
        case .diskFailed: return "the disk of \(who) has failed; it is not used any more"
        case .diskLost:
            return "\(who): not there any more, its server has another one; "
                + "\(picture.copies(on: finding.disks)) sets still count on it"
        case .diskWorn:
            return "\(finding.count) records on \(who) were found damaged so far, "
                + "\(Limits.wornRecords) are too many: it is drained as soon as others have room"
        case .diskFull: return "\(who) full: no new data goes there"
        case .diskNearlyFull: return "\(who) \(Limits.nearlyFullPercent) % full or more"
        case .writesFail:
            return "\(who) full: writes to files with a copy there fail (ENOSPC)"
        case .noPlace: return "new data can't be placed: \(finding.count) disks take it"
        case .tooFewPlaces:
            return "only \(finding.count) servers take new data: it gets fewer than "
                + "\(picture.status.goal) copies"
        default: return causeInSets(finding, who)
        }
    }

    /// Of what is about sets and their content.
    private func causeInSets(_ finding: HealthFinding, _ who: String) -> String {
        let first = set(finding.sets.first)
        switch finding.code {
        case .setsHeld:
            return "the masters' state was loaded from a dump; \(who) can't be read or written: "
                + (first?.held.map(picture.text) ?? "")
        case .mastersLostState:
            return "disks know more of \(who) than the masters: the masters lost state; nothing "
                + "is deleted"
        case .setUnavailable:
            return "no server that is up has a copy of \(who): their chunks can't be read"
        case .setNotServing:
            return "\(who): writes wait; set \(first?.id.description ?? "") "
                + service(of: first?.id)
        case .setUnderReplicated:
            return "\(who): fewer than \(picture.status.goal) copies; "
                + Redundancy(picture.status, picture.operations).text
        case .copyIncomplete: return "a member of \(who) has no copy yet, or an old one"
        case .copiesMisplaced:
            return "copies of \(who) share a server, host or rack although another is free"
        case .copyingBlocked:
            let reason = first?.task?.waits.map(picture.text) ?? service(of: first?.id)
            return "\(who) waits for \(reason)"
        case .dataLost:
            return losses(
                byDamage: "no available replica holds these blocks: " + abridged(lostBlocks),
                byRestore: restore.cause)
        case .damagedRecords: return "\(finding.count) records on \(who) are damaged"
        case .copiesDisputed:
            return "\(finding.count) blocks on \(who) differ between copies, and nothing decides"
        default: return abridged(picture.faults(finding.code).map(\.text), separator: "; ")
        }
    }

    /// The texts for those sources of DATA_LOST that are present.
    private func losses(byDamage: String, byRestore: String) -> String {
        guard restore.count > 0 else { return byDamage }
        return lostBlocks.isEmpty ? byRestore : byDamage + "; " + byRestore
    }

    /// Each once, whatever servers tell of it.
    private var lostBlocks: [String] {
        var seen: Set<DamagedPlace> = []
        return files.filter { $0.isLost && seen.insert($0.place).inserted }.map(\.text)
    }

    // MARK: What to do

    func next(_ finding: HealthFinding) -> String {
        let disk = finding.disks.first.map { picture.name(of: $0) } ?? ""
        let set = finding.sets.first?.description ?? ""
        switch finding.code {
        case .noQuorum, .masterDown:
            return "start it again: " + Self.startCommand("master")
                + "; if it runs, check its link to \(picture.leaderText)"
        case .masterDamaged:
            return "its vote comes back within seconds; otherwise martlet master replace"
        case .masterDiskNearlyFull: return "make room on that disk, or martlet master replace"
        case .setsHeld:
            return "start every chunk server that the cell had, and make sure that no old master "
                + "runs; then: martlet meta adopt"
        case .mastersLostState: return "martlet fsck, and the alarm in the masters' logs"
        case .setUnavailable: return "martlet explain \(set), and start a server that has it"
        case .setNotServing:
            let way = self.set(finding.sets.first).flatMap { LossPlan.advice(for: $0, picture) }
            return way ?? "martlet explain \(set)"
        case .noPlace, .tooFewPlaces, .diskFull:
            return "start another chunk server, or martlet chunkserver undrain NAME"
        case .writesFail:
            return "martlet trash empty; start another chunk server, and then martlet rebalance "
                + "plan"
        case .serverDown: return nextForDown(finding.servers)
        case .serverRefused:
            return "start it with the disk that it had last, or with an empty one: copies are made "
                + "from others"
        case .diskLost:
            return "nothing, or put the old disk back: it is forgotten when its copies are "
                + "elsewhere"
        case .diskWorn:
            return "replace \(disk): martlet chunkserver list shows how far the drain is"
        case .diskFailed:
            let handle = server(finding.servers.first).map(picture.handle) ?? ""
            return "replace the disk with an empty one and start the server again; martlet "
                + "explain \(handle)"
        case .diskNearlyFull:
            return "start another chunk server, and then martlet rebalance plan"
        case .setUnderReplicated, .copyIncomplete, .copyingBlocked:
            return "martlet explain \(set)"
        case .copiesMisplaced: return "martlet fsck --repair"
        case .dataLost: return losses(byDamage: nextForLost, byRestore: restore.next)
        case .damagedRecords: return "martlet scrub status; if more come, replace \(disk)"
        case .copiesDisputed: return "martlet scrub status, and martlet verify PATH"
        case .serverUnreachable:
            return "open that port in the firewall, or correct the server's --listen address"
        case .linkBroken, .clientCannotReach:
            return "check the firewalls and routes between these hosts"
        case .copyStalled:
            return "martlet explain \(picture.repair.stalledCopies.first?.set.description ?? "SET")"
        case .planStalled: return "martlet rebalance status; martlet rebalance cancel ends the plan"
        case .clientLostWrites:
            return "write the files again that the mount's log names; a remount clears this warning"
        case .keyRotationUnfinished:
            return "run martlet key rotate --finish if it has not been run, then copy the key file "
                + "to these servers"
        case .keyExpiring: return "martlet key renew NAME --for TIME, or martlet key revoke NAME"
        }
    }

    static func startCommand(_ service: String) -> String {
        "systemctl start martlet-\(service) on the host (martlet up DIR for a local cell)"
    }

    /// `remove` is offered only of a server that nothing needs.
    private func nextForDown(_ servers: [ServerID]) -> String {
        let start = "start it again: " + Self.startCommand("chunkserver")
        let free = servers.compactMap { server($0) }.first {
            $0.neededBy == nil && picture.sets(on: $0).isEmpty
        }
        guard let free else { return start + "; after a minute its copies are made elsewhere" }
        return start + "; its copies are elsewhere: if it never comes back, martlet chunkserver "
            + "remove \(picture.handle(of: free))"
    }

    private var nextForLost: String {
        let lost = files.filter(\.isLost)
        let absent = Set(lost.flatMap(\.absent)).sorted().map { picture.name(of: $0) }
        let start =
            absent.isEmpty ? "" : "start \(abridged(absent)), which may have it; otherwise "
        let sets = Set(lost.compactMap(\.set)).sorted().map(\.description)
        return start + "restore the file from a backup (martlet put --force), or go on without "
            + "the block: martlet set accept-loss \(sets.first ?? "SET")"
    }
}
