// Keeps the disks of another restore out of the cell (A9). A restore cannot see an earlier one
// whose disks are all absent, so both use the same identifiers for different sets and chunks.
//
//   a disk     event                                       next
//   unlisted   no inventory at `adopt --without-missing`   listed as absent: it counts as down
//   listed     reports an identifier of this restore       refused
//   listed     reports all its sets, without any of those  unlisted

import Base
import MasterState
import Wire

enum AbsentDisks {
    /// The list that the log should have; nil if it has that list.
    static func nextList(_ servers: ServerMonitor, _ context: MasterContext) -> [DiskID]? {
        let restore = context.metadata.restore
        let isFirst = restore.adoption == .withoutMissing && context.metadata.unusedRestore != nil
        guard isFirst || restore.hasAbsentDisks else { return nil }
        let listed = restore.absentDisks
        let next = (isFirst ? context.metadata.cluster.diskRecords.map(\.id) : listed).filter {
            disk in
            guard let server = context.disk(disk)?.server else { return true }
            return servers.table.read(server) {
                $0.inventory.isConfirmed && !$0.isRefused && $0.incarnation(of: disk) != nil
            } != true
        }
        return next == listed ? nil : next
    }

    static func propose(_ servers: ServerMonitor, _ context: inout MasterContext) {
        guard !context.proposals.isPending(.absentDisks), let next = nextList(servers, context)
        else { return }
        // The sets must not resume without a running server that is still reporting.
        let isReporting = servers.table.states.contains { $0.isUp && !$0.inventory.isConfirmed }
        if isReporting, context.metadata.unusedRestore != nil { return }
        context.submit(.listAbsentDisks(next), for: .absentDisks)
    }

    /// Whether the log must list the absent disks before the restore uses its identifiers.
    static func awaitsList(_ servers: ServerMonitor, _ context: MasterContext) -> Bool {
        context.metadata.unusedRestore != nil
            && (context.proposals.isPending(.absentDisks) || nextList(servers, context) != nil)
    }

    /// Whether the report shows identifiers that this restore has not given to its disk. A restore
    /// that has used none yet skips them instead (A7).
    static func isForeign(_ report: ServerReport, _ context: MasterContext) -> Bool {
        let restore = context.metadata.restore
        guard restore.hasAbsentDisks,
            context.metadata.unusedRestore == nil || context.proposals.setChanges > 0
                || context.proposals.isPending(.createSet)
        else { return false }
        return report.sets.contains {
            restore.isAbsent($0.disk)
                && RestoreState.number(of: $0.set, in: $0.epoch) >= restore.count
        }
    }
}
