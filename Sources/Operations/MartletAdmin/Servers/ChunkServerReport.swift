// The chunk servers of a cell, and draining them.

package import Base
package import MartletKit
import Wire

package struct ChunkServerReport: PlainReport {
    private let overview: CellOverview
    private let encryption: EncryptionStatus

    package init(_ overview: CellOverview, _ encryption: EncryptionStatus? = nil) {
        (self.overview, self.encryption) = (overview, encryption ?? EncryptionStatus())
    }

    private func state(_ server: ServerStatus) -> String {
        let isDraining = overview.isDraining(server)
        if server.isRefused { return "refused" }
        if !server.isUp { return isDraining ? "down, draining" : "down" }
        if server.disks.contains(where: \.hasFailed) { return "disk failed" }
        guard isDraining else { return "up" }
        return overview.setCount(on: server) == 0 ? "drained" : "draining"
    }

    private func remarks(_ server: ServerStatus) -> String {
        (overview.repair.unreachable.contains(server.id) ? ", unreachable" : "")
            + (overview.maintenanceLeft(of: server) == nil ? "" : ", maintenance")
    }

    package var text: String {
        var rows = [
            ["CHUNK SERVER", "ID", "RACK", "STATE", "SETS", "USED", "CAPACITY", "USE", "TRASH"]
                + ["MEDIUM", "ENCRYPTED"]
        ]
        for server in overview.servers {
            let used = server.total(\.used)
            let capacity = server.total(\.capacity)
            let percent = capacity == 0 ? 0 : Double(used) * 100 / Double(capacity)
            rows.append([
                server.name, "\(server.id)", server.rack.isEmpty ? "-" : server.rack,
                state(server) + remarks(server),
                "\(overview.setCount(on: server))",
                Amounts.human(used), Amounts.human(capacity),
                Amounts.decimal(percent, places: 1) + " %",
                Amounts.human(overview.strayBytes(on: server)), overview.medium(of: server) ?? "-",
                encryption.text(of: .chunkServer, server.id.rawValue, isUp: server.isUp),
            ])
            for disk in server.lost {
                rows.append([
                    server.name, "disk \(disk)", "-", "lost",
                    "\(overview.setCount(on: disk))", "-", "-", "-", "-", "-", "-",
                ])
            }
        }
        return table(rows)
    }

    package var json: JSON {
        let servers = overview.servers.map { server in
            JSON([
                "id": "\(server.id)", "name": server.name, "rack": server.rack,
                "medium": overview.medium(of: server),
                "state": state(server), "up": server.isUp, "draining": overview.isDraining(server),
                "sets": overview.setCount(on: server),
                "used": server.total(\.used),
                "capacity": server.total(\.capacity),
                "trash": overview.strayBytes(on: server),
                "maintenance_seconds_left": overview.maintenanceLeft(of: server),
                "unreachable": overview.repair.unreachable.contains(server.id),
                "lost_disks": server.lost.map { disk in
                    JSON([
                        "id": "\(disk)", "sets": overview.setCount(on: disk),
                    ])
                },
            ]) + encryption.json(of: .chunkServer, server.id.rawValue, isUp: server.isUp)
        }
        return JSON(["schema": 1, "chunkservers": servers])
    }
}

/// Moves every replica off some chunk servers.
package struct Drain {
    private let admin: Admin
    private let servers: [ServerStatus]
    private let total: Int
    package let warnings: [String]

    package var names: String { servers.names }

    package init(starting names: [String], _ admin: Admin) throws(MartletError) {
        let overview = try admin.overview(with: [])
        self.admin = admin
        servers = try overview.servers(named: names)
        total = servers.reduce(0) { $0 + overview.setCount(on: $1) }
        // A repetition of the command only waits for the running drain.
        let check =
            servers.allSatisfy(overview.isDraining) ? nil : try DrainCheck(servers, overview, admin)
        try admin.perform(on: servers) { .drain($0, isDraining: true) }
        warnings = check?.warnings ?? []
    }

    package func progress() throws(MartletError) -> TaskProgress {
        let now = try admin.overview(with: [])
        if let undone = servers.first(where: { !now.isDraining($0) }) {
            throw MartletError(.failed, "the drain of \(undone.name) was cancelled")
        }
        // A server may have a new disk by now.
        let current = servers.compactMap { now.server($0.id) }
        var (sets, bytes, blocker) = (0, UInt64(0), String?.none)
        for server in current where now.setCount(on: server) > 0 {
            sets += now.setCount(on: server)
            let stored = server.total(\.stored)
            bytes += stored - min(stored, now.strayBytes(on: server))
            for disk in server.disks.map(\.disk) where blocker == nil {
                blocker = try now.blocker(admin, in: .disk(disk)) {
                    $0.configuration.members.contains(disk)
                }
            }
        }
        return TaskProgress(
            done: total - min(total, sets), mark: now.copied, total: total, unit: "sets",
            blocker: blocker, left: TaskProgress.left(bytes: bytes, now.operations.copyRate))
    }
}
