// A master's interface for the shell, the simulator and tests, apart from its events.

package import Base
package import Consensus
import FileTree
import LogStore
package import MasterState
package import Node
package import Supervisor
import Wire

extension MasterCore {
    @inline(__always) package var isLeading: Bool { if case .some = leader { true } else { false } }
    /// This master's Paxos state; nil until the log has been replayed.
    package var paxos: PaxosNode? { local.log.paxos }
    /// Whether this master's log is damaged, which keeps the master from voting.
    package var isDamaged: Bool { paxos?.hasRot ?? false }
    /// Whether the log has waited for a flush so long that `martlet health` reports it.
    package var logHangs: Bool { local.log.flushWait(now: context.now) >= .seconds(5) }
    /// The last applied slot, and the log format as of that slot.
    package var applied: Slot { paxos?.delivered ?? .none }
    package var format: UInt16 { context.metadata.format }
    package var metadata: MasterState { context.metadata }
    /// A hash of the metadata. It is equal on all masters that have applied the same slots.
    package var stateDigest: Digest { context.metadata.digest() }
    /// The durable checkpoints, newest first.
    package var checkpoints: [CheckpointMark] { local.checkpoints.marks }
    package var work: MasterWork { context.work }
    package var indexFault: String? { leader?.supervisor.indexFault(context) }
    /// The monitoring view of the cell; nil on a follower.
    package var report: CellReport? { leader.map { CellReport($0, local, context) } }
    /// The getter is mutating because a nonmutating one would copy the whole core in every turn.
    var isUpgraded: Bool { @inline(never) mutating get { context.isUpgraded } }

    /// Acts as if a client of the set had reported these servers as unreachable.
    package mutating func movePrimary(of set: SetID, awayFrom servers: Set<ServerID>) {
        leader?.supervisor.movePrimary(of: set, awayFrom: servers, &context)
    }

    /// The client keys with which connections are accepted.
    package var validKeys: ValidKeys {
        let hasCaughtUp =
            isLeading || !local.checkpoints.pausesPaxos && local.log.hasCaughtUp(context.now)
        var keys = ValidKeys(ids: context.metadata.keys.list.ids, isCurrent: hasCaughtUp)
        keys.observers = context.metadata.keys.observers
        return keys
    }

    /// A master is ready if it can vote and has applied the chosen entries. Another master can then
    /// be stopped.
    package var readiness: Readiness {
        guard let paxos, local.standing != .loading else {
            return .waiting(for: "the checkpoint and the log to be loaded")
        }
        switch local.standing {
        case .damaged: return .waiting(for: "the repair of this master's log")
        case .outdated:
            return .waiting(for: "martlet master replace: the directory is an outdated copy")
        case .removed, .joining:
            return .waiting(for: "a vote: this master is not a voter (martlet master list)")
        case .voter, .newDisk, .loading: break
        }
        guard isLeading || local.log.hasCaughtUp(context.now) else {
            let known = paxos.peers(now: context.now).filter(\.isUp).map(\.chosen).max() ?? .none
            return .waiting(
                for: known > applied
                    ? "\(known.rawValue - applied.rawValue) log entries"
                    : "a leader, which needs a majority of the masters")
        }
        // In a new cell, every decision needs all masters until their disks are registered (M18).
        guard !paxos.isStranger, !paxos.membership.voters.contains(where: { $0.disk == .none })
        else { return .waiting(for: "the masters to register a new disk") }
        return .ready
    }

    /// The metrics of this master. Only the leader adds those of the cell.
    func measures(_ scope: MeasureScope) -> [Measure] {
        let own = [
            Measure(.leads, isLeading ? 1 : 0),
            Measure(.chosenSlot, (paxos?.chosen ?? .none).rawValue),
            Measure(.appliedSlot, applied.rawValue),
            Measure(.masterFree, local.resources.freeBytes),
            Measure(.logBytes, local.log.segments.writtenGroupBytes),
            Measure(.checkpointBytes, local.checkpoints.writtenBytes),
            Measure(.unpermitted, work.deniedRequests),
        ]
        return own + (report?.measures(scope) ?? [])
    }
}
