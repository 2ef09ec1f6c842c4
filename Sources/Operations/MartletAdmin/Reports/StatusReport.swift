// The summary of a cell: masters, chunk servers, replica sets and content.

package import Base
package import MartletKit
import Wire

package struct StatusReport: PlainReport {
    private let overview: CellOverview
    /// Masters that the cell removed but that are still running.
    private let removed: [String]
    private let losses: LostFiles

    private var status: CellStatus { overview.status }
    private var content: UInt64 { overview.summary.contentBytes }
    private var redundancy: RedundancyReport { RedundancyReport(overview) }

    package init(_ admin: Admin) throws(MartletError) {
        var overview = try admin.overview(with: [])
        // A cell cannot take the precautions before its upgrade is complete.
        overview.notifications =
            try admin.notifications() ?? NotifyFacts(taken: Precaution.allCases)
        let removed = MasterProbe.removed(admin.target, overview.status).map(\.name)
        self.init(overview, removed: removed, losses: try LostFiles(admin, patience: .zero))
    }

    package init(
        _ overview: CellOverview, removed: [String] = [], losses: LostFiles = LostFiles()
    ) {
        self.losses = losses
        self.overview = overview
        self.removed = removed
    }

    private func total(_ value: (DiskReport) -> UInt64) -> UInt64 {
        status.servers.reduce(0) { $0 + $1.total(value) }
    }

    private var ratio: Double? {
        let stored = total(\.stored)
        return stored == 0 ? nil : Double(total(\.logical)) / Double(stored)
    }

    package var text: String {
        let sets = status.sets
        let isHealthy =
            sets.healthy == sets.total && status.masters.allSatisfy(\.isUp)
            && status.servers.allSatisfy(\.isUp)
            && total(\.scrub.damaged) + total(\.scrub.disputed) == 0 && losses.count == 0
            && overview.storage.degradedCount == 0
        var rows = [["MASTER", "ADDRESS", "STATE", "DURABLE"]]
        for master in status.masters {
            rows.append([
                "\(master.id)", master.address.network, master.state, "\(master.durable)",
            ])
        }
        var servers = [
            ["CHUNK SERVER", "ADDRESS", "STATE", "USED", "CAPACITY", "STORED", "TRASH"]
        ]
        for server in overview.servers {
            let failed = server.disks.contains(where: \.hasFailed)
            // The usage is unknown if the server has been down since before this leader's election.
            let used = server.total(\.used)
            servers.append([
                overview.name(of: server), server.address.network,
                !server.isUp ? "down" : failed ? "disk failed" : "up",
                used == 0 && !server.isUp ? "-" : Amounts.human(used),
                Amounts.human(server.total(\.capacity)),
                Amounts.human(server.total(\.stored)),
                Amounts.human(overview.strayBytes(on: server)),
            ])
        }
        let ratio = self.ratio.map { Amounts.decimal($0, places: 2) } ?? "-"
        var notes = [overview.operations.pausedPlan, overview.maintenanceNote, losses.progress]
            .compactMap { $0 }
        if overview.storage.isEnabled {
            notes.append("stripes       \(Amounts.human(overview.storage.codedBytes)) are coded")
        }
        if losses.count > 0 {
            notes.append("lost          files that lost data: \(losses.count) (see martlet fsck)")
        }
        if overview.summary.uncounted > 0 {
            notes.append(
                "counting      the new leader's totals omit \(overview.summary.uncounted) sets")
        }
        notes += removed.map {
            "\($0) was removed from the cell but is still running: stop it, and remove it from the "
                + "list of masters"
        }
        notes += overview.notifications.notes
        return """
            cell \(status.cell): \(isHealthy ? "healthy" : "degraded"), goal \(status.goal)

            \(table(rows))

            \(table(servers))

            replica sets  \(sets.total): \(sets.healthy) healthy, \(sets.waiting) waiting for a \
            member, \(sets.underReplicated) under-replicated
            redundancy    \(redundancy.text)
            content       \(status.files) files, \(status.directories) directories, \
            \(Amounts.human(status.fileBytes))
            data          \(Amounts.human(content)) compressed, ratio \(ratio); on disks \
            \(Amounts.human(total(\.stored))) for all replicas, including \
            \(Amounts.human(overview.strayBytes)) of stray replicas
            scrub         \(total(\.scrub.damaged)) damaged records, \
            \(total(\.scrub.disputed)) blocks whose replicas differ
            clients       \(status.sessions) sessions\(notes.map { "\n" + $0 }.joined())
            """
    }

    package var json: JSON {
        let masters = status.masters.map { master in
            master.json(chosen: status.chosen)
                + JSON([
                    "connections": master.connections.map { Self.json($0) }
                ])
        }
        let leader = status.masters.first(where: \.isLeader)
        let sets = status.sets
        return JSON([
            "schema": 1, "cell": "\(status.cell)", "goal": status.goal,
            "leader": leader.map { $0.id.rawValue }, "configuration": status.configuration,
            "round": status.round, "chosen": status.chosen.rawValue,
            "applied": status.applied.rawValue, "masters": masters, "removed_masters": removed,
            "chunkservers": overview.servers.map {
                Self.json($0, overview.strayBytes(on: $0))
                    + JSON(["medium": overview.medium(of: $0)])
            },
            "sets": JSON([
                "total": sets.total, "healthy": sets.healthy, "waiting": sets.waiting,
                "under_replicated": sets.underReplicated,
            ]),
            "redundancy": redundancy.json, "files": status.files, "directories": status.directories,
            "sessions": status.sessions, "file_bytes": status.fileBytes,
            "capacity": total(\.capacity), "used": total(\.used), "logical": total(\.logical),
            "stored": total(\.stored), "content_stored": content,
            "trash": overview.strayBytes, "damaged": total(\.scrub.damaged),
            "disputed": total(\.scrub.disputed), "ratio": ratio,
            "coded_bytes": overview.storage.codedBytes,
            "receivers": overview.notifications.receivers.count,
            "to_do": overview.notifications.open.map(\.name),
            "declined": overview.notifications.declined.map(\.name),
        ])
    }

    private static func json(_ server: ServerStatus, _ trash: UInt64) -> JSON {
        let disks = server.disks.map { disk in
            JSON([
                "id": "\(disk.disk)", "incarnation": disk.incarnation.rawValue,
                "capacity": disk.capacity, "used": disk.used, "stored": disk.stored,
                "logical": disk.logical, "recent_bytes": disk.recentBytes, "failed": disk.hasFailed,
                "refuses_data": disk.refusesData, "file_system": "\(disk.space.fileSystem)",
                "file_system_free": disk.space.free, "appended": disk.cleaning.appended,
                "moved": disk.cleaning.moved, "cleaned_segments": disk.cleaning.segments,
                "folded_blocks": disk.cleaning.folded,
            ])
        }
        return JSON([
            "id": "\(server.id)", "name": server.name, "rack": server.rack,
            "address": server.address.network, "up": server.isUp, "silent_seconds": server.silence,
            "trash": trash, "connections": json(server.connections), "disks": disks,
        ])
    }

    private static func json(_ counts: ConnectionCounts) -> JSON {
        JSON([
            "bad_frames": counts.badFrames, "refused": counts.refused,
        ])
    }
}
