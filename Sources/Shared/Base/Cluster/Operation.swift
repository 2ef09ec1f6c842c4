// Administrative operations, such as drains and rebalance plans, in the form in which the masters'
// log stores them. They come from an operator or from the leader itself.

/// A change of the cell's configuration or state, as opposed to a change of its files.
package enum Operation: Hashable, Coded {
    /// Starts or cancels a drain, which moves all replicas off the server and places no new ones.
    case drain(ServerID, isDraining: Bool)
    /// Removes the server, which cannot return with the same identity. Refused while a set has a
    /// member there.
    case removeServer(ServerID)
    /// Starts a plan. Refused as stale if any of its sets has changed since it was made.
    case startRebalance(Rebalance)
    /// Pauses, resumes or cancels the plan with this ID.
    case setRebalance(id: UInt64, RebalanceState)
    /// Pauses or starts the scrub of a server's disks, or of all disks (C18). A start resumes a
    /// paused scrub, and otherwise begins a new pass.
    case scrub(ServerID?, isPaused: Bool)
    /// Brings the held sets online after a metadata restore. Adoption waits until every known disk
    /// has reported, unless the operator gives up the missing ones.
    case adopt(withoutMissing: Bool)
    /// Removes a disk that its server has replaced. Refused while a set has a member there. If the
    /// disk returns, it counts as new.
    case removeDisk(DiskID)
    /// Reduces the set to these members under this primary (decision 0020). Data that is damaged on
    /// all of them is lost, and so is data that only other disks have. A single member may be a
    /// former one. Refused if the set has left this epoch.
    case acceptLoss(SetID, Epoch, members: [DiskID], primary: DiskID)
    /// Applies the operations in order, or none if one is refused. `isForced` overrides the
    /// leader's safety checks.
    case together([Operation], isForced: Bool)
    /// Deletes stray replicas now, without waiting for their trash time (C14).
    case emptyTrash
    /// Whether clients may journal changes under delegations (K1). Otherwise every change is
    /// durable before it returns.
    case useJournals(Bool)
    /// Ends the client's session. Its locks and delegations are freed once it is fenced.
    case evict(SessionID)
    /// Changes the settings that are not nil.
    case configure(CellSettings)
    /// Puts the server in maintenance for this time; 0 ends it. Meanwhile its absence starts no
    /// repair, and it receives no new data.
    case rest(ServerID, seconds: UInt32)
    /// Mutes a code of `martlet health` for this time; 0 unmutes it.
    case mute(String, seconds: UInt32)
    /// Adds a client key or a join token.
    case allow(ClientKey)
    /// Revokes the key with this name, and ends its sessions.
    case revoke(String)
    /// Sets the number of replicas per chunk, for existing data too.
    case setGoal(UInt8)
    case setTrashHours(UInt32)
    /// The master may be down for this time without a health warning; 0 ends the maintenance.
    case maintainMaster(MasterID, seconds: UInt32)
    /// Makes a live or expired client key valid for this time from now; 0 removes its expiry.
    case renewKey(String, seconds: UInt32)
    /// Starts a plan that the leader extends until the usage of any two disks differs by at most
    /// `threshold` millionths of their capacity.
    case startBalancing(Rebalance, threshold: UInt32)
    /// Deletes what a metadata restore has left on the chunk servers (A6).
    case discard(Leftovers)
    /// Gives up all replicas of a set, which resumes empty on the disk (C29). Refused if the set
    /// has left this epoch, or has more chunks than the operator saw.
    case abandonSet(SetID, Epoch, chunks: UInt32, on: DiskID)
    /// Closes a set that lacks synced writes for good, in a log of format 5.
    case auditSet(SetID)
    /// The same, and opens an inquiry into its chunks. The records up to this one are intact (L1).
    case doubtSet(SetID, intactThrough: RecordNumber)
    /// Makes the doubtful chunks of these files readable as they are (L5).
    case acceptFiles([InodeID])
    /// Sets the medium of a disk. One that its server has detected never replaces an operator's.
    case setMedium(DiskID, Medium, isDetected: Bool)
    /// Records that a copy of the storage key with this fingerprint has been verified. A key
    /// file without a storage key has the fingerprint 0.
    case noteKeyCopy(UInt64)
    indirect case notify(NotifyChange)
    /// Records where a disk is, and whether the leader has seen it fail.
    indirect case labelDisk(DiskLabel, hasFailed: Bool)

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .drain(let server, let isDraining): writer.put(tag: 1, server, isDraining)
        case .removeServer(let server): writer.put(tag: 2, server)
        case .startRebalance(let rebalance): writer.put(tag: 3, rebalance)
        case .setRebalance(let id, let state): writer.put(tag: 4, id, state)
        case .scrub(let server, let isPaused): writer.put(tag: 5, server, isPaused)
        case .adopt(let withoutMissing): writer.put(tag: 6, withoutMissing)
        case .removeDisk(let disk): writer.put(tag: 7, disk)
        case .acceptLoss(let set, let epoch, let members, let primary):
            writer.put(tag: 8, set, epoch, members, primary)
        case .together(let operations, let isForced): writer.put(tag: 9, operations, isForced)
        case .emptyTrash: writer.write(10 as UInt8)
        case .useJournals(let isOn): writer.put(tag: 11, isOn)
        case .evict(let session): writer.put(tag: 12, session)
        case .startBalancing(let rebalance, let threshold):
            writer.put(tag: 22, rebalance, threshold)
        case .discard(let leftovers): writer.put(tag: 23, leftovers)
        case .abandonSet(let set, let epoch, let chunks, let disk):
            writer.put(tag: 24, set, epoch, chunks, disk)
        case .auditSet(let set): writer.put(tag: 25, set)
        case .doubtSet(let set, let number): writer.put(tag: 27, set, number)
        case .acceptFiles(let files): writer.put(tag: 28, files)
        case .noteKeyCopy(let key): writer.put(tag: 29, key)
        case .notify(let change): writer.put(tag: 30, change)
        case .labelDisk(let label, let hasFailed): writer.put(tag: 31, label, hasFailed)
        case .setMedium(let disk, let medium, let isDetected):
            writer.put(tag: 26, disk, medium, isDetected)
        case .configure(let settings): writer.put(tag: 13, settings)
        case .rest(let server, let seconds): writer.put(tag: 14, server, seconds)
        case .mute(let code, let seconds): writer.put(tag: 15, code, seconds)
        case .allow(let key): writer.put(tag: 16, key)
        case .revoke(let name): writer.put(tag: 17, name)
        case .setGoal(let goal): writer.put(tag: 18, goal)
        case .setTrashHours(let hours): writer.put(tag: 19, hours)
        case .maintainMaster(let master, let seconds): writer.put(tag: 20, master, seconds)
        case .renewKey(let name, let seconds): writer.put(tag: 21, name, seconds)
        }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(from: &reader, isPart: false)
    }
    /// `isPart` is true inside `together`, which cannot be nested. This bounds the recursion.
    private init(from reader: inout ByteReader, isPart: Bool) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = try .drain(reader.get(), isDraining: reader.get())
        case 2: self = try .removeServer(reader.get())
        case 3: self = try .startRebalance(reader.get())
        case 4: self = try .setRebalance(id: reader.get(), reader.get())
        case 5: self = try .scrub(reader.get(), isPaused: reader.get())
        case 6: self = try .adopt(withoutMissing: reader.get())
        case 7: self = try .removeDisk(reader.get())
        case 8:
            self = try .acceptLoss(
                reader.get(), reader.get(), members: reader.get(atMost: Limits.members),
                primary: reader.get())
        case 9 where !isPart:
            self = .together(
                try reader.readList(bound: 4_096) { (reader) throws(DecodeError) in
                    try Operation(from: &reader, isPart: true)
                }, isForced: try reader.readBool())
        case 10: self = .emptyTrash
        case 11: self = try .useJournals(reader.get())
        case 12: self = try .evict(reader.get())
        case 13: self = try .configure(reader.get())
        case 14: self = try .rest(reader.get(), seconds: reader.get())
        case 15: self = try .mute(reader.readString(bound: Mute.codeLength), seconds: reader.get())
        case 16: self = try .allow(reader.get())
        case 17: self = try .revoke(reader.readString(bound: ClientKey.nameLength))
        case 18: self = try .setGoal(reader.get())
        case 19: self = try .setTrashHours(reader.get())
        case 20: self = try .maintainMaster(reader.get(), seconds: reader.get())
        case 21:
            self = try .renewKey(
                reader.readString(bound: ClientKey.nameLength), seconds: reader.get())
        case 22: self = try .startBalancing(reader.get(), threshold: reader.get())
        case 23: self = try .discard(reader.get())
        case 24:
            self = try .abandonSet(
                reader.get(), reader.get(), chunks: reader.get(), on: reader.get())
        case 25: self = try .auditSet(reader.get())
        case 26: self = try .setMedium(reader.get(), reader.get(), isDetected: reader.get())
        case 27: self = try .doubtSet(reader.get(), intactThrough: reader.get())
        case 28: self = try .acceptFiles(reader.get(atMost: Verdicts.limit))
        case 29: self = try .noteKeyCopy(reader.get())
        case 30: self = try .notify(reader.get())
        case 31: self = try .labelDisk(reader.get(), hasFailed: reader.get())
        case let tag: throw .invalid(field: "operation", value: UInt64(tag))
        }
    }
}

