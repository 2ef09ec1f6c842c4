// The texts for the reasons why tasks wait and why disks are unsuitable, shared by all reports.

import Base
import Placement
import Wire

extension CellOverview {
    /// Completes the phrase "waiting for …".
    func text(_ reason: WaitReason) -> String {
        switch reason {
        case .held(let reason): "the restore to finish (\(text(reason)))"
        case .frozen:
            "an operator: a disk has a newer epoch than the masters (see the masters' log)"
        case .primary(let disk): "its primary, \(name(of: disk)), which is not serving yet"
        case .busy(let disk): "\(name(of: disk)) to finish other copies"
        case .planRate: "the plan's bandwidth limit"
        case .absent(let seconds):
            "the missing disk to return (\(seconds) s of the repair delay left)"
        case .unseen(let disk):
            "\(name(of: disk)), which has a replica that the masters do not know"
        case .place(let disk): "its target disk: " + text(disk)
        case .noPlace(let disks) where disks.isEmpty: "another disk: the cell has no spare one"
        case .noPlace(let disks): "a suitable disk: " + disks.map(text).joined(separator: ", ")
        }
    }
    private func text(_ disk: UnfitDisk) -> String {
        let name = name(of: disk.disk)
        if let obstacle = disk.obstacle { return "\(name) \(obstacle.text)" }
        if let link = server(of: disk.disk).flatMap({ brokenLinks(of: $0).first }) {
            return "\(name) has a broken link (\(link))"
        }
        if repair.stalledCopies.contains(where: { $0.target == disk.disk }) {
            return "\(name) made no progress in the last attempt"
        }
        let report = server(of: disk.disk)?.disks.first { $0.disk == disk.disk }
        let usage = report.map { " (\($0.used * 100 / max(1, $0.capacity)) % used)" } ?? ""
        return "\(name) shares a host or rack with another replica, or is too full\(usage)"
    }

    /// Describes the broken links of a server: all of them, or those to `peers`.
    func brokenLinks(of server: ServerStatus, to peers: [ServerStatus]? = nil) -> [String] {
        repair.brokenLinks.compactMap { link in
            guard link.from.unit == server.id.unit || link.to.unit == server.id.unit else {
                return nil
            }
            let other = link.from.unit == server.id.unit ? link.to : link.from
            guard peers?.contains(where: { $0.id.unit == other.unit }) ?? true,
                let from = self.server(link.from), let to = self.server(link.to)
            else { return nil }
            return "\(name(of: from)) cannot reach \(from.id == to.id ? leaderText : name(of: to))"
        }
    }

    /// Why a restored set is still offline.
    func text(_ reason: HoldReason) -> String {
        switch reason {
        case .notOrdered: "martlet meta adopt has not been run"
        case .notReported(let disk): "\(name(of: disk)) has not reported"
        case .hasNoCopy(let disk): "member \(name(of: disk)) has no replica"
        case .isUnknown(let disk): "member disk \(disk) is unknown: start its server"
        case .noSoundCopy: "no member has an intact replica"
        case .goesOn: "coming online"
        }
    }

    /// Why a disk is not a member of a set.
    func text(_ absence: Absence) -> String {
        switch absence {
        case .obstacle(let obstacle): obstacle.text
        case .disconnected(let disk): "has no working link to \(name(of: disk))"
        case .shares(.otherDisk, let disk):
            "is on the same server as the replica on \(name(of: disk))"
        case .shares(.otherServer, let disk):
            "is on the same host as the replica on \(name(of: disk))"
        case .shares(_, let disk): "is in the same rack as the replica on \(name(of: disk))"
        case .spare: "is suitable, but the set is fully replicated"
        case .candidate: "is a candidate for the missing replica"
        }
    }

    /// What the first waiting set is waiting for.
    func blocker(of sets: [SetStatus]) -> String? {
        sets.lazy.compactMap { $0.task?.waits }.first.map(text)
    }
}

extension DiskObstacle {
    var text: String {
        switch self {
        case .unknown: "is unknown"
        case .serverIsDown: "is on a server that is down"
        case .hasFailed: "has failed"
        case .isGray: "has recently been too slow or flapping"
        case .isDraining: "is on a server that is being drained"
        case .isFull: "is full"
        }
    }
}
