// The options of a master.

package import Base
import MasterState
import Supervisor

package struct MasterConfiguration: Sendable {
    package var cell: CellID
    package var id: MasterID
    /// The founding masters, including this one. The membership in the log overrides this list.
    package var masters: [MasterMember]
    /// Whether this master joins an existing cell instead of founding one (M17).
    package var isJoining: Bool
    /// The initial replication goal, 1 to `Limits.members`. `MasterContext.goal` is the current
    /// one.
    package var goal: Int
    /// The identifier that the master's disk gets if the disk is new (S8).
    package var disk: DiskID
    /// The size of a log segment on a new disk, in bytes; nil derives it from the disk's capacity.
    package var segmentSize: Int?
    /// The initial mode and owner of the root directory. They must be equal on all masters.
    package var rootMode: UInt16
    package var rootUser: UInt32
    package var rootGroup: UInt32
    /// The seed of the master's random number generator.
    package var seed: UInt64
    /// The secret from which the leader derives the key that signs permits.
    package var secret: [UInt8]
    /// How long a set waits for a missing member before it is repaired on another disk (C19).
    package var repairDelay: Interval
    /// How long a disk retains its replica after a failure has evicted it from the set (C14).
    package var trashTime: Interval
    /// The initial time for which a slow disk receives no new data (C21).
    package var grayPause: Interval
    /// The initial backoff after repeated recalls of a directory. During a backoff, the leader does
    /// not lease or delegate the directory (`GrantPauses`).
    package var grantPause: Interval
    /// The interval between balance checks, and the minimum bytes that an automatic plan must move.
    /// The minimum is scaled down for small disks.
    package var balancePause: Interval
    package var balanceBytes: UInt64
    /// A checkpoint needs at least this many log entries, or bytes of entries (M16).
    package var checkpointEntries: UInt64
    package var checkpointBytes: UInt64
    /// The bytes on each disk that clients cannot reserve for buffered writes (K18).
    package var spaceHeadroom: UInt64
    /// The leader closes a replica set that stores this many bytes.
    package var setSize = Limits.setStored
    /// The archived log must exceed this size before a new checkpoint replaces it.
    package var archiveLogBytes: UInt64 = 256 << 10
    /// The maximum number of disks for which the supervisor runs a whole round in one turn.
    /// Simulations lower this limit to interleave a round's steps with other events.
    package var smallCellDisks = 16
    /// A checkpoint with more blocks is stored and archived in the large form. Tests lower it.
    package var smallCheckpointBlocks = CheckpointPlan.smallBound
    /// The number of small queries that the leader answers in one turn (M24). Simulations lower it.
    package var queriesPerTurn = 1_024
    /// Options that the operator gave explicitly. The master warns if the policy overrides them.
    package var explicitOptions: [SeedOption] = []

    /// Creates a configuration. The default arguments are the production values.
    package init(
        cell: CellID, id: MasterID, masters: [MasterMember], isJoining: Bool = false, goal: Int,
        disk: DiskID, seed: UInt64, secret: [UInt8] = [], segmentSize: Int? = nil,
        rootMode: UInt16 = 0o755,
        rootUser: UInt32 = 0, rootGroup: UInt32 = 0,
        repairDelay: Interval = Limits.repairDelay, trashTime: Interval = Limits.trashTime,
        grayPause: Interval = Limits.grayPause, grantPause: Interval = .milliseconds(125),
        balancePause: Interval = Limits.balancePause, balanceBytes: UInt64 = Limits.balanceBytes,
        checkpointEntries: UInt64 = Limits.checkpointEntries,
        checkpointBytes: UInt64 = Limits.checkpointBytes, spaceHeadroom: UInt64 = 1 << 30
    ) {
        precondition((1...Limits.members).contains(goal), "goal out of range")
        self.cell = cell
        self.id = id
        self.masters = masters
        self.isJoining = isJoining
        self.goal = goal
        self.disk = disk
        self.segmentSize = segmentSize
        self.rootMode = rootMode
        self.rootUser = rootUser
        self.rootGroup = rootGroup
        self.seed = seed
        self.secret = secret
        self.repairDelay = repairDelay
        self.trashTime = trashTime
        self.grayPause = grayPause
        self.grantPause = grantPause
        self.balancePause = balancePause
        self.balanceBytes = balanceBytes
        self.checkpointEntries = checkpointEntries
        self.checkpointBytes = checkpointBytes
        self.spaceHeadroom = spaceHeadroom
    }
}

extension MasterContext {
    init(_ given: MasterConfiguration) {
        var options = SupervisorOptions(
            goal: Redundancy(members: given.goal), repairDelay: given.repairDelay,
            trashTime: given.trashTime)
        (options.balancePause, options.balanceBytes) = (given.balancePause, given.balanceBytes)
        (options.setSize, options.smallCellDisks) = (given.setSize, given.smallCellDisks)
        options.grayPause = given.grayPause
        let empty = MasterState(
            rootMode: given.rootMode, rootUser: given.rootUser, rootGroup: given.rootGroup)
        self.init(id: given.id, metadata: empty, options: options, seed: given.seed)
    }
}
