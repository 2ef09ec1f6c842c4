// Why replicas are where they are, and what repairs and drains are waiting for.

package import Base
package import MartletKit
import Placement
import Wire

package struct ExplainReport: Report {
    /// The argument of `martlet explain`.
    package enum Subject {
        case path(RemotePath)
        /// The number of a set or a group, or the name or id of a chunk server.
        case name(String)

        package init(_ text: String) throws(MartletError) {
            self = text.hasPrefix("/") ? .path(try RemotePath(text)) : .name(text)
        }
    }
    private enum Content {
        case file(FileLocations, [SetExplanation])
        case set(SetExplanation)
        case group(GroupDescription)
        case servers([ServerExplanation])
    }

    /// The maximum number of sets that are explained for one file.
    private static let setsPerFile = 8

    private let content: Content

    package init(_ subject: Subject, _ admin: Admin) throws(MartletError) {
        var overview = try admin.overview(with: [])
        switch subject {
        case .path(let path): self.init(try FileLocations(path, admin, overview))
        case .name(let name):
            // The name may be that of a set.
            overview.labels = try admin.labels(of: (try? overview.servers(named: [name])) ?? [])
            try self.init(name, overview, admin)
        }
    }

    private init(_ file: FileLocations) {
        let sets = file.sets.prefix(Self.setsPerFile).map { SetExplanation($0.set, file.overview) }
        content = .file(file, sets)
    }

    package init(
        _ name: String, _ overview: CellOverview, _ source: some SetSource
    ) throws(MartletError) {
        if let number = UInt64(name) {
            let id = SetID(rawValue: number)
            if let set = try overview.loading(.named([id]), from: source).set(id) {
                content = .set(SetExplanation(set, overview))
                return
            }
            if let group = try overview.groups(of: [id], from: source).first {
                content = .group(GroupDescription(group, overview))
                return
            }
            guard overview.status.servers.contains(where: { "\($0.id)" == name }) else {
                throw MartletError(
                    .notFound, "there is no set \(name) (martlet explain SERVER lists sets)")
            }
        }
        content = .servers(
            try overview.servers(named: [name]).map { (server) throws(MartletError) in
                ServerExplanation(server, try overview.loading(.on([server]), from: source))
            })
    }

    package func text(_ show: NameStyle) -> String {
        switch content {
        case .set(let set): return set.text
        case .group(let group): return group.text
        case .servers(let servers): return servers.map(\.text).joined(separator: "\n\n")
        case .file(let file, let sets):
            var text = file.head(show)
            if file.attributes.kind != .file {
                text += "\n  no chunks: it is stored as metadata on a majority of the masters"
            }
            for (set, chunks) in zip(sets, file.sets.map(\.chunks)) {
                text += "\n\nchunks \(FileLocations.ranges(chunks)): " + set.text
            }
            text += file.groupsText(atMost: Self.setsPerFile)
            let more = file.sets.count - sets.count + max(0, file.groups.count - Self.setsPerFile)
            if more > 0 { text += "\n\nand \(more) more sets: martlet info \(file.path)" }
            return text
        }
    }

    package var json: JSON {
        let fields =
            switch content {
            case .set(let set): set.json
            case .group(let group): group.json
            case .servers(let servers): JSON(["chunkservers": servers.map(\.json)])
            case .file(let file, let sets): file.json(sets: sets.map(\.json))
            }
        return JSON(["schema": 1]) + fields
    }
}

private struct SetExplanation {
    let set: SetStatus
    let overview: CellOverview
    private let places: PlaceExplanation

    init(_ set: SetStatus, _ overview: CellOverview) {
        self.set = set
        self.overview = overview
        places = PlaceExplanation(
            members: set.configuration.members, goal: overview.goal(of: set), in: overview.view)
    }

