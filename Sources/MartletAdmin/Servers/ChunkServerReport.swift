// The chunk servers of a cell, and draining them.

import Base
package import MartletKit
import Wire

package struct ChunkServerReport: PlainReport {
    private let picture: CellPicture

    package init(_ picture: CellPicture) { self.picture = picture }

    private func state(_ server: ServerStatus) -> String {
        let isDraining = picture.isDraining(server)
        if server.isRefused { return "refused" }
        if !server.isUp { return isDraining ? "down, draining" : "down" }
        if server.disks.contains(where: \.hasFailed) { return "disk failed" }
        guard isDraining else { return "up" }
        return picture.sets(on: server).isEmpty ? "drained" : "draining"
    }

    private func remarks(_ server: ServerStatus) -> String {
        (picture.repair.unreachable.contains(server.id) ? ", unreachable" : "")
            + (picture.rest(of: server) == nil ? "" : ", maintenance")
    }

    package var text: String {
        var rows = [
            ["CHUNK SERVER", "ID", "RACK", "STATE", "SETS", "USED", "CAPACITY", "USE", "TRASH"]
        ]
        for server in picture.servers {
            let used = server.disks.reduce(0) { $0 + $1.used }
            let capacity = server.disks.reduce(0) { $0 + $1.capacity }
            let percent = capacity == 0 ? 0 : Double(used) * 100 / Double(capacity)
            rows.append([
                server.name, "\(server.id)", server.rack.isEmpty ? "-" : server.rack,
                state(server) + remarks(server),
                "\(picture.sets(on: server).count)",
                Amounts.human(used), Amounts.human(capacity),
                Amounts.decimal(percent, places: 1) + " %",
                Amounts.human(picture.trash(on: server)),
            ])
            for disk in server.lost {
                rows.append([
                    server.name, "disk \(disk)", "-", "lost",
                    "\(picture.copies(on: [disk]))", "-", "-", "-", "-",
                ])
            }
        }
        return table(rows)
    }

    package var json: JSON {
        let servers = picture.servers.map { server in
            JSON([
                "id": "\(server.id)", "name": server.name,
                "rack": server.rack, "state": state(server),
                "up": server.isUp, "draining": picture.isDraining(server),
                "sets": picture.sets(on: server).count,
                "used": server.disks.reduce(0) { $0 + $1.used },
                "capacity": server.disks.reduce(0) { $0 + $1.capacity },
                "trash": picture.trash(on: server),
                "maintenance_seconds_left": picture.rest(of: server),
                "unreachable": picture.repair.unreachable.contains(server.id),
                "lost_disks": server.lost.map { disk in
                    JSON([
                        "id": "\(disk)",
                        "sets": picture.copies(on: [disk]),
                    ])
                },
            ])
        }
        return JSON(["schema": 1, "chunkservers": servers])
    }
}

/// Moves every replica off some chunk servers.
package struct Drain {
    private let admin: Admin
    private let servers: [ServerStatus]
    private let total: Int

    package var names: String { servers.names }

    package init(starting names: [String], _ admin: Admin) throws(MartletError) {
        let picture = try admin.picture()
        self.admin = admin
        servers = try picture.servers(named: names)
        total = servers.reduce(0) { $0 + picture.sets(on: $1).count }
        try admin.perform(on: servers) { .drain($0, isDraining: true) }
    }

    package func progress() throws(MartletError) -> TaskProgress {
        let now = try admin.picture()
        if let undone = servers.first(where: { !now.isDraining($0) }) {
            throw MartletError(.failed, "the drain of \(undone.name) was cancelled")
        }
        let sets = servers.flatMap { now.sets(on: $0) }
        return TaskProgress(
            done: total - min(total, sets.count), mark: now.copied, total: total, unit: "sets",
            blocker: now.blocker(of: sets),
            left: TaskProgress.left(
                bytes: sets.reduce(0) { $0 + $1.stored }, now.operations.copyRate))
    }
}
