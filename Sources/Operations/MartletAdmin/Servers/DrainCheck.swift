// Predicts whether a drain can finish, and whether it moves data to another medium.
//
// It places the replicas and shards of the leaving disks on the others, the largest first. A server
// that is down counts as a place, because the drain continues when it returns. The masters
// themselves refuse a drain that leaves too few disks or hosts.

import Base
import MartletKit
import Placement
import Wire

struct DrainCheck {
    private let overview: CellOverview
    private let view: ClusterView
    private let hosts: HostMap
    /// The disks that stay, with the data that is planned for them.
    private var targets: [ClusterView.Disk]
    /// The planned disk of each column that moves.
    private var columns: [SetID: DiskID] = [:]
    /// The bytes that leave their medium, by the medium that they get.
    private var changes: [Medium: UInt64] = [:]

    /// Fails if the drain of `servers` could not finish beside the drains that are running.
    init(_ servers: [ServerStatus], _ known: CellOverview, _ source: some SetSource)
        throws(MartletError)
    {
        let leaving = known.servers.filter { servers.contains($0) || known.isDraining($0) }
        let disks = Set(leaving.flatMap(\.disks).map(\.disk))
        overview = try known.loading(.on(leaving), from: source)
        view = overview.view
        hosts = HostMap(
            known.servers.map { ($0.id, $0.address) }, countsServers: known.storage.countsServers)
        targets = view.disks.filter { !disks.contains($0.id) }
        for set in overview.sets(on: servers.flatMap(\.disks).map(\.disk)) { try checkDamage(set) }
        for set in overview.sets(on: Array(disks)).sorted(by: { $0.stored > $1.stored }) {
            var members = set.configuration.members
            for index in members.indices where disks.contains(members[index]) {
                members[index] = try place(members[index], of: set, members) ?? members[index]
            }
        }
    }

    var warnings: [String] {
        changes.map { medium, bytes in
            "at least \(Amounts.human(bytes)) will change their medium to \(medium), because no "
                + "suitable disk of their own medium has room. Data of a volume that asks for a "
                + "medium moves back when such a disk is available"
        }.sorted()
    }

    /// A copy stops at a damaged block that neither a replica nor the code can supply.
    private func checkDamage(_ set: SetStatus) throws(MartletError) {
        let members = set.configuration.members
        guard let damaged = set.copies.first(where: { $0.hasRot && members.contains($0.disk) }),
            let advice = LossPlan.advice(for: set, overview)
        else { return }
        throw refusal(
            "set \(set.id) has damage on \(overview.name(of: damaged.disk)) that cannot be "
                + "repaired, and would stop the drain; \(advice)")
    }

    /// Plans the move of one member. Returns nil if the cell has no disk for it, full or not.
    private mutating func place(_ member: DiskID, of set: SetStatus, _ members: [DiskID])
        throws(MartletError) -> DiskID?
    {
        let allowed = targets.indices.filter {
            !members.contains(targets[$0].id) && admits(targets[$0].id, to: set)
        }
        guard !allowed.isEmpty else { return nil }
        func needed(on disk: DiskID) -> UInt64 {
            set.stored - min(set.stored, set.copies.first { $0.disk == disk }?.stored ?? 0)
        }
        let medium = overview.medium(of: member)
        // A replica prefers a separate host to its medium, and a shard its medium (E18).
        func rank(_ disk: ClusterView.Disk) -> (Int, Int, UInt64) {
            let isApart =
                !set.groups.isEmpty
                || PlacementPolicy.keepsHostsApart(disk.id, replacing: member, in: members, view)
            return (isApart ? 1 : 0, disk.medium == medium ? 1 : 0, disk.free)
        }
        let roomy = allowed.filter {
            !targets[$0].hasFailed && targets[$0].hasRoom(for: needed(on: targets[$0].id))
        }
        guard let best = roomy.max(by: { rank(targets[$0]) < rank(targets[$1]) }) else {
            throw refusal(
                "the other disks have no room for the data of \(overview.name(of: member)): set "
                    + "\(set.id) needs \(Amounts.human(set.stored)). Add a disk, or remove files")
        }
        let target = targets[best]
        targets[best].used += needed(on: target.id)
        if !set.groups.isEmpty { columns[set.id] = target.id }
        if target.medium != medium, set.stored > 0 {
            changes[target.medium, default: 0] += set.stored
        }
        return target.id
    }

    /// Whether each group of a column could have it on the disk (E8).
    private func admits(_ disk: DiskID, to set: SetStatus) -> Bool {
        set.groups.allSatisfy { group in
            let others = group.columns.filter { $0.set != set.id && !$0.isGivenUp }
            return ColumnSearch(GroupClass(group.code), in: view, hosts: hosts)
                .admits(disk, beside: others.map { columns[$0.set] ?? $0.disk })
        }
    }

    private func refusal(_ reason: String) -> MartletError {
        MartletError(.refusedAsUnsafe, "chunkserver drain: \(reason). Nothing was changed")
    }
}