    private func reason(_ member: MemberPlace) -> String {
        let far: String? =
            switch (member.separation, member.nearest) {
            case (.otherRack, _): "no other replica in this rack"
            case (.otherHost, _): "no other replica on this host"
            case (.otherServer, let near?):
                "a different server on the same host as \(overview.name(of: near))"
            case (.otherDisk, let near?):
                "a different disk of the same server as \(overview.name(of: near))"
            default: nil
            }
        let use = "\(member.usedPercent) % used"
        let now = member.obstacle.map { "the disk \($0.text)" }
        return [far, use, now].compactMap { $0 }.joined(separator: ", ")
    }

    /// The task that is in progress for the set, or why there is none.
    private var doing: String {
        if let task = overview.task(of: set) {
            guard set.task?.waits?.isBlocked != true, overview.stall(of: set) == nil,
                let seconds = overview.seconds(of: set)
            else { return task }
            return task + ", about \(seconds) s without other copies running"
        }
        let goal = overview.goal(of: set)
        let members = set.configuration.members.count
        if goal.isShort(members) { return "the leader is about to start a repair" }
        if goal.hasSurplus(members) {
            return "surplus replicas are removed once the remaining ones are intact"
        }
        return set.isServing
            ? "nothing; the set has all \(goal) replicas"
            : "nothing; the set must start serving first"
    }

    var text: String {
        let configuration = set.configuration
        var rows = [CellOverview.memberHead + ["WHY HERE"]]
        for row in overview.memberRows(set) {
            let member = places.members.first { "\($0.disk)" == row[2] }
            rows.append(row + [member.map(reason) ?? "-"])
        }
        var lines = [
            "set \(set.id), epoch \(configuration.epoch): \(configuration.members.count) of "
                + "\(overview.goal(of: set)) replicas; \(overview.service(of: set))",
            "  \(set.chunks) chunks, \(Amounts.human(set.stored)) stored per replica", "",
            table(rows), "",
        ]
        lines += set.groups.map { "a column of " + GroupDescription($0, overview).text + "\n" }
        if !places.others.isEmpty, set.groups.isEmpty {
            lines.append("not on:")
            lines += places.others.map {
                "  \(overview.name(of: $0.disk)): \(overview.text($0.absence))"
            }
        }
        lines.append("in progress: " + doing)
        if let advice = LossPlan.advice(for: set, overview) { lines.append(advice) }
        return lines.joined(separator: "\n")
    }

    var json: JSON {
        let reasons = places.members.map { member in
            JSON([
                "id": "\(member.disk)", "chunkserver": overview.name(of: member.disk),
                "reason": reason(member), "used_percent": member.usedPercent,
            ])
        }
        let others = places.others.map { other in
            JSON([
                "id": "\(other.disk)", "chunkserver": overview.name(of: other.disk),
                "reason": overview.text(other.absence),
            ])
        }
        return overview.json(set)
            + JSON([
                "here_because": reasons, "not_on": others, "under_way": doing,
                "groups": set.groups.map { GroupDescription($0, overview).json },
            ])
    }
}

/// The state and the pending tasks of a chunk server, or of one of its disks.
private struct ServerExplanation {
    let server: ServerStatus
    let overview: CellOverview
    private let sets: [SetStatus]
    /// The sets that have a task and a present or future replica on this server.
    private let waiting: [SetStatus]
    private let obstacles: [(disk: DiskReport, obstacle: String?)]

    init(_ server: ServerStatus, _ overview: CellOverview) {
        self.server = server
        self.overview = overview
        let disks = server.disks.map(\.disk)
        sets = overview.sets(on: disks)
        waiting = overview.sets.filter { set in
            guard let task = set.task else { return false }
            return disks.contains { task.to == $0 || set.configuration.members.contains($0) }
        }
        let view = overview.view
        let isolation = view.isIsolated(server.id) ? "has no link to another chunk server" : nil
        obstacles = server.disks.map { ($0, view.obstacle($0.disk)?.text ?? isolation) }
    }

    private var primaries: Int {
        sets.count { overview.server(of: $0.configuration.primary)?.id == server.id }
    }
    private var draining: [SetStatus] { sets.filter { $0.task?.kind == .drain } }

