// The map of the cell: what the leader knows of every set, and what it does about it.

package import Base
import FileTree
import MasterState
import Node
package import Wire

extension MasterCore {
    /// A page of the map, of the sets after one.
    package func map(after set: SetID) -> SetMap {
        guard lead != nil, set.rawValue < .max else { return SetMap(sets: [], isLast: true) }
        let records = metadata.cluster.setRecords(
            from: SetID(rawValue: set.rawValue + 1), limit: Limits.mappedSets + 1)
        let page = records.prefix(Limits.mappedSets).lazy
            .compactMap { state(of: $0.key).map(status) }.prefix(fitting: Limits.frameHead / 2)
        return SetMap(sets: page, isLast: page.count == records.count)
    }

    private func status(of state: SetState) -> SetStatus {
        let copies = replicas(of: state).map { copy in
            CopyStatus(
                disk: copy.disk, epoch: copy.epoch, prepared: copy.prepared, stored: copy.stored,
                chunks: copy.chunks, hasRot: copy.hasRot,
                wasMember: copy.members.contains(copy.disk))
        }
        let task = state.task.map { task in
            TaskStatus(
                kind: task.kind, from: task.from, to: state.fill ?? task.to,
                percent: filledPercent(state), waits: waitReason(of: state))
        }
        return SetStatus(
            configuration: state.record.configuration, isFull: state.record.isFull,
            isServing: state.isServing && !state.isWaiting, isFrozen: state.isFrozen,
            keepsTrash: keepsTrash(state),
            idle: state.idleSince.map { (time.now - $0).wholeSeconds } ?? 0, held: state.held,
            chunks: metadata.cluster.set(state.id)?.chunks ?? state.record.chunks, copies: copies,
            task: task)
    }

    /// What operators asked for, and how far copying is.
    package var operations: CellOperations {
        let lacking = sets.withTask.compactMap { sets[$0] }.filter { $0.task?.kind == .repair }
        let bytes = lacking.reduce(UInt64(0)) { sum, state in
            let copy = replica(state.id, state.record.configuration.primary)
            let missing = goal - state.record.configuration.members.count
            let bytes = (copy?.stored ?? 0) * UInt64(max(0, missing))
            return sum + bytes - min(bytes, filledBytes(state))
        }
        return CellOperations(
            draining: metadata.cluster.draining, rebalance: metadata.rebalancer.plan,
            unknownSets: Array(sets.unknown.prefix(Limits.reportedSets)),
            repairBytes: bytes, copyRate: copyRate, repairWait: lacking.longestWait,
            leading: lead.map { (time.now - $0.since).wholeSeconds } ?? 0,
            usesJournals: metadata.tree.delegations.isEnabled == true)
    }
}

extension [SetState] {
    /// Seconds until none of them waits any more for a disk that may come back.
    fileprivate var longestWait: UInt32 {
        compactMap { if case .absent(let seconds)? = $0.waits { seconds } else { nil } }.max() ?? 0
    }
}
