// Whether the sets of a chunk server have all their members again, after the server has started.
//
//   a set of the server                                       the server
//   does not serve, or not yet with the restarted disk        waits
//   lacks a member                                            waits
//   has this server, and no disk can take the missing one     does not wait
//
// The last row is the first start of a cell with too few servers, or another server that is down
// for good. This server can do nothing more for the set then.

package import Base
package import MartletKit
import Wire

package struct RejoinCheck: Sendable {
    private let servers: [ServerID]
    private let recovered: [ServerID: [SetID: Epoch]]

    /// `recovered` has an entry for each running disk of the server: the last epoch of each set
    /// that the disk had at its start. The leader may not have noticed the restart yet, so its
    /// view of these epochs proves nothing.
    package init(recovered: [ServerID: [SetID: Epoch]]) {
        (self.recovered, servers) = (recovered, recovered.keys.sorted())
    }

    /// What the server waits for; nil if it has rejoined.
    package func obstacle(in cell: CellOverview, _ source: some SetSource) throws(MartletError)
        -> String?
    {
        let own = servers.compactMap { cell.server($0) }.filter(\.isUp)
        guard own.count == servers.count else { return "the leader to register this server" }
        guard cell.summary.uncounted == 0 else { return "the new leader to review all sets" }
        let former = Set(recovered.values.flatMap(\.keys))
        let disks = own.flatMap(\.disks).map(\.disk)
        // The sets of a failed or replaced disk are not known by name.
        let hasLostDisk = hasLostDisk(own, in: cell)
        let selections: [SetSelection] =
            .named(former.sorted()) + .on(own) + (hasLostDisk ? [.irregular] : [])
        let cell = try cell.loading(selections, from: source)
        let waiting = cell.sets.compactMap { set -> String? in
            let member = own.first { server in
                server.disks.contains { set.configuration.members.contains($0.disk) }
            }
            if let member { return obstacle(of: set, with: member, cell) }
            let isTarget = set.task?.to.map(disks.contains) ?? false
            return former.contains(set.id) || isTarget || hasLostDisk
                ? shortage(of: set, cell) : nil
        }
        return summary(of: waiting)
    }

    /// The same for a server that was ready, and has then lost contact with the leader. Only the
    /// sets that have evicted it count, so an election does not make it wait for other servers.
    package func obstacleAfterOutage(in cell: CellOverview, _ source: some SetSource)
        throws(MartletError) -> String?
    {
        let disks = Set(servers.compactMap { cell.server($0) }.flatMap(\.disks).map(\.disk))
        let cell = try cell.loading([.irregular], from: source)
        let evicting = cell.sets.filter { set in
            disks.isDisjoint(with: set.configuration.members)
                && set.copies.contains { disks.contains($0.disk) }
        }
        return summary(of: evicting.compactMap { shortage(of: $0, cell) })
    }

    private func summary(of causes: [String]) -> String? {
        causes.first.map { "\(causes.count) of this server's replica sets; \($0)" }
    }

    private func hasLostDisk(_ own: [ServerStatus], in cell: CellOverview) -> Bool {
        let units = Set(servers.map(\.unit))
        return own.contains { !$0.lost.isEmpty }
            || cell.servers.contains { units.contains($0.id.unit) && recovered[$0.id] == nil }
            || cell.replacedServers.contains { old in own.contains { $0.name == old.name } }
    }

    private func obstacle(of set: SetStatus, with member: ServerStatus, _ cell: CellOverview)
        -> String?
    {
        let epoch = set.configuration.epoch
        let isCurrent = set.copies.contains { copy in
            copy.epoch == epoch && member.disks.contains { $0.disk == copy.disk }
        }
        guard set.isServing, isCurrent, epoch > recovered[member.id]?[set.id] ?? .none else {
            return "set \(set.id) does not serve with this server yet"
                + (set.held.map { ": " + cell.text($0) } ?? "")
        }
        if case .noPlace? = set.task?.waits { return nil }
        return shortage(of: set, cell)
    }

    private func shortage(of set: SetStatus, _ cell: CellOverview) -> String? {
        let (goal, count) = (cell.goal(of: set), set.configuration.members.count)
        guard goal.isShort(count) else { return nil }
        let repair =
            set.task?.waits.map { " and waits for " + cell.text($0) }
            ?? set.task.map { ", and the next is \($0.percent) % copied" }
        return "set \(set.id) has \(count) of \(goal) replicas" + (repair ?? "")
    }
}