    /// The progress of the drain and what blocks it; nil if the server is not being drained.
    private var drain: String? {
        guard overview.isDraining(server) else { return nil }
        guard !sets.isEmpty else {
            return "drained: no replicas are left; run martlet chunkserver remove "
                + overview.handle(of: server)
        }
        let bytes = sets.reduce(0) { $0 + $1.stored }
        let left = RedundancyReport.seconds(toCopy: bytes, overview.operations.copyRate)
        let blocked = draining.compactMap { $0.task?.waits }.filter(\.isBlocked)
        var text = "draining: \(sets.count) sets are left, \(Amounts.human(bytes)) to copy"
        text += ", about \(left) s"
        if let first = blocked.first {
            text += "; \(blocked.count) of them are waiting for \(overview.text(first))"
        }
        return text
    }

    private var isUnreachable: Bool { overview.repair.unreachable.contains(server.id) }

    private var state: String {
        if server.isRefused {
            return
                "refused: its disk is outdated or a clone; start it with its most recent disk or "
                + "an empty one"
        }
        if isUnreachable { return "up, but no other chunk server can reach its address" }
        if server.isUp { return "up" }
        let unit = overview.servers.filter { $0.id.unit == server.id.unit && $0.isUp }
        if server.disks.contains(where: \.hasFailed) || !unit.isEmpty {
            return "down: its disk has failed or was removed"
        }
        return "down: " + CellOverview.silence(of: server)
    }

    var text: String {
        var lines = [
            "\(server.name) (\(server.id)) at \(server.address.network), rack "
                + "\(server.rack.isEmpty ? "-" : server.rack): \(state)",
            "  \(sets.count) sets have a replica here; primary of \(primaries)",
        ]
        if let label = overview.labels[server.id] { lines.append("  " + label.text.printable) }
        for (disk, obstacle) in obstacles {
            let data = obstacle.map { "accepts no new data: it \($0)" } ?? "accepts new data"
            let usage = "\(Amounts.human(disk.used)) of \(Amounts.human(disk.capacity)) used"
            lines.append("  disk \(disk.disk): \(server.isUp ? usage : "usage unknown"), \(data)")
        }
        lines += overview.brokenLinks(of: server).map { "  " + $0 }
        let trash = overview.strayBytes(on: server)
        if trash > 0 {
            lines.append(
                "  \(Amounts.human(trash)) in stray replicas; martlet trash empty deletes them")
        }
        for disk in server.lost {
            let sets = overview.setCount(on: disk)
            lines.append(
                "  disk \(disk): missing; it is forgotten when it has left its last set (\(sets) "
                    + "remain)")
        }
        if let drain { lines.append("  " + drain) }
        if !waiting.isEmpty {
            lines.append("  in progress:")
            lines += waiting.prefix(16).map { "    set \($0.id): \(overview.task(of: $0) ?? "")" }
            if waiting.count > 16 { lines.append("    and \(waiting.count - 16) more sets") }
        }
        return lines.joined(separator: "\n")
    }

    var json: JSON {
        let disks = obstacles.map { disk, obstacle in
            JSON([
                "id": "\(disk.disk)", "used": disk.used, "capacity": disk.capacity,
                "failed": disk.hasFailed, "takes_new_data": obstacle == nil, "obstacle": obstacle,
            ])
        }
        let tasks = waiting.map { overview.json($0) }
        return JSON([
            "id": "\(server.id)", "name": server.name, "rack": server.rack,
            "address": server.address.network, "up": server.isUp, "state": state, "disks": disks,
            "trash": overview.strayBytes(on: server), "lost_disks": server.lost.map { "\($0)" },
            "sets": sets.map { $0.id.rawValue }, "broken_links": overview.brokenLinks(of: server),
            "primaries": primaries, "drain": drain, "under_way": tasks,
            "location": overview.labels[server.id]?.json,
        ])
    }
}