/// The state of a rebalance plan.
package enum RebalanceState: UInt8, CaseIterable, Coded {
    case running = 1
    case paused = 2
    case cancelled = 3
    /// Every move is done or was skipped.
    case finished = 4

    /// Whether the plan may still move replicas.
    package var isOpen: Bool { self == .running || self == .paused }
}

/// The move of one replica of a set to another disk.
package struct ReplicaMove: Hashable, Listed {
    package enum State: UInt8, CaseIterable, Coded {
        case waiting = 1
        case done = 2
        /// The set no longer has a replica on `from`, or `to` is gone.
        case skipped = 3
    }
    package var set: SetID
    /// The epoch that the set had when the plan was made.
    package var epoch: Epoch
    package var from: DiskID
    package var to: DiskID
    /// The stored bytes of the replica when the plan was made.
    package var bytes: UInt64
    package var state: State

    package init(
        set: SetID, epoch: Epoch, from: DiskID, to: DiskID, bytes: UInt64,
        state: State = .waiting
    ) {
        self.set = set
        self.epoch = epoch
        self.from = from
        self.to = to
        self.bytes = bytes
        self.state = state
    }
    package static let fields = Fields(
        Self.init, Field(\.set), Field(\.epoch), Field(\.from), Field(\.to), Field(\.bytes),
        Field(\.state))
}

