// All bounds of the system (S10). BaseTests checks the relations between them.

/// Bounds on sizes, counts and times. Sizes are in bytes.
package enum Limits {
    // Files
    /// The unit of content checksums.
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
    /// The length of a client's label.
    package static let label = 4_096
    /// Clients in one reply.
    package static let clientPage = 128
    /// Directories that are delegated to one session (K1).
    package static let rights = 16_384
    /// The approximate number of inodes that a client caches under delegations.
    package static let heldInodes = 1 << 18
    /// Directory leases of one session (K17).
    package static let copies = 4_096
    /// The term of a directory lease. It counts from when the client sent its last answered poll.
    package static let shareTerm = Interval.seconds(2)
    /// The leader answers the poll of a client with directory leases within this time.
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
    /// The changes in one journal batch of a session, and their approximate size.
    package static let journalBatch = 1_024
    package static let journalBytes = 128 << 10
    /// The uncommitted changes of a client. Further changes wait.
    package static let journalLength = 4_096
    /// The inodes that one session has reserved, and the sets for their content.
    package static let reservedInodes = 4_096
    package static let reservedSets = 16
    /// The time of a journaled change may be at most this far ahead of the log time.
    package static let journalDrift = Interval.seconds(60)
    /// Wall clocks that differ by at most this much agree. It covers the age of a host's report.
    package static let clockTolerance = Interval.seconds(10)
    /// The pending truncations of one file. A further truncation waits.
    package static let cuts = 4
    package static let chunksPerAllocation = 16

    /// Locks of one file, and of one session (K8).
    package static let locksPerFile = 4_096
    package static let locksPerSession = 65_536
    /// Inodes in one update of access times.
    package static let accesses = 4_096
    /// Ranges that one change unlocks.
    package static let unlocks = 1_024
    /// The leader answers a waiting lock request within this time, which is below `requestTimeout`.
    package static let lockPark = Interval.seconds(1)
    /// A waiter whose turn has come has this long to request the lock, before the next one may.
    package static let lockTurn = Interval.milliseconds(250)

    // Volumes
    package static let volumes = 4_096
    /// The quotas of users and groups in all volumes.
    package static let ownerQuotas = 1 << 20
    /// How long a client uses what it has learned of an owner's room (Q3).
    package static let ownerRoomTerm = Interval.seconds(1)
    /// How long a command waits for the clients whose recent changes it must show (Q8).
    package static let gatherTime = Interval.seconds(2)
    /// The highest goal of a volume.
    package static let volumeGoal: UInt8 = 7
    /// Snapshots of one volume, and holds of one snapshot.
    package static let snapshots = 1_024
    package static let holds = 8
    /// Bytes of a snapshot's name, and of the tag of a hold.
    package static let snapshotName = 64
    /// The longest lock that an administrator's key can set, in seconds.
    package static let administratorLock: UInt32 = 90 * 86_400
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
    /// A set with this many stored bytes takes no new chunks.
    package static let setStored: UInt64 = 4 << 30
    /// A set with this many chunks takes no new ones.
    package static let setChunks = 1 << 20
    /// Files in one `extend`.
    package static let extendedFiles = 64
    /// Open files in one of a client's reports to a new leader.
    package static let openFiles = 8_192
    /// Sets whose record numbers one `extend` reports.
    package static let setNumbers = 4_096
    /// Open sets the leader keeps per disk.
    package static let openSetsPerDisk = 4
    /// Records prepared but not committed in one set (C4).
    package static let preparedRecords = 1_024
    /// Bytes prepared but not committed in one set and by one client (C4).
    package static let preparedBytes = 16 << 20
    /// The writes of one session that a set remembers, to suppress duplicates (C15).
    package static let duplicatesPerSession = 1_024
    /// The bytes of unacknowledged prepares from one disk to another server.
    package static let prepareCredit = 32 << 20
    /// The retransmission timeout between replicas.
    package static let replicaRetry = Interval.milliseconds(200)
    /// The longest interval between beacons to a silent member.
    package static let silentBeacon = Interval.milliseconds(500)
    /// The retry interval for fetching a damaged record.
    package static let repairRetry = Interval.milliseconds(500)
    /// The term of a primary's read lease. It counts from when the primary sent the request (C11).
    package static let lease = Interval.seconds(2)
    /// How long a backup honours a read lease, from the arrival of the request. It can serve as the
    /// primary only after that time (C11).
    package static let leaseWait = Interval.seconds(3)
    /// A primary stops renewing its lease after this time without a read.
    package static let leaseIdle = Interval.seconds(2)
    /// At each multiple of this time, primaries renew their leases and announce their last commits.
    package static let leaseBeacon = Interval.milliseconds(250)
    /// A primary reports a member as silent if a reply is outstanding for this long (C7).
    package static let memberSilence = Interval.seconds(1)
    /// A member is slow if it takes longer than this to store a record (C21).
    package static let slowAnswer = Interval.seconds(1)
    /// The window in which a primary measures each member's slowest reply.
    package static let slowWindow = Interval.milliseconds(1_500)
    /// A disk is paused (gray) after this many slow windows in a row.
    package static let slowWindows = 3
    /// A paused disk receives no new data for this time. Each further pause doubles it, at most
    /// `grayDoublings` times.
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
    /// A server stops reading from clients while it holds this many of their bytes.
    package static let clientBudget = 256 << 20
    /// Outstanding requests of one connection.
    package static let requestsPerConnection = 4_096
    /// Connections that a listener serves: two for each of 3,000 mounts, and 2,000 for its peers.
    package static let connections = 8_192
    /// The bytes that may wait to be sent to one peer. Further ones are dropped or refused.
    package static let unsentBytes = 64 << 20
    /// The head of a frame during the handshake.
    package static let handshakeHead = 4 << 10

    // The log of a disk
    package static let segment = 256 << 20
    /// Records start at multiples of this.
    package static let recordAlignment = 64
    /// The smallest unit of direct I/O. Large payloads start at multiples of it in a segment.
    package static let sector = 512
    /// Groups start at multiples of this.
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
    /// The memory for the index of a disk (decision 0021).
    package static let indexMemory = 1 << 30
    /// A scrub reads the whole disk once in this period (C18).
    package static let scrubPeriod = Interval.seconds(14 * 86_400)
    /// The maximum bytes per second of a scrub.
    package static let scrubRate: UInt64 = 20 << 20
    /// The zeros that a log keeps written ahead of its end.
    package static let prewritten = 32 << 20
    /// The pause between two writes of these zeros in an idle log.
    package static let prewritePause = Interval.milliseconds(20)
    /// Damaged records of a disk that one report names.
    package static let damagedPlaces = 16
    /// A disk is drained once this many damaged records have been found on it (decision 0016).
    package static let wornRecords: UInt64 = 100
    /// The cleaner runs while less than this percentage of a disk is free for appends.
    package static let cleaningPercent = 3
    /// A block is compacted if it has more runs than this. A run consists of adjoining extents.
    package static let foldRuns = 8
    /// A block is also compacted if it has more extents than this.
    package static let foldRecords = 64
    /// A block that its extents cover completely is compacted if it has more than this many.
    package static let foldFull = 4
    /// A new disk of a chunk server must have room for this many segments, so that the cleaner can
    /// work.
    package static let leastSegments = 6
    /// The percentage of a disk that only deletions, epochs and repairs may use (C20).
    package static let reservePercent = 5
    /// A disk that is fuller than this percentage causes a warning.
    package static let nearlyFullPercent = 85

    // Masters
    /// The leader's log entries that are not yet chosen (M19).
    package static let undecidedEntries = 1_024
    /// The bytes of these entries (M19).
    package static let undecidedBytes = 64 << 20
    /// The bytes of the commands in one entry (M7).
    package static let entry = 256 << 10
    /// The bytes of entries in one message between masters.
    package static let paxosPage = 512 << 10
    /// The unacknowledged bytes in flight to one follower.
    package static let paxosInFlight = 4 << 20
    /// One block of a checkpoint. With its header, it takes 1 MiB of the file.
    package static let checkpointBlock = (1 << 20) - 64
    /// The checkpoint items that one turn encodes. They take well below a millisecond.
    package static let checkpointItems = 1_024
    /// A checkpoint needs at least this many log entries, or `checkpointBytes` of them (M16).
    package static let checkpointEntries: UInt64 = 100_000
    package static let checkpointBytes: UInt64 = 64 << 20
    /// The most bytes of entries between two checkpoints while a master lacks space or memory.
    package static let checkpointMost: UInt64 = 256 << 20
    /// After this time without a reply, a master requests a checkpoint page from the next peer.
    package static let checkpointRetry = Interval.milliseconds(500)
    /// The reads that may wait at a leader (S10).
    package static let waitingReads = 16_384
    /// Masters of a cell, a learner included.
    package static let masters = 15
    /// A learner becomes a voter when it lags by at most this many slots (M17).
    package static let learnerLag: UInt64 = 1_000
    /// A voter that has followed the leader on a replaced disk for this long regains its vote.
    package static let strangerDelay = Interval.seconds(2)
    /// A leader transfers the leadership if a flush of its disk takes longer than this (S11).
    package static let sickFlush = Interval.milliseconds(500)
    /// The interval of heartbeats between masters (M8).
    package static let masterHeartbeat = Interval.milliseconds(100)
    /// The election timeout, to which a master adds jitter.
    package static let takeOver = Interval.milliseconds(400)
    /// A leader without a quorum for this long stops answering (M9).
    package static let quorumLoss = Interval.seconds(1)
    /// The term of a session, in log time (M14).
    package static let sessionTerm = Interval.seconds(30)
    /// A silent mount keeps its session for this long if no other client needs it to end (K48).
    package static let silenceTerm = Interval.seconds(7 * 86_400)
    /// A writer's clock may be at most this far ahead of the log time.
    package static let writerAhead = Interval.seconds(1)
    /// A client renews its session this often, so that it outlives 20 s without a network.
    package static let sessionRenewal = Interval.seconds(6)
    /// The lifetime of an unused orphan. Its client releases it within two session renewals.
    package static let orphanTime = sessionRenewal * 3
    /// The validity of a permit for a chunk (S13).
    package static let permitTime = Interval.seconds(600)
    /// The sessions that are reserved for the cell key, so that an operator can always revoke a
    /// client key.
    package static let keptSessions = 1_024
    /// Sessions of a cell.
    package static let sessions = 16_384
    /// The replies that the masters remember for one session (M12).
    package static let repliesPerSession = 512
    /// Names in one readdir reply.
    package static let directoryPage = 1_024
    /// A file of up to this size is fetched while it is opened. Its lookup returns its layout.
    package static let smallFile: UInt64 = 128 << 10

    // Chunk servers
    /// The interval of a chunk server's reports to the leader.
    package static let serverHeartbeat = Interval.milliseconds(250)
    /// A chunk server that is silent for this long counts as down.
    package static let serverSilence = Interval.seconds(2)
    /// A primary sends a beacon to a peer that has not acknowledged a message for this long.
    package static let commitBeacon = Interval.milliseconds(20)
    /// A member that is down for this long is removed from its sets (C7).
    package static let eviction = Interval.seconds(1)
    /// No member is removed within this time after the cell's start or a change of leader.
    package static let evictionGrace = Interval.seconds(10)
    /// A set is repaired after it has lacked a member for this long (C19).
    package static let repairDelay = Interval.seconds(60)
    /// The concurrent backfills of one disk, as a source or as a target (C19).
    package static let fillsPerDisk = 2
    /// A replica that has left its set after a failure is deleted after this time (C14).
    package static let trashTime = Interval.seconds(86_400)
    /// A disk that is fuller than this percentage deletes such replicas sooner.
    package static let trashPressure = 80
    /// The expired sessions in the fence list (C16). The oldest are dropped first.
    package static let fences = 4_096
    /// Automatic rebalancing (C19): the difference of usage that starts it, its bytes per second,
    /// the fewest bytes that justify a plan, and the interval of its checks.
    package static let balancePercent: UInt8 = 10
    package static let balanceRate: UInt64 = 20 << 20
    package static let balanceBytes: UInt64 = 1 << 30
    package static let balancePause = Interval.seconds(60)
    /// Moves of one plan.
    package static let rebalanceMoves = 1_024
    /// Sets in one page of the cell's map.
    package static let mappedSets = 1_024
    /// Sets in one report.
    package static let reportedSets = 4_096

    // A metadata restore skips this many identifiers of each kind (decision 0014).
    package static let loadedIDs: UInt64 = 1 << 32
    package static let loadedEpochs: UInt64 = 1 << 20
    package static let loadedTruncations: UInt32 = 1 << 26
    package static let loadedGenerations: UInt32 = 1 << 18
    package static let loadedConfigurations: UInt32 = 1 << 16
    /// The maximum number of successive restores of one cell.
    package static let loads: UInt32 = 60

    // Clients
    /// The timeout after which a request is sent again.
    package static let requestTimeout = Interval.seconds(2)
    /// The default deadline of a command, which then exits with code 6.
    package static let commandDeadline = Interval.seconds(30)
    /// The default deadline of a file operation, which may wait for a dead client's session to end.
    package static let fileDeadline = sessionTerm + commandDeadline
    /// The first delay between retries.
    package static let retryFirst = Interval.milliseconds(10)
    /// The longest delay between retries.
    package static let retryLast = Interval.seconds(1)
    /// The timeout of a connection attempt, and that of its handshake.
    package static let connectTimeout = Interval.seconds(2)
    /// A TCP connection is closed if its data stays unacknowledged for this long. Otherwise the
    /// kernel's retransmissions back off, and notice a repaired network only much later.
    package static let unheardTime = Interval.seconds(5)
}
