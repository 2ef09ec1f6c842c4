// Reasons in words, with the names of servers: the one place where they are made, for `explain`,
// `health`, `fsck`, `rebalance` and all commands that wait.

import Base
import Client
import Placement
import Wire

extension CellPicture {
    /// What a copy waits for.
    func text(_ reason: WaitReason) -> String {
        switch reason {
        case .held(let reason): text(reason)
        case .frozen: "a disk knows a later epoch than the masters: see the log"
        case .primary(let disk): "its primary, \(name(of: disk)), which does not serve yet"
        case .busy(let disk): "its turn: \(name(of: disk)) is busy copying"
        case .planRate: "its turn: the plan's limit of bytes a second"
        case .absent(let seconds): "\(seconds) s more for the disk that left"
        case .unseen(let disk): "\(name(of: disk)), which has a copy that the masters never knew"
        case .place(let disk): text(disk)
        case .noPlace(let disks) where disks.isEmpty: "another disk: the cell has no more"
        case .noPlace(let disks): "a place: " + disks.map(text).joined(separator: ", ")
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
        return "\(name) is too close to another replica, or too full for a move"
    }

    /// Describes the broken links of a server: all of them, or those to `peers`.
    func brokenLinks(of server: ServerStatus, to peers: [ServerStatus]? = nil) -> [String] {
        repair.brokenLinks.compactMap { link in
            guard link.from.unit == server.id.unit || link.to.unit == server.id.unit else {
                return nil
            }
            let other = link.from.unit == server.id.unit ? link.to : link.from
            guard peers?.contains(where: { $0.id.unit == other.unit }) ?? true,
                let from = status.servers.first(where: { $0.id == link.from }),
                let to = status.servers.first(where: { $0.id == link.to })
            else { return nil }
            return "\(name(of: from)) cannot reach \(from.id == to.id ? leaderText : name(of: to))"
        }
    }

    /// Why a set of a loaded state does not go on.
    func text(_ reason: HoldReason) -> String {
        switch reason {
        case .notOrdered: "no adoption was ordered"
        case .notReported(let disk): "\(name(of: disk)) has not reported"
        case .hasNoCopy(let disk): "\(name(of: disk)), a member, has no copy of it"
        case .isUnknown(let disk): "disk \(disk), a member, is not known: start its server"
        case .noSoundCopy: "no member has a sound copy of it"
        case .goesOn: "goes on"
        }
    }

    /// What keeps a disk from being a member.
    func text(_ absence: Absence) -> String {
        switch absence {
        case .obstacle(let obstacle): obstacle.text
        case .disconnected(let disk): "has no working link to \(name(of: disk))"
        case .shares(.otherDisk, let disk):
            "is on the same server as the copy on \(name(of: disk))"
        case .shares(.otherServer, let disk):
            "is on the same host as the copy on \(name(of: disk))"
        case .shares(_, let disk): "is in the same rack as the copy on \(name(of: disk))"
        case .spare: "is as good a place; the set has all its copies"
        case .candidate: "may get the missing copy"
        }
    }

    /// What the first of these sets that waits is waiting for.
    func blocker(of sets: [SetStatus]) -> String? {
        sets.lazy.compactMap { $0.task?.waits }.first.map(text)
    }
}

extension DiskObstacle {
    var text: String {
        switch self {
        case .unknown: "is not known"
        case .serverIsDown: "is on a server that is down"
        case .hasFailed: "has failed"
        case .isGray: "was too slow lately"
        case .isDraining: "is on a server that is drained"
        case .isFull: "is full"
        }
    }
}
