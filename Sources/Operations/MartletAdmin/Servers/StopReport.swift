// Whether reads and writes continue while some chunk servers are stopped.

package import Base
import Glibc
package import MartletKit
import Placement
import Platform
package import Wire

package struct StopReport: JSONConvertible {
    let overview: CellOverview
    package let servers: [ServerStatus]
    /// The groups and sets whose reads or writes would block.
    private let problems: [StopProblem]

    package init(
        _ overview: CellOverview, stopping servers: [ServerStatus], _ source: some SetSource
    ) throws(MartletError) {
        let overview = try overview.loading(.on(servers), from: source)
        self.overview = overview
        self.servers = servers
        let disks = Set(servers.flatMap(\.disks).map(\.disk))
        let groups = Set(overview.sets.flatMap(\.groups)).sorted { $0.id < $1.id }.filter { group in
            group.isUndecodable(without: disks)
                && group.columns.contains { disks.contains($0.disk) }
        }
        problems =
            groups.map {
                StopProblem(
                    set: $0.id, left: $0.spare(without: disks) + $0.code.data, needed: $0.code.data)
            }
            + StopCheck.problems(
                stopping: disks, sets: overview.sets.filter(\.groups.isEmpty).map(\.configuration),
                isSound: overview.isSound)
    }

    /// Retries for two seconds, because a new leader has not yet heard from every server.
    package init(
        _ admin: Admin, stopping servers: (CellOverview) throws(MartletError) -> [ServerStatus]
    ) throws(MartletError) {
        let end = BootClock.now() + .seconds(2)
        while true {
            let overview = try admin.overview(with: [])
            let report = try StopReport(overview, stopping: try servers(overview), admin)
            if report.problems.isEmpty || BootClock.now() >= end {
                self = report
                return
            }
            usleep(200_000)
        }
    }

    /// Why the servers cannot be stopped; nil if they can.
    package var problem: String? {
        problems.first.map { problem in
            let (kind, parts) =
                overview.set(problem.set) == nil ? ("group", "shards") : ("set", "replicas")
            let goal = overview.set(problem.set)?.configuration.goal ?? 0
            let check =
                (1...2).contains(goal)
                ? "raise the goal of the volumes with goal \(goal) (martlet volume list)"
                : "check martlet health"
            return
                "without \(servers.names), \(kind) \(problem.set) would have \(problem.left) "
                + "intact \(parts) but needs \(problem.needed) (\(problems.count) sets are "
                + "affected): \(check), or drain the servers first"
        }
    }

    /// Names the servers on which the answer relies, although they may stop at any time.
    package var caveat: String? {
        let resting = overview.servers.filter { server in
            server.isUp && overview.maintenanceLeft(of: server) != nil
                && !servers.contains { $0.id == server.id }
        }
        return resting.isEmpty
            ? nil
            : "this answer holds only while these servers in maintenance run: \(resting.names)"
    }

    package var json: JSON {
        let list = problems.map {
            JSON(["set": $0.set.rawValue, "left": $0.left, "needed": $0.needed])
        }
        return JSON(["schema": 1, "can_stop": problems.isEmpty, "problems": list])
    }
}

extension CellOverview {
    /// Whether a replica is up, at the current epoch, and undamaged.
    fileprivate func isSound(_ set: SetID, _ disk: DiskID) -> Bool {
        guard server(of: disk)?.isUp == true, let state = self.set(set),
            let copy = state.copies.first(where: { $0.disk == disk })
        else { return false }
        return copy.epoch == state.configuration.epoch && !copy.hasRot
    }
}
