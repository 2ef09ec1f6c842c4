// The commands of the masters' log. A command carries all that its leader chose (time, replica
// sets, holders), so applying it needs only the state (M13).
//
// Invariants:
//  1. Apply checks every command again, because the state may have changed since the proposal.
//  2. Identifiers that no one needs in advance (inodes, sessions, sets, deletion orders) come from
//     counters in the state when the command is applied. They cannot collide between pipelined
//     commands or between leaders, and are never reused (S8).

package import Base
package import FileTree

package struct Command: Hashable, Sendable {
    /// The leader's wall clock at the proposal. It never moves the log time backwards (M14).
    package var time: Timestamp
    package var action: Action
    /// The number of the client's key; 0 for the cell key.
    package var keyID: UInt64
    /// The leader has checked the key's rights itself, because the file is open (S19).
    package var isVouched: Bool
    /// Only the change of a client has one (H1).
    package var author: Author?

    package init(
        time: Timestamp, action: Action, keyID: UInt64 = 0, isVouched: Bool = false,
        author: Author? = nil
    ) {
        self.author = author
        self.time = time
        self.action = action
        self.keyID = keyID
        self.isVouched = isVouched
    }

    /// The kinds of command. Each comment ends with the possible outcomes.
    package indirect enum Action: Hashable, Sendable {
        /// A client's numbered change with the leader's additions, executed at most once (M12). ->
        /// see `Change`
        case client(
            SessionID, number: RequestNumber, firstIncomplete: RequestNumber, Change)
        /// Opens a session. A nonce yields the same session while that lives. -> session
        case openSession(nonce: UInt64, label: String)
        /// Advances time. Sessions expire only at a tick (S3), and chunks released since the last
        /// one become deletion orders. -> done
        case tick
        /// A tick that spares the sessions beyond their term, except those in `ending`. The files
        /// that the `silent` ones have announced get new mtimes (K48, K50). From log format 6 on.
        /// -> done
        case sparingTick(ending: [SessionID], silent: [SessionID])
        /// A new leader's first command: every session gets a full term (M14). -> done
        case begin(round: UInt64, leader: MasterID)
        /// Records the current state of a chunk server and its disks. -> done or conflict
        case registerServer(ServerRecord, disks: [DiskRecord])
        /// A new set in epoch 1 on these disks. Goal 0 follows the cell. -> set or conflict
        case createSet(
            members: [DiskID], primary: DiskID, minMembers: UInt8 = 1, goal: UInt8 = 0,
            medium: Medium? = nil)
        /// Compare-and-set (C1). Takes effect if the epoch follows the current one, the primary is
        /// a current member (C2), and at most one member is new: a learner that has caught up (C9).
        /// `incarnations` is in member order (C10). -> set or conflict
        case changeEpoch(SetConfiguration, incarnations: [Incarnation])
        /// The set takes no new chunks. -> done or conflict
        case setFull(SetID)
        /// These deletions are committed on every member of their sets (S6). -> done
        case confirmDrops([UInt64])
        /// These truncations are committed on every member of their sets. -> done
        case confirmCuts([CutOrder])
        /// Resumes a restored set in an epoch far above `base`, the highest on any disk. Takes
        /// effect only if the set is still held. -> set or conflict
        case adoptSet(SetConfiguration, base: Epoch, incarnations: [Incarnation])
        /// Every master takes a checkpoint of the state after this slot (M15). -> done
        case checkpoint
        /// Every set fences the expired sessions up to this version of the fence list, so their
        /// locks are released (K8). -> done
        case confirmFences(UInt64)
        /// The ends that the replica sets found for the files of lost clients. -> done
        case confirmEnds([CutOrder])
        /// An operator command that the leader issues itself. -> done or refused
        case operate(Operation)
        /// Raises the log format, once every server supports the new one. -> done
        case raise(format: UInt16)
        /// Starts an automatic rebalance plan if no plan is open. With nil, cancels the open
        /// automatic plan. -> done or refused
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
        /// A closed set takes new chunks again. -> set or conflict
        case reopenSet(SetID)
        /// Replaces the ended moves of a continuing plan with those of this plan, which has the
        /// same id. Without moves, the plan finishes. -> done or conflict
        case extendPlan(Rebalance)
        /// One step of a conversion, of a snapshot's removal, and of the expiry of deleted files.
        /// With `isShortOfSpace`, the oldest deleted files go early. -> done
        case maintainVolumes(isShortOfSpace: Bool)
        /// The same step, but it expires only within the scope. From log format 4 on. -> done
        case maintainScope(ExpiryScope, isShortOfSpace: Bool)
        /// Every set fences the sessions up to this version of the fence list and has committed
        /// their writes, so their write leases are released (V1). -> done
        case freeLeases(UInt64)
        /// The same for one lease, whose volume's sets have done so (V23). -> done
        case freeLease(SessionID, VolumeID)
        /// The sets that an expired session could write to fence it, so its locks are released
        /// (V25). -> done
        case freeLocks(SessionID)
        /// Takes the snapshot that a volume's schedule calls for. -> done or refused
        case scheduledSnapshot(VolumeID, identity: UInt64)
        /// Records the progress of the metadata archive. -> done or conflict
        case archive(ArchiveStep)
        /// Gives up a restore number that an earlier restore has used. -> done or conflict
        case skipRestore(UInt32)
        /// Replaces the list of disks that may belong to another restore (A9). -> done
        case listAbsentDisks([DiskID])
        /// Steps the cell's date (M23). -> done
        case correctDate(Timestamp)
        /// These sessions hold nothing that the conversion has relabelled (V27). -> done
        case exemptSessions(conversion: UInt32, [SessionID])
        /// Passes a volume's cold barrier if it is due (E1). -> done or refused
        case coldBarrier(VolumeID)
        /// A new group, with a new column on each disk. A replacement shares the old group's column
        /// where the disk is nil. The group gets the last set identifier. -> done or conflict
        case createGroup(GroupClass, [DiskID?], replacing: SetID?)
        /// Closes an unused group, or removes one whose closing is archived. -> done or conflict
        case endGroup(SetID)
        /// Records verdicts on chunks, and closes inquiries (L4). -> done
        case judge(Verdicts)
        /// The leader has measured this much time since it applied the command that set the lock
        /// clock's mark (V40). -> done
        case advanceLocks(by: Interval, since: Timestamp)
        /// Records that a client key is in use from an address. -> done
        case useKey(UInt64, from: String)
    }
}
