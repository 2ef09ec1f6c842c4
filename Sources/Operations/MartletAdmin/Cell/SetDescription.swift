// Describes one replica set for `info` and `explain`: its members, their state, and its task.

import Base
import MartletKit
import Supervisor
import Wire

extension CellOverview {
    enum CopyState: Equatable {
        case current
        /// The replica lacks this many of the primary's records.
        case behind(UInt64)
        case older(Epoch)
        case damaged, absent, down

        /// Programs compare these values in JSON.
        var text: String {
            switch self {
            case .current: "current"
            case .behind(let records): "\(records) records behind"
            case .older(let epoch): "of the older epoch \(epoch)"
            case .damaged: "has damaged records"
            case .absent: "not there yet"
            case .down: "its server is down"
            }
        }
    }

    func state(of disk: DiskID, in set: SetStatus) -> CopyState {
        guard server(of: disk)?.isUp ?? false else { return .down }
        guard let copy = set.copies.first(where: { $0.disk == disk }) else { return .absent }
        if copy.epoch < set.configuration.epoch { return .older(copy.epoch) }
        if copy.hasRot { return .damaged }
        let primary = set.copies.first { $0.disk == set.configuration.primary }
        let last = primary?.prepared.rawValue ?? 0
        return copy.prepared.rawValue < last ? .behind(last - copy.prepared.rawValue) : .current
    }

    /// Describes the set's task and what it is waiting for; nil if there is none.
    func task(of set: SetStatus) -> String? {
        guard let task = set.task else { return nil }
        let from = task.from.map { name(of: $0) } ?? "a disk"
        let what =
            switch task.kind {
            case .repair: "adding a replica"
            case .drain where task.from.flatMap({ server(of: $0) }).map(isDraining) == false:
                "moving the replica off \(from), which "
                    + (storage.separatesMedia ? "has another medium, or which " : "")
                    + "a client cannot reach"
            case .drain: "moving the replica off \(from), which is being drained"
            case .move: "moving the replica off \(from) for a rebalance plan"
            }
        let to = task.to.map { ", target \(name(of: $0)), \(task.percent) % copied" } ?? ""
        let stalled = stall(of: set).map {
            "; no progress for \($0.seconds) s, abandoned the copy to \(name(of: $0.target))"
        }
        return what + to + (stalled ?? "") + (task.waits.map { "; waiting for " + text($0) } ?? "")
    }

    /// The leader's report that the set's task makes no progress.
    func stall(of set: SetStatus) -> StalledCopy? {
        repair.stalledCopies.first { $0.set == set.id }
    }

    /// A value that changes whenever any copy makes progress.
    var copied: UInt64 { summary.progress }

    /// The seconds that the set's task needs if no other copy runs; nil if there is none.
    func seconds(of set: SetStatus) -> Int? {
        guard let task = set.task else { return nil }
        let left = set.stored - set.stored / 100 * UInt64(min(100, task.percent))
        return Int(set.repairWait ?? 0)
            + RedundancyReport.seconds(toCopy: left, operations.copyRate)
    }

    /// Describes whether the set can be read and written.
    func service(of set: SetStatus) -> String {
        if let reason = set.held { return "offline after a metadata restore: \(text(reason))" }
        if set.isFrozen { return "frozen: a disk has a newer epoch than the masters" }
        let backups = set.configuration.backups.compactMap { server(of: $0) }
        if let primary = server(of: set.configuration.primary),
            let link = brokenLinks(of: primary, to: backups).first
        {
            return "cannot replicate writes: \(link)"
        }
        if set.isServing {
            return "serving" + (set.isFull ? ", but full: accepts no new chunks" : "")
        }
        let living = set.configuration.members.count { server(of: $0)?.isUp ?? false }
        let needed = set.configuration.requiredMembers
        return !set.configuration.isAvailable(with: living)
            ? "not writable: \(living) members are up, \(needed) are needed"
            : "waiting for its primary, \(name(of: set.configuration.primary)), or a new epoch"
    }

    /// A row for each member, the primary first.
    func memberRows(_ set: SetStatus) -> [[String]] {
        ordered(set).map { disk in
            let server = server(of: disk)
            let isPrimary = disk == set.configuration.primary
            let rack = server?.rack ?? ""
            return [
                name(of: disk), isPrimary ? "primary" : "backup", "\(disk)",
                server?.address.network ?? "-", rack.isEmpty ? "-" : rack,
                state(of: disk, in: set).text,
            ]
        }
    }
    static let memberHead = ["CHUNK SERVER", "ROLE", "DISK", "ADDRESS", "RACK", "COPY"]

    private func ordered(_ set: SetStatus) -> [DiskID] {
        [set.configuration.primary] + set.configuration.backups
    }

    /// A set with its members.
    func json(_ set: SetStatus) -> JSON {
        let members = ordered(set).map { disk in
            let server = server(of: disk)
            let copy = set.copies.first { $0.disk == disk }
            let state = state(of: disk, in: set)
            return JSON([
                "id": "\(disk)", "chunkserver": name(of: disk),
                "address": server?.address.network ?? "", "host": server?.address.machine ?? "",
                "rack": server?.rack ?? "", "primary": disk == set.configuration.primary,
                "up": server?.isUp ?? false, "current": state == .current, "state": state.text,
                "epoch": copy.map { $0.epoch.rawValue },
                "record": copy.map { $0.prepared.rawValue }, "stored": copy.map { $0.stored },
            ])
        }
        // Programs compare the state of a healthy set. The other states are explanations.
        let text = service(of: set)
        return JSON([
            "id": set.id.rawValue, "epoch": set.configuration.epoch.rawValue,
            "goal": goal(of: set).members,
            "serving": set.isServing, "state": text == "serving" ? "serves" : text,
            "full": set.isFull,
            "chunks": set.chunks, "stored": set.stored, "members": members, "task": taskJSON(set),
        ])
    }
    private func taskJSON(_ set: SetStatus) -> JSON {
        guard let task = set.task else { return .null }
        return JSON([
            "kind": "\(task.kind)", "from": task.from.map { name(of: $0) },
            "to": task.to.map { name(of: $0) }, "percent": task.percent,
            "waits_for": task.waits.map { text($0) }, "seconds": seconds(of: set),
        ])
    }
}
