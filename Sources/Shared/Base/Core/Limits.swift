// Every bound in the system (S10) and how they relate; BaseTests check the relations.

/// The bounds of sizes, counts and times. Sizes in bytes.
package enum Limits {
    // Files
    /// The unit that is summed: content CRCs are per page.
    package static let page = 4 << 10
    /// The unit of compression; a record lies within one block.
    package static let block = 64 << 10
    /// The unit of placement.
    package static let chunk = 64 << 20
    package static let blocksPerChunk = chunk / block
    /// The largest file: 16 TiB (its layout has 262,144 chunks).
    package static let fileSize: UInt64 = 16 << 40
    /// A name in a directory.
    package static let nameLength = 255
    /// The target of a symbolic link.
    package static let symlinkTarget = 4_095
    /// Hard links of one file.
    package static let links: UInt32 = 65_000
    /// The name of an extended attribute.
    package static let attributeName = 255
    /// The value of an extended attribute.
    package static let attributeValue = 64 << 10
    /// All names and values of the extended attributes of one inode.
    package static let attributesPerInode = 256 << 10
    /// Bytes of what a client says of itself.
    package static let label = 4_096
    /// Clients in one answer.
    package static let clientPage = 128
    /// Directories that one session has for itself (K1).
    package static let rights = 16_384
    /// Files and directories that a client knows by itself, about.
    package static let heldInodes = 1 << 18
    /// Directories that one session reads from copies (K17).
    package static let copies = 4_096
    /// Copies are relied on for so long after the question that the leader answered last.
    package static let shareTerm = Interval.seconds(2)
    /// Who has copies is answered within this.
    package static let sharePark = shareTerm * 3 / 10
    /// The largest directory that a lease or a delegation transfers whole.
    package static let heldNames = 16_384
    /// The number of name checksums that count as one entry in the size limit of a delegation.
    package static let checksumsPerEntry = 32
    /// The names and the directories of one batch of leases or delegations.
    package static let grantedNames = 4_096
    package static let grantedDirectories = 1_024
    /// The longest time for which a kernel caches the names of a delegated directory.
    package static let kernelTTL = Interval.seconds(1)
    /// The leader parks a conflicting request for at most this long, and then asks for a retry.
    package static let requestPark = Interval.milliseconds(500)
    /// Changes that one journal entry of a session tells, and their bytes, about.
    package static let journalBatch = 1_024
    package static let journalBytes = 128 << 10
    /// Changes of a client that the masters do not know; then it waits.
    package static let journalLength = 4_096
    /// Inodes that one session has reserved, and sets for their content.
    package static let reservedInodes = 4_096
    package static let reservedSets = 16
    /// What a journal says of its time is not further ahead of the log's.
    package static let journalDrift = Interval.seconds(60)
    /// Wall clocks that differ by at most this much agree. It covers the age of a host's report.
    package static let clockTolerance = Interval.seconds(10)
    /// Unconfirmed cuts of one file; then Truncate waits.
    package static let cuts = 4
    package static let chunksPerAllocation = 16

    /// Locks of one file, and of one session (K8).
    package static let locksPerFile = 4_096
    package static let locksPerSession = 65_536
    /// Inodes in one change that tells when they were read.
    package static let accesses = 4_096
    /// Ranges that one change unlocks.
    package static let unlocks = 1_024
    /// Who waits for a lock is answered within this; below `requestTimeout`.
    package static let lockPark = Interval.seconds(1)
    /// Who may ask for a lock now has so long before the next one may.
    package static let lockTurn = Interval.milliseconds(250)

    // Volumes
    package static let volumes = 4_096
    /// The highest goal of a volume.
    package static let volumeGoal: UInt8 = 7
    /// Snapshots of one volume, and holds of one snapshot.
    package static let snapshots = 1_024
    package static let holds = 8
    /// Bytes of a snapshot's name, and of the tag of a hold.
    package static let snapshotName = 64
    /// Items of one clone request, and names of one purge.
    package static let clonedItems = 256
    package static let purgedNames = 1_024
    /// The removed names that a cell keeps. The oldest go first.
    package static let deletedNames = 1 << 22
    /// A live chunk with this many layers is flattened.
    package static let flattenedDepth = 48
    /// The masters refuse snapshots while a live chunk has this many layers.
    package static let refusedDepth = 4_096
    /// A chunk of up to this length is never encoded.
    package static let replicatedChunk = 1 << 20
    /// The time that the holders of write leases have to flush before a barrier.
    package static let barrierFlush = Interval.seconds(10)
    /// The longest time for which a barrier withholds write leases.
    package static let barrierPause = Interval.seconds(2)
    /// The time between two attempts of a barrier.
    package static let barrierRetry = Interval.seconds(10)

    // Replica sets
    /// Members of a set.
    package static let members = 9
    /// Stored bytes after which a set takes no new chunks: 4 GiB.
    package static let setStored: UInt64 = 4 << 30
    /// Chunks after which a set takes no new ones.
    package static let setChunks = 1 << 20
    /// Files of which one extend tells.
    package static let extendedFiles = 64
    /// Open files of which a client tells a new leader at once.
    package static let openFiles = 8_192
    /// Sets whose numbers one extend announces.
    package static let setNumbers = 4_096
    /// Open sets the leader keeps per disk.
    package static let openSetsPerDisk = 4
    /// Records prepared but not committed in one set (C4).
    package static let preparedRecords = 1_024
    /// Bytes prepared but not committed in one set and by one client (C4).
    package static let preparedBytes = 16 << 20
    /// Remembered writes of one session in one set (C15).
    package static let duplicatesPerSession = 1_024
    /// Bytes of prepares without an answer from one disk to one other server.
    package static let prepareCredit = 32 << 20
    /// A message between replicas that may have been lost is sent again after this.
    package static let replicaRetry = Interval.milliseconds(200)
    /// Beacons to a member that does not answer come no rarer than this.
    package static let silentBeacon = Interval.milliseconds(500)
    /// A damaged record is asked for again after this.
    package static let repairRetry = Interval.milliseconds(500)
    /// A primary's lease on its backups, counted from when it asked (C11).
    package static let lease = Interval.seconds(2)
    /// How long a backup honours a read lease, from the arrival of the request. It can serve as the
    /// primary only after that time (C11).
    package static let leaseWait = Interval.seconds(3)
    /// Without a read for so long a primary lets its lease run out.
    package static let leaseIdle = Interval.seconds(2)
    /// At each multiple of this time, primaries renew their leases and announce their last commits.
    package static let leaseBeacon = Interval.milliseconds(250)
    /// A member that owes its primary an answer for so long is said to be silent (C7).
    package static let memberSilence = Interval.seconds(1)
    /// A member that takes longer than this until a record is on its disk delays writes (C21).
    package static let slowAnswer = Interval.seconds(1)
    /// The slowest answer is looked for in windows of this length.
    package static let slowWindow = Interval.milliseconds(1_500)
    /// So many slow windows in a row make a disk gray.
    package static let slowWindows = 3
    /// A gray disk gets nothing new for so long; twice as long when it was gray before, up to so
    /// many times.
    package static let grayPause = Interval.seconds(60)
    package static let grayDoublings = 6
    /// Records of one set that are loaded, fetched or repaired at once.
    package static let recordLoads = 16
    /// Peers' requests for records of one set that wait for the disk.
    package static let recordFetches = 64

    // Frames
    /// Block bytes in one frame.
    package static let frameData = 256 << 10
    /// Payload of a frame: block bytes with record headers.
    package static let framePayload = 264 << 10
    /// A payload of this size or more is sent from its own array, and is aligned in a segment.
    package static let largePayload = 16 << 10
    /// Head of a frame: the coded message without its payload.
    package static let frameHead = 1 << 20
    /// Client bytes a server holds before it stops reading from clients.
    package static let clientBudget = 256 << 20
    /// Requests of one connection without an answer.
    package static let requestsPerConnection = 4_096
    /// Connections that a listener serves: two for each of 3,000 mounts, and 2,000 for its peers.
    package static let connections = 8_192
    /// Bytes that wait to be sent to one peer; what comes on top is dropped or refused.
    package static let unsentBytes = 64 << 20
    /// Head of a frame before the handshake is over.
    package static let handshakeHead = 4 << 10

    // The log of a disk
    /// A segment.
    package static let segment = 256 << 20
    /// Records start at multiples of it.
    package static let recordAlignment = 64
    /// The smallest unit of direct I/O. Large payloads start at multiples of it in a segment.
    package static let sector = 512
    /// Groups start at multiples of it.
    package static let groupAlignment = 4 << 10
    /// Bytes of records in one group.
    package static let group = 4 << 20
    /// One write to the disk.
    package static let diskWrite = 1 << 20
    /// The body header of a record (all but the log's own 64 bytes and the payload).
    package static let recordHeader = 4 << 10
    /// The payload of a record.
    package static let recordPayload = 1 << 20
    /// An idle log marks its last group as synced after this.
    package static let markDelay = Interval.milliseconds(250)
    /// Bytes of memory that the index of a disk may take (decision 0021).
    package static let indexMemory = 1 << 30
    /// Within it a scrub reads everything on a disk once (C18): 14 days.
    package static let scrubPeriod = Interval.seconds(14 * 86_400)
    /// Bytes that a scrub reads in a second, at most.
    package static let scrubRate: UInt64 = 20 << 20
    /// Zeros that a log keeps written ahead of itself.
    package static let prewritten = 32 << 20
    /// The pause between two writes of them in a quiet log.
    package static let prewritePause = Interval.milliseconds(20)
    /// Damaged records of a disk that one report names.
    package static let damagedPlaces = 16
    /// A disk on which so many records were ever found damaged is drained (decision 0016).
    package static let wornRecords: UInt64 = 100
    /// The cleaner works while less than this part of a disk can be appended to, in percent.
    package static let cleaningPercent = 3
    /// A block is folded that has more runs than this: extents that don't touch.
    package static let foldRuns = 8
    /// Or more extents.
    package static let foldRecords = 64
    /// Or more than this, and they cover the whole block.
    package static let foldFull = 4
    /// Segments that a new disk of a chunk server has room for: with fewer the cleaner has none to
    /// work with.
    package static let leastSegments = 6
    /// Part of a disk that only deletes, epochs and repairs may use, in percent (C20).
    package static let reservePercent = 5
    /// A disk that is fuller is worth a warning, in percent.
    package static let nearlyFullPercent = 85

    // Masters
    /// Undecided entries (M19).
    package static let undecidedEntries = 1_024
    /// Undecided bytes (M19).
    package static let undecidedBytes = 64 << 20
    /// Commands of one entry and their bytes (M7).
    package static let entry = 256 << 10
    /// Bodies of entries in one message between masters.
    package static let paxosPage = 512 << 10
    /// Bytes on their way to one follower that it has not acknowledged.
    package static let paxosInFlight = 4 << 20
    /// Bytes of one block of a checkpoint: it lies in 1 MiB of its file, behind a header.
    package static let checkpointBlock = (1 << 20) - 64
    /// Items of a checkpoint that one turn encodes: well below a millisecond.
    package static let checkpointItems = 1_024
    /// A checkpoint needs at least this many log entries, or `checkpointBytes` of them (M16).
    package static let checkpointEntries: UInt64 = 100_000
    package static let checkpointBytes: UInt64 = 64 << 20
    /// The most bytes of entries between two checkpoints while a master lacks space or memory.
    package static let checkpointMost: UInt64 = 256 << 20
    /// A page of a checkpoint that was asked of another master, and did not come within this, is
    /// asked of the next.
    package static let checkpointRetry = Interval.milliseconds(500)
    /// Waiting reads of a leader (S10).
    package static let waitingReads = 16_384
    /// Masters of a cell, a learner included.
    package static let masters = 15
    /// A learner becomes a voter when it lacks no more slots than this (M17).
    package static let learnerLag: UInt64 = 1_000
    /// A voter that follows on another disk than the one with its vote gets it back after this.
    package static let strangerDelay = Interval.seconds(2)
    /// A leader whose own disk takes longer for a flush hands over (S11).
    package static let sickFlush = Interval.milliseconds(500)
    /// Heartbeats between masters (M8).
    package static let masterHeartbeat = Interval.milliseconds(100)
    /// Silence after which a master may take over, plus jitter.
    package static let takeOver = Interval.milliseconds(400)
    /// A leader without a quorum for this long stops answering (M9).
    package static let quorumLoss = Interval.seconds(1)
    /// A session's term in the log's time (M14).
    package static let sessionTerm = Interval.seconds(30)
    /// A silent mount keeps its session for this long if no other client needs it to end (K48).
    package static let silenceTerm = Interval.seconds(7 * 86_400)
    /// A writer's clock may be so far ahead of the log's time.
    package static let writerAhead = Interval.seconds(1)
    /// A client renews its session this often, so that it outlives 20 s without a network.
    package static let sessionRenewal = Interval.seconds(6)
    /// The lifetime of an unused orphan. Its client releases it within two session renewals.
    package static let orphanTime = sessionRenewal * 3
    /// So long a permit for a chunk holds (S13).
    package static let permitTime = Interval.seconds(600)
    /// Sessions that no client's own key opens: an operator needs one to revoke it.
    package static let keptSessions = 1_024
    /// Sessions of a cell.
    package static let sessions = 16_384
    /// Remembered replies of one session (M12).
    package static let repliesPerSession = 512
    /// Names in one readdir reply.
    package static let directoryPage = 1_024

    // Chunk servers
    /// Between reports of a chunk server to the leader.
    package static let serverHeartbeat = Interval.milliseconds(250)
    /// A chunk server unheard of for this long counts as down.
    package static let serverSilence = Interval.seconds(2)
    /// A primary sends a beacon to a peer that has not acknowledged a message for this long.
    package static let commitBeacon = Interval.milliseconds(20)
    /// A member that is down for so long leaves its sets (C7).
    package static let eviction = Interval.seconds(1)
    /// After a change of leader, and at its start, the cell gets so long before members leave.
    package static let evictionGrace = Interval.seconds(10)
    /// A set gets another member when it lacked one for so long (C19).
    package static let repairDelay = Interval.seconds(60)
    /// Learners that one disk feeds or is, at a time (C19).
    package static let fillsPerDisk = 2
    /// What a disk has of a set that it left by a failure is emptied after this (C14): 24 hours.
    package static let trashTime = Interval.seconds(86_400)
    /// Sooner on a disk that is fuller than this, in percent.
    package static let trashPressure = 80
    /// Expired sessions that are kept from writing (C16); the oldest are forgotten first.
    package static let fences = 4_096
    /// The cell makes disks equally full by itself where they differ by more percent, so many bytes
    /// a second, and at least so many at a time; it looks so often (C19).
    package static let balancePercent: UInt8 = 10
    package static let balanceRate: UInt64 = 20 << 20
    package static let balanceBytes: UInt64 = 1 << 30
    package static let balancePause = Interval.seconds(60)
    /// Moves of one plan.
    package static let rebalanceMoves = 1_024
    /// Sets in one page of the map of the cell.
    package static let mappedSets = 1_024
    /// Sets in one report.
    package static let reportedSets = 4_096

    // A state that was loaded from a dump (docs/decisions/0014): how far ahead of it ids go on
    package static let loadedIDs: UInt64 = 1 << 32
    package static let loadedEpochs: UInt64 = 1 << 20
    package static let loadedTruncations: UInt32 = 1 << 26
    package static let loadedGenerations: UInt32 = 1 << 18
    package static let loadedConfigurations: UInt32 = 1 << 16
    /// How often a state and its descendants may be loaded.
    package static let loads: UInt32 = 60

    // Clients
    /// A request without an answer is sent again after this.
    package static let requestTimeout = Interval.seconds(2)
    /// A command-line request gives up after this (exit 6), unless it is told otherwise.
    package static let commandDeadline = Interval.seconds(30)
    /// The default deadline of a file operation, which may wait for a dead client's session to end.
    package static let fileDeadline = sessionTerm + commandDeadline
    /// Time between two tries, at the start.
    package static let retryFirst = Interval.milliseconds(10)
    /// Time between two tries, at the most.
    package static let retryLast = Interval.seconds(1)
    /// Connection and handshake.
    package static let connectTimeout = Interval.seconds(2)
    /// A TCP connection on which nothing arrives at the peer for so long is given up. By itself
    /// the kernel sends again ever later, and finds a healed network only long after.
    package static let unheardTime = Interval.seconds(5)
}
