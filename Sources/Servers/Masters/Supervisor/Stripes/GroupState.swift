// Derives the state of a group from the sets of its columns.

import Base
import FileTree
import MasterState
import Placement
import Wire

struct GroupState {
    struct Column {
        let set: SetID
        let disk: DiskID
        /// It serves, is undamaged, and has no accepted loss.
        var isServing = false
        /// It serves, or is changing its epoch on a running disk, which still returns shards (E7).
        var isReadable = false
        /// It reports fewer chunks than it must have shards.
        var lacksShards = false
        /// It reports more chunks than the log knows of, because it has missed deletions.
        var hasSurplus = false
        /// No waiting will bring it back.
        var isBroken = false
        var isGivenUp = false
        var stored: UInt64 = 0
        var chunks: UInt32 = 0
        /// Since when it does not serve.
        var idleSince: Instant?
    }
    let group: StripeGroup
    let columns: [Column]
    /// A column has lacked shards for longer than its reports can lag behind the log.
    var isShort = false

    init(_ group: StripeGroup, _ sets: SetTable, _ context: MasterContext) {
        self.group = group
        let failed = group.columns.map {
            context.metadata.doubts.failedChunks(in: $0).map(\.stripe)
        }
        let counts = Dictionary(failed.joined().map { ($0, 1) }, uniquingKeysWith: +)
        columns = zip(group.columns, failed).compactMap { id, stripes in
            // No new column brings back a stripe that has lost too many shards.
            let lost = stripes.count { counts[$0, default: 0] > group.code.parity }
            return sets.state(of: id, context).map {
                Column($0, failed: stripes.count, hopeless: lost, context)
            }
        }
    }

    var disks: [DiskID] { columns.map(\.disk) }
    var isServing: Bool { columns.allSatisfy(\.isServing) }
    var spare: Int { columns.count(where: isSound) - group.code.data }
    func isSound(_ column: Column) -> Bool { column.isReadable && !(isShort && column.lacksShards) }
    /// The stored bytes of the largest column.
    var stored: UInt64 { columns.map(\.stored).max() ?? 0 }

    /// An estimate of the bytes that this group's own stripes have in one column.
    var bytesPerColumn: UInt64 {
        let largest = columns.max { $0.stored < $1.stored }
        return stored / UInt64(max(1, largest?.chunks ?? 0)) * UInt64(group.stripes)
    }

    var status: GroupStatus {
        GroupStatus(
            id: group.key, code: group.code,
            columns: columns.map {
                GroupStatus.Column(
                    set: $0.set, disk: $0.disk, isSound: isSound($0), isGivenUp: $0.isGivenUp)
            },
            stripes: group.stripes, replacement: group.replacement)
    }
}

extension GroupState.Column {
    /// `failed` counts the shards that an inquiry has not found, including the `hopeless` ones.
    fileprivate init(_ state: SetState, failed: Int, hopeless: Int, _ context: MasterContext) {
        self.init(set: state.id, disk: state.configuration.primary)
        let report = state.primaryReport(context)
        (stored, chunks) = (report?.stored ?? 0, report?.chunks ?? 0)
        isBroken =
            state.condition.isDamaged || context.metadata.cluster.hasLoss(set)
            || failed > hopeless
        isGivenUp = state.configuration.isLost
        isServing = state.isServing && !isBroken
        idleSince = isServing ? nil : context.faults.downSince(disk) ?? state.idleSince
        let stripes = context.metadata.tree.stripes
        let groups = stripes.groups(listing: set)
        let shards = groups.reduce(0) { $0 + $1.stripes }
        let isChanging = context.now - (idleSince ?? context.now) < Limits.leaseWait * 2
        isReadable =
            isServing
            || isChanging && !isBroken && !state.isFrozen && state.condition.isUp && report != nil
        lacksShards = isReadable && chunks + UInt32(hopeless) < shards
        // A column counts a rebuilt shard only once its stripe has moved. After a restore, the
        // surplus is newer data (A6).
        let counted = context.metadata.cluster.set(set)?.chunks ?? 0
        hasSurplus =
            isServing && chunks > counted && stripes.settings?.keepsGroups == false
            && groups.allSatisfy {
                stripes.groups(replacedBy: $0.key).allSatisfy { $0.stripes == 0 }
            }
    }
}

extension LiveCluster {
    func columnSearch(for group: StripeGroup) -> ColumnSearch {
        views.columnSearch(for: group.groupClass)
    }

    /// Whether the disk can take new shards now.
    func takesShards(_ disk: ClusterView.Disk, _ context: MasterContext) -> Bool {
        views.cell.obstacle(disk.id) == nil && servers.hasReported(disk.server)
            && context.disk(disk.id).map(servers.refusesData) == false
    }

    /// Whether a column may get a member on the disk. With a `source`, the move must not crowd a
    /// host either. True for every other set.
    func admits(
        _ disk: DiskID, to column: SetID, replacing source: DiskID? = nil, _ context: MasterContext
    ) -> Bool {
        context.metadata.tree.stripes.groups(listing: column).allSatisfy { group in
            let others = context.metadata.disks(of: group.columns, except: column)
            let search = columnSearch(for: group)
            return source.map { search.isSubstitute(disk, for: $0, beside: others) }
                ?? search.admits(disk, beside: others)
        }
    }
}
