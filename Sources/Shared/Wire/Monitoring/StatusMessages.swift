// What `martlet status` shows: the leader's view of the cell.

package import Base

/// One master as the leader sees it.
package struct MasterStatus: Hashable, Listed {
    package var id: MasterID
    package var address: PeerAddress
    package var isLeader: Bool
    /// The leader heard of it within a second.
    package var isUp: Bool
    /// Its log is damaged: it takes part but does not vote.
    package var hasRot: Bool
    /// False: a learner, which is to get a vote (M17).
    package var isVoter: Bool
    /// It runs on another disk than the one that has its vote (M18).
    package var isStranger: Bool
    /// The last slot it is known to have on disk.
    package var durable: Slot
    /// Up to here it knows the log to be chosen, and has applied it.
    package var chosen: Slot
    /// Of the leader; it does not hear those of others.
    package var connections: ConnectionCounts?
    /// The slot of its newest durable checkpoint (M15); 0: it has none.
    package var checkpoint: Slot
    /// The first slot of the log that it can still give to others (M16).
    package var firstKept: Slot

    package init(
        id: MasterID, address: PeerAddress, isLeader: Bool, isUp: Bool, hasRot: Bool,
        isVoter: Bool, isStranger: Bool, durable: Slot, chosen: Slot, checkpoint: Slot,
        firstKept: Slot, connections: ConnectionCounts? = nil
    ) {
        self.id = id
        self.address = address
        self.isLeader = isLeader
        self.isUp = isUp
        self.hasRot = hasRot
        self.isVoter = isVoter
        self.isStranger = isStranger
        self.durable = durable
        self.chosen = chosen
        self.checkpoint = checkpoint
        self.firstKept = firstKept
        self.connections = connections
    }
    package static let fields = Fields(
        "master status",
        Self.init(
            id:address:isLeader:isUp:hasRot:isVoter:isStranger:durable:chosen:checkpoint:firstKept:
            connections:),
        Field("master", \.id, .id), Field("address", \.address, .other("address")),
        Field("leader", \.isLeader, .flag), Field("up", \.isUp, .flag),
        Field("rot", \.hasRot, .flag), Field("voter", \.isVoter, .flag),
        Field("on another disk", \.isStranger, .flag),
        Field("last durable slot", \.durable, .id), Field("last chosen slot", \.chosen, .id),
        Field("slot of its checkpoint", \.checkpoint, .id),
        Field("first slot it has", \.firstKept, .id),
        Field("connection counts", \.connections, .optional(.row)))
}

/// What went wrong with connections to a server since its process began.
package struct ConnectionCounts: Hashable, Listed {
    /// Frames that did not decode or were out of place; each ended its connection.
    package var badFrames: UInt64
    /// Callers that were turned away, or took too long to say who they are.
    package var refused: UInt64

    package init(badFrames: UInt64 = 0, refused: UInt64 = 0) {
        self.badFrames = badFrames
        self.refused = refused
    }
    package static let fields = Fields(
        "connection counts", Self.init(badFrames:refused:),
        Field("bad frames since the process began", \.badFrames, .integer),
        Field("callers that were refused", \.refused, .integer))
}

/// The file system that a disk's folder is on. Several disks may be on one: then what is free
/// there is there once.
package struct DiskSpace: Hashable, Listed {
    /// The same for all disks of a machine that share it; 0: unknown.
    package var fileSystem: UInt64
    /// Bytes that are free there now.
    package var free: UInt64
    /// Bytes that the disk has taken of it and does not use yet.
    package var spare: UInt64

    package init(fileSystem: UInt64 = 0, free: UInt64 = 0, spare: UInt64 = 0) {
        self.fileSystem = fileSystem
        self.free = free
        self.spare = spare
    }
    package static let fields = Fields(
        "disk space", Self.init(fileSystem:free:spare:),
        Field("file system, 0: unknown", \.fileSystem, .integer),
        Field("bytes free there", \.free, .integer),
        Field("bytes that new data can take without another segment", \.spare, .integer))
}

