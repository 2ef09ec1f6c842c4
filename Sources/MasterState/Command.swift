// What the masters' log holds: every change of the namespace, with everything its leader chose
// as data (time, sets, holders), so that applying it needs nothing but the state (M13).
//
// Invariants:
//  1. Whatever a command says is checked again when it is applied; the state may have changed
//     since the leader proposed it.
//  2. Identities that nobody has to know beforehand (inodes, sessions, sets, drop orders) are
//     given out when the command is applied, from counters of the state: they can't collide
//     between pipelined commands or between leaders, and are never reissued (S8).

package import Base

/// One entry of the log as the namespace sees it.
package struct Command: Hashable, Sendable {
    /// The leader's wall clock when it proposed the command; the namespace's time never goes
    /// back because of it (M14).
    package var time: Timestamp
    package var action: Action
    /// The number of the key with which a client came; 0: the cell's.
    package var grant: UInt64

    /// All fields at once.
    package init(time: Timestamp, action: Action, grant: UInt64 = 0) {
        self.time = time
        self.action = action
        self.grant = grant
    }

    /// What is to be done.
    package enum Action: Hashable, Sendable {
        /// A client's numbered change, executed at most once (M12), with what its leader added.
        /// -> see `Change`
        case client(
            SessionID, number: RequestNumber, firstIncomplete: RequestNumber, Change)
        /// The same nonce gives the same session while it lives. -> session
        case openSession(nonce: UInt64, label: String)
        /// Lets time pass: sessions expire here and nowhere else (S3), and chunks that were
        /// let go since the last tick become drop orders. -> done
        case tick
        /// A new leader's first command: every session gets a full term (M14). -> done
        case begin(round: UInt64, leader: MasterID)
        /// A chunk server and its disks as they are now. -> done or conflict
        case registerServer(ServerRecord, disks: [DiskRecord])
        /// A new set in epoch 1 on these disks. -> set or conflict
        case createSet(members: [DiskID], primary: DiskID, minMembers: UInt8 = 1)
        /// Compare and set (C1): in force if its epoch follows the present one, its primary is
        /// a present member (C2), and at most one member is new, a learner that has everything
        /// (C9); `incarnations` of the members, in their order (C10). -> set or conflict
        case changeEpoch(SetConfiguration, incarnations: [Incarnation])
        /// The set takes no new chunks. -> done or conflict
        case setFull(SetID)
        /// These orders are committed on every member of their sets (S6). -> done
        case confirmDrops([UInt64])
        /// These cuts are committed on every member of their sets. -> done
        case confirmCuts([CutOrder])
        /// A set of a loaded state goes on, in an epoch far above `base`, the highest that any
        /// disk knows: in force if it was not adopted before. -> set or conflict
        case adoptSet(SetConfiguration, base: Epoch, incarnations: [Incarnation])
        /// Every master takes a snapshot of the state after this slot (M15). -> done
        case snapshot
        /// Every set refuses writes of the sessions that expired, up to this version of their
        /// list: their locks are free (K8). -> done
        case confirmFences(UInt64)
        /// So far files reach whose clients are gone, as their sets found. -> done
        case confirmEnds([CutOrder])
        /// What the leader does by itself as an operator would. -> done or refused
        case operate(Operation)
        /// Every master understands what came with this format. -> done
        case raise(format: UInt16)
        /// A plan of the cell's own begins, if none is open; nil: the open one ends. -> done or
        /// refused
        case balance(Rebalance?)
        /// Seeds the goal and the times of the policy, or raises its goal. -> done or conflict
        case seedPolicy(CellPolicy)
        /// Sets the root's owner once, if its ctime is still `changed`. -> done or conflict
        case recordRootOwner(user: UInt32, group: UInt32, changed: Timestamp)
        /// Postpones the expiry of keys, maintenance and mutes after a clock jump. -> done
        case postponeDeadlines(Interval)
        /// Appends an event that the leader observed. -> done
        case record(CellEvent.Kind, subject: UInt64, name: String)
        /// Abandons the set's move in the open plan. -> done
        case skipMove(plan: UInt64, SetID)
    }
}