/// A rebalance plan that was started, with its progress.
package struct Rebalance: Hashable, Listed {
    /// Never 0.
    package var id: UInt64
    /// The rate limit of all moves together. With 0, only the limits of repairs apply.
    package var bytesPerSecond: UInt64
    package var state: RebalanceState
    /// From 1 to `Limits.rebalanceMoves` moves, in execution order. No set occurs twice.
    package var moves: [ReplicaMove]

    package init(
        id: UInt64, bytesPerSecond: UInt64, state: RebalanceState = .running, moves: [ReplicaMove]
    ) {
        self.id = id
        self.bytesPerSecond = bytesPerSecond
        self.state = state
        self.moves = moves
    }
    package static let fields = Fields(
        Self.init, Field(\.id), Field(\.bytesPerSecond), Field(\.state),
        Field(\.moves, atMost: Limits.rebalanceMoves))
}

/// Why an operation was refused; nothing changed.
package struct Refusal: Error, Hashable, Listed, CustomStringConvertible {
    /// The comment of a case says what `subject` means for it.
    package enum Cause: UInt8, CaseIterable, Coded {
        case unknownServer = 1
        /// The subject is the number of disks that the server's sets need elsewhere.
        case tooFewDisks = 2
        /// The subject is a set.
        case holdsCopy = 3
        /// The subject is a set that changed since the plan was made.
        case stale = 4
        /// The subject is the open plan.
        case openPlan = 5
        case unknownPlan = 6
        /// The subject is the set of an invalid move.
        case badMove = 7
        case emptyPlan = 8
        /// The subject is the master that is joining.
        case changeOpen = 9
        /// The subject is the highest ID that any master has had.
        case usedMaster = 10
        case unknownMaster = 11
        /// The subject is the master that has the address.
        case usedAddress = 12
        /// The subject is the maximum number of masters.
        case tooManyMasters = 13
        /// The subject is the minimum number of voters.
        case tooFewMasters = 14
        /// The subject is a master that is down or too far behind.
        case masterBehind = 15
        /// The subject is the number of masters that are running and up to date.
        case noMajority = 16
        /// The subject is the leader.
        case leadsAlready = 17
        case nothingToAdopt = 18
        case restoreUnfinished = 60
        /// The subject is a set that the masters do not know.
        case unknownSet = 19
        /// The subject is a set whose epoch has changed.
        case changedSet = 20
        /// The subject is an under-replicated set, of which the server may have a replica.
        case mayBeNeeded = 21
        case unknownClient = 22
        case badSetting = 24
        case usedName = 25
        case unknownKey = 26
        case tooManyKeys = 27
        case tooManyReceivers = 70
        case unknownReceiver = 71
        case unknownVolume = 28
        case isVolume = 29
        case tooManyVolumes = 30
        case conversionOpen = 31
        case hasSnapshots = 32
        case hasDeletedFiles = 33
        case hasOwnGoal = 34
        /// The subject of these two is the present usage.
        case bytesAboveQuota = 35
        case filesAboveQuota = 36
        case unknownSnapshot = 37
        case snapshotExists = 38
        case tooManySnapshots = 39
        case snapshotHeld = 40
        case tooManyHolds = 41
        /// The subject of these three is a session.
        case leaseHeld = 42
        case claimed = 44
        /// The subject is a set.
        case truncationPending = 45
        case layersTooDeep = 47
        case changedChain = 48
        /// Only scheduled snapshots get this cause. Clients get EDQUOT, which all releases know.
        case metadataLimit = 61
        /// The subject of these two is the raw value of an erasure code.
        case codeDoesNotFit = 62
        case stripesNeedServer = 63
        case hasOwnCode = 64
        case snapshotLocked = 65
        case tooManyQuotas = 66
    }
    package var cause: Cause
    package var subject: UInt64

    package init(_ cause: Cause, _ subject: UInt64) {
        self.cause = cause
        self.subject = subject
    }

    private static let removal =
        "remove files; a removed file counts until all clients have released it"

    /// The cause and the remedy, for an operator.
    package var description: String {
        switch cause {
        case .unknownServer: "there is no chunk server \(subject)"
        case .tooFewDisks:
            "too few disks would remain for \(subject) replicas: add a chunk server first"
        case .holdsCopy:
            "the server holds a replica of set \(subject): drain it first (martlet "
                + "chunkserver drain). If it has the last one and is lost for good, see martlet "
                + "set accept-loss --all"
        case .stale:
            "set \(subject) has changed since the plan was made: create a new plan (martlet "
                + "rebalance plan)"
        case .openPlan:
            "plan \(subject) is still open: wait for it (martlet rebalance status) or cancel it"
        case .unknownPlan: "there is no open plan \(subject)"
        case .badMove: "the move of set \(subject) has an invalid source or target disk"
        case .emptyPlan: "the plan has no moves"
        case .unknownSet: "there is no set \(subject)"
        case .changedSet:
            "set \(subject) has changed in the meantime: check it again (martlet fsck)"
        case .mayBeNeeded:
            "set \(subject) is under-replicated and may need the replica on this server: "
                + "wait until martlet health reports no such sets, or add --force if the disk is "
                + "permanently lost"
        case .unknownClient: "there is no client \(subject) (martlet client list)"
        case .tooManyReceivers:
            "a cell has at most \(Receiver.limit) receivers: remove one, or use a mailing list"
        case .unknownReceiver: "there is no such receiver; martlet notify list shows their numbers"
        case .badSetting: "the value is not valid for this setting"
        case .usedName: "a key with this name already exists (martlet key list)"
        case .tooManyKeys:
            "the cell has reached its limit of \(subject) keys: revoke some (martlet key list)"
        case .unknownKey: "no such key (martlet key list)"
        case .nothingToAdopt: "all replica sets are already online: there is nothing to adopt"
        case .restoreUnfinished:
            "the restored cell has no metadata archive of its own yet: run martlet meta adopt, and "
                + "try again a moment later"
        case .unknownVolume: "there is no such volume (martlet volume list)"
        case .isVolume: "the directory is already a volume"
        case .tooManyVolumes: "a cell has at most \(Limits.volumes) volumes: remove one first"
        case .conversionOpen:
            "a volume is being created or removed: wait for that (martlet volume list)"
        case .hasSnapshots: "the volume has snapshots: remove them first (martlet snapshot list)"
        case .hasDeletedFiles:
            "the volume keeps deleted files: restore or purge them first (martlet deleted list)"
        case .hasOwnGoal:
            "the volume has its own goal, or its data is still moving: run martlet volume set "
                + "--goal inherit if it has a goal, and then martlet volume wait"
        case .bytesAboveQuota:
            "the volume already has \(subject) bytes: choose a larger size, or " + Self.removal
        case .filesAboveQuota:
            "the volume already has \(subject) files: choose a larger number, or " + Self.removal
        case .unknownSnapshot: "there is no such snapshot (martlet snapshot list)"
        case .snapshotExists: "the volume already has a snapshot with this name"
        case .tooManySnapshots:
            "a volume has at most \(Limits.snapshots) snapshots, including scheduled ones: remove "
                + "some, or shorten the schedule"
        case .snapshotHeld: "the snapshot is held: release it first (martlet snapshot release)"
        case .snapshotLocked:
            "the snapshot is locked: wait until the lock ends, or lift it with the cell's key on "
                + "a master's host (martlet snapshot unlock)"
        case .tooManyQuotas:
            "a cell has at most \(Limits.ownerQuotas) quotas of users and groups: remove some, and "
                + "set a default with --each-user"
        case .tooManyHolds: "a snapshot has at most \(Limits.holds) holds: release one first"
        case .leaseHeld:
            "client \(subject) did not finish its writes in time: check it with martlet client "
                + "list, and the replica sets with martlet health"
        case .claimed:
            "client \(subject) is receiving into this volume, restoring it or cloning into it: "
                + "wait for it. The session of a killed command ends after 30 s"
        case .truncationPending:
            "set \(subject) has not confirmed a truncation: check it with martlet health"
        case .layersTooDeep:
            "the chunk servers have not merged the layers of earlier snapshots: check their logs "
                + "and their free space"
        case .metadataLimit:
            "the volume has reached its metadata limit: remove snapshots (martlet snapshot "
                + "remove), purge deleted files (martlet deleted purge), or raise the limit "
                + "(martlet volume set --metadata)"
        case .codeDoesNotFit:
            "the cell has too few hosts or disks for the code \(subject >> 4)+\(subject & 15): "
                + "choose a narrower code, or add chunk servers"
        case .stripesNeedServer:
            "too few hosts or disks would remain for the stripes of the code "
                + "\(subject >> 4)+\(subject & 15): add a disk first, or change the code "
                + "(martlet volume set --code)"
        case .hasOwnCode:
            "the volume has its own code or media: run martlet volume set --code inherit --media "
                + "inherit --cold-media inherit, and then martlet volume wait"
        case .changedChain: "the layers of the chunk have changed"
        case .changeOpen where subject == 0:
            "another membership change is in progress: try again later"
        case .changeOpen:
            "master \(subject) is still joining: wait until it is a voter, or remove it "
                + "(martlet master remove \(subject))"
        case .usedMaster:
            "master ids cannot be reused: choose an id above \(subject)"
        case .unknownMaster: "there is no master \(subject) (martlet master list)"
        case .usedAddress: "master \(subject) already uses this address"
        case .tooManyMasters: "a cell has at most \(subject) masters"
        case .tooFewMasters:
            "fewer than \(subject) masters would remain: add a master first, or replace this one"
        case .masterBehind:
            "master \(subject) is down, is not a voter, or lags too far behind: wait, or "
                + "choose another master"
        case .noMajority:
            "only \(subject) of the remaining masters are up to date, which is no majority: "
                + "start the others first"
        case .leadsAlready: "master \(subject) is already the leader"
        }
    }
    package static let fields = Fields(Self.init, Field(\.cause), Field(\.subject))
}