/// How the scrub of a disk stands (C18).
package struct ScrubReport: Hashable, Listed {
    package var progress: ScrubProgress
    /// Records that are damaged now.
    package var damaged: UInt64
    /// Bytes that it reads in a second, while it reads.
    package var bytesPerSecond: UInt64
    /// Where some of them are, at most `Limits.damagedPlaces`.
    package var places: [DamagedPlace]

    package init(
        progress: ScrubProgress = ScrubProgress(), damaged: UInt64 = 0, bytesPerSecond: UInt64 = 0,
        places: [DamagedPlace] = []
    ) {
        self.progress = progress
        self.damaged = damaged
        self.bytesPerSecond = bytesPerSecond
        self.places = places
    }
    package var everDamaged: UInt64 { progress.found + progress.met }
    /// Blocks whose copies differ, and nobody can tell which is right.
    package var disputed: UInt64 { max(progress.disputes, progress.disputed) }

    package static let fields = Fields(
        "scrub report", Self.init(progress:damaged:bytesPerSecond:places:),
        Field("progress", \.progress, .other("scrub progress")),
        Field("damaged records", \.damaged, .integer),
        Field("bytes it reads in a second", \.bytesPerSecond, .integer),
        Field("where some are", \.places, .list(.other("place"), atMost: Limits.damagedPlaces)))
}

/// What a disk says of itself in each report.
package struct DiskReport: Hashable, Listed {
    package var disk: DiskID
    package var incarnation: Incarnation
    /// Bytes that Martlet may use there.
    package var capacity: UInt64
    /// Bytes in segments that are not free.
    package var used: UInt64
    /// Stored (compressed) bytes of live extents.
    package var stored: UInt64
    /// Content bytes of live extents.
    package var logical: UInt64
    /// Bytes written and read in the last second: recent load.
    package var recentBytes: UInt64
    /// Requests that wait for the disk or a set there, averaged.
    package var queue: UInt32
    /// How long it takes until what was appended is durable, in microseconds, averaged.
    package var flushTime: UInt32
    /// A write or flush failed: the disk is out of service until a restart (S4).
    package var hasFailed: Bool
    /// It has no room for new data just now: who writes there gets ENOSPC (C20).
    package var refusesData: Bool
    package var scrub: ScrubReport
    package var space: DiskSpace
    package var cleaning: CleaningReport

    package init(
        disk: DiskID, incarnation: Incarnation, capacity: UInt64, used: UInt64, stored: UInt64,
        logical: UInt64, recentBytes: UInt64, queue: UInt32 = 0, flushTime: UInt32 = 0,
        hasFailed: Bool, refusesData: Bool = false, scrub: ScrubReport = ScrubReport(),
        space: DiskSpace = DiskSpace(), cleaning: CleaningReport = CleaningReport()
    ) {
        self.disk = disk
        self.incarnation = incarnation
        self.capacity = capacity
        self.used = used
        self.stored = stored
        self.logical = logical
        self.recentBytes = recentBytes
        self.queue = queue
        self.flushTime = flushTime
        self.hasFailed = hasFailed
        self.refusesData = refusesData
        self.scrub = scrub
        self.space = space
        self.cleaning = cleaning
    }
    package static let fields = Fields(
        "disk report",
        Self.init(
            disk:incarnation:capacity:used:stored:logical:recentBytes:queue:flushTime:hasFailed:
            refusesData:scrub:space:cleaning:),
        Field("disk", \.disk, .id), Field("incarnation", \.incarnation, .id),
        Field("capacity", \.capacity, .integer), Field("used", \.used, .integer),
        Field("stored", \.stored, .integer), Field("logical", \.logical, .integer),
        Field("bytes of the last second", \.recentBytes, .integer),
        Field("requests that wait", \.queue, .integer),
        Field("microseconds of a flush", \.flushTime, .integer),
        Field("failed", \.hasFailed, .flag), Field("refuses new data", \.refusesData, .flag),
        Field("scrub report", \.scrub, .row), Field("disk space", \.space, .row),
        Field("cleaning", \.cleaning, .other("cleaning")))
}

