// Maintenance: hosts and servers that may be down for a while without causing repairs.

package import Base
package import MartletKit
import Wire

package enum Maintenance {
    /// Returns the names of the servers, and whether the cell stays available without them.
    package static func start(
        _ names: [String], seconds: UInt32, isForced: Bool, _ admin: Admin
    ) throws(MartletError) -> (names: String, isSafe: Bool) {
        let stop = try StopReport(admin) { (overview) throws(MartletError) in
            let wanted = try MaintenanceTargets(names, in: overview).servers
            // Servers that are already in maintenance may be down at the same time.
            return overview.servers.filter {
                wanted.contains($0) || overview.maintenanceLeft(of: $0) != nil
            }
        }
        let targets = try MaintenanceTargets(names, in: stop.overview)
        let problem = stop.problem ?? targets.quorumProblem(in: stop.overview)
        if let problem, !isForced { throw MartletError(.refusedAsUnsafe, problem) }
        try admin.perform(targets.operation(seconds: seconds), targets.names)
        return (targets.names, problem == nil)
    }

    /// Ends the maintenance of the named servers, or of all. Returns their names, or nil for none.
    package static func end(_ names: [String], _ admin: Admin) throws(MartletError) -> String? {
        let overview = try admin.overview(with: [])
        let targets =
            names.isEmpty
            ? MaintenanceTargets(current: overview) : try MaintenanceTargets(names, in: overview)
        guard !targets.isEmpty else { return nil }
        try admin.perform(targets.operation(seconds: 0), targets.names)
        return targets.names
    }
}

package struct MaintenanceReport: PlainReport {
    private let servers: [MaintenanceRow]
    private let masters: [MaintenanceRow]

    package init(_ overview: CellOverview) {
        (servers, masters) = (overview.serverMaintenance, overview.masterMaintenance)
    }

    package var text: String {
        let rows = (servers + masters).map {
            [$0.shownName, $0.isUp ? "up" : "down", Amounts.duration($0.secondsLeft)]
        }
        guard !rows.isEmpty else { return "no server is in maintenance" }
        return table([["SERVER", "STATE", "LEFT"]] + rows)
    }

    package var json: JSON {
        JSON(["schema": 1, "maintenance": servers.map(\.json), "masters": masters.map(\.json)])
    }
}

/// A chunk server or master in maintenance.
private struct MaintenanceRow {
    var id: String
    var name: String
    /// Includes the id if the name is ambiguous.
    var shownName: String
    var isUp: Bool
    var secondsLeft: UInt64

    var json: JSON {
        JSON([
            "id": id, "name": name, "up": isUp, "seconds_left": secondsLeft,
        ])
    }
}

extension CellOverview {

    fileprivate var serverMaintenance: [MaintenanceRow] {
        servers.compactMap { server in
            maintenanceLeft(of: server).map {
                MaintenanceRow(
                    id: "\(server.id)", name: server.name, shownName: name(of: server),
                    isUp: server.isUp, secondsLeft: $0)
            }
        }
    }
    fileprivate var masterMaintenance: [MaintenanceRow] {
        status.masters.compactMap { master in
            maintenanceLeft(of: master).map {
                MaintenanceRow(
                    id: "\(master.id)", name: master.name, shownName: master.name,
                    isUp: master.isUp, secondsLeft: $0)
            }
        }
    }
    /// The line of `status` and `health` that lists everything in maintenance.
    var maintenanceNote: String? {
        let names = (serverMaintenance + masterMaintenance).map {
            "\($0.shownName) for \(Amounts.duration($0.secondsLeft)) more"
        }
        return names.isEmpty ? nil : "maintenance   " + names.joined(separator: ", ")
    }
}