/// One chunk server as the leader sees it.
package struct ServerStatus: Hashable, Listed {
    package var id: ServerID
    /// The folder name or host that it calls itself by.
    package var name: String
    package var rack: String
    package var address: PeerAddress
    package var isUp: Bool
    /// Its disk is older than the masters know it, or a copy of one: nothing of it is used (S8).
    package var isRefused: Bool
    package var disks: [DiskReport]
    /// Disks that the masters know, and that it does not report any more.
    package var lost: [DiskID]
    /// Of one that is down: nothing was heard of it for so many seconds.
    package var silence: UInt32
    /// Or for longer: the leader has never heard of it, and leads for no longer than that.
    package var isSilentLonger: Bool
    /// A set that lacks copies, and of which it may have one: it must not be removed.
    package var neededBy: SetID?
    package var connections: ConnectionCounts

    package init(
        id: ServerID, name: String, rack: String, address: PeerAddress, isUp: Bool,
        isRefused: Bool = false, disks: [DiskReport], lost: [DiskID] = [], silence: UInt32 = 0,
        isSilentLonger: Bool = false, neededBy: SetID? = nil,
        connections: ConnectionCounts = ConnectionCounts()
    ) {
        self.id = id
        self.name = name
        self.rack = rack
        self.address = address
        self.isUp = isUp
        self.isRefused = isRefused
        self.disks = disks
        self.lost = lost
        self.silence = silence
        self.isSilentLonger = isSilentLonger
        self.neededBy = neededBy
        self.connections = connections
    }
    package static let fields = Fields(
        "server status",
        Self.init(
            id:name:rack:address:isUp:isRefused:disks:lost:silence:isSilentLonger:neededBy:
            connections:),
        Field("server", \.id, .id), Field("name", \.name, .text(atMost: 300)),
        Field("rack", \.rack, .text(atMost: 300)), Field("address", \.address, .other("address")),
        Field("up", \.isUp, .flag), Field("refused", \.isRefused, .flag),
        Field("disks", \.disks, .list(.row, atMost: 64)),
        Field("disks that it does not report any more", \.lost, .list(.id, atMost: 4_096)),
        Field("seconds without a report", \.silence, .integer),
        Field("or longer", \.isSilentLonger, .flag),
        Field("set that may need what it has", \.neededBy, .optional(.id)),
        Field("connection counts", \.connections, .row))
}

/// Counts of replica sets by what they lack.
package struct SetCounts: Hashable, Listed {
    package var total: UInt64
    /// Every member is up and serves.
    package var healthy: UInt64
    /// A member is down or reconciling: writes wait.
    package var waiting: UInt64
    /// Fewer members than the goal.
    package var underReplicated: UInt64

    package init(total: UInt64, healthy: UInt64, waiting: UInt64, underReplicated: UInt64) {
        self.total = total
        self.healthy = healthy
        self.waiting = waiting
        self.underReplicated = underReplicated
    }
    package static let fields = Fields(
        "set counts", Self.init(total:healthy:waiting:underReplicated:),
        Field("sets", \.total, .integer), Field("healthy", \.healthy, .integer),
        Field("waiting", \.waiting, .integer),
        Field("under-replicated", \.underReplicated, .integer))
}

package struct CellStatus: Hashable, Listed {
    package var cell: CellID
    package var goal: UInt8
    /// Of the leader's ballot: the number of the masters' configuration (M17), and the round.
    package var configuration: UInt32
    package var round: UInt64
    package var chosen: Slot
    package var applied: Slot
    package var masters: [MasterStatus]
    package var servers: [ServerStatus]
    package var sets: SetCounts
    package var files: UInt64
    package var directories: UInt64
    package var sessions: UInt64
    /// Sum of the sizes of all files.
    package var fileBytes: UInt64

    package init(
        cell: CellID, goal: UInt8, configuration: UInt32, round: UInt64, chosen: Slot,
        applied: Slot,
        masters: [MasterStatus], servers: [ServerStatus], sets: SetCounts, files: UInt64,
        directories: UInt64, sessions: UInt64, fileBytes: UInt64
    ) {
        self.cell = cell
        self.goal = goal
        self.configuration = configuration
        self.round = round
        self.chosen = chosen
        self.applied = applied
        self.masters = masters
        self.servers = servers
        self.sets = sets
        self.files = files
        self.directories = directories
        self.sessions = sessions
        self.fileBytes = fileBytes
    }

    package static let fields = Fields(
        "status",
        Self.init(
            cell:goal:configuration:round:chosen:applied:masters:servers:sets:files:directories:
            sessions:fileBytes:),
        Field("cell", \.cell, .cell), Field("goal", \.goal, .integer),
        Field("number of the masters' configuration", \.configuration, .integer),
        Field("round", \.round, .integer), Field("chosen slot", \.chosen, .id),
        Field("applied slot", \.applied, .id),
        Field("masters", \.masters, .list(.row, atMost: 64)),
        Field("servers", \.servers, .list(.row, atMost: 4_096)), Field("set counts", \.sets, .row),
        Field("files", \.files, .integer), Field("directories", \.directories, .integer),
        Field("sessions", \.sessions, .integer),
        Field("bytes of all files", \.fileBytes, .integer))
}
