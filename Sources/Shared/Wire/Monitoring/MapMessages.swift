// The map of the cell: every set, its copies as their disks report them, and what the leader is
// doing about it. What `explain`, `health`, `fsck`, `rebalance` and `can-stop` are made of.

package import Base

/// A copy of a set as its disk reported it, whether it is a member or not.
package struct CopyStatus: Hashable, Listed {
    package var disk: DiskID
    /// The last epoch that began there.
    package var epoch: Epoch
    /// The last record on that disk.
    package var prepared: RecordNumber
    /// Stored bytes of live extents.
    package var stored: UInt64
    package var chunks: UInt32
    /// Damaged records.
    package var hasRot: Bool
    /// It was a member in that epoch, not a learner: it had all that was acknowledged then.
    package var wasMember: Bool

    /// All fields at once.
    package init(
        disk: DiskID, epoch: Epoch, prepared: RecordNumber, stored: UInt64, chunks: UInt32,
        hasRot: Bool, wasMember: Bool
    ) {
        self.disk = disk
        self.epoch = epoch
        self.prepared = prepared
        self.stored = stored
        self.chunks = chunks
        self.hasRot = hasRot
        self.wasMember = wasMember
    }
    package static let fields = Fields(
        "copy", Self.init(disk:epoch:prepared:stored:chunks:hasRot:wasMember:),
        Field("disk", \.disk, .id), Field("last epoch", \.epoch, .id),
        Field("last record", \.prepared, .id), Field("stored bytes", \.stored, .integer),
        Field("chunks", \.chunks, .integer), Field("damaged records", \.hasRot, .flag),
        Field("was a member", \.wasMember, .flag))
}

/// What the leader wants for a set (C19), and what it waits for.
package struct TaskStatus: Hashable, Listed {
    /// Why a copy is made.
    package enum Kind: UInt8, CaseIterable, Sendable {
        /// The set has fewer members than the goal.
        case repair = 1
        /// A member is on a server that is drained.
        case drain = 2
        /// A plan says so.
        case move = 3
    }
    package var kind: Kind
    /// The copy that goes.
    package var from: DiskID?
    /// The disk that is filled, or is to be.
    package var to: DiskID?
    /// Of the stored bytes, how many the learner has; 0 to 100.
    package var percent: UInt8
    /// Why it does not go on; nil: it does.
    package var waits: WaitReason?

    /// All fields at once.
    package init(
        kind: Kind, from: DiskID?, to: DiskID?, percent: UInt8, waits: WaitReason? = nil
    ) {
        self.kind = kind
        self.from = from
        self.to = to
        self.percent = percent
        self.waits = waits
    }
    package static let fields = Fields(
        "task", Self.init(kind:from:to:percent:waits:),
        Field("1 repair, 2 drain, 3 move", \.kind, .code),
        Field("disk that goes", \.from, .optional(.id)),
        Field("disk that comes", \.to, .optional(.id)), Field("percent", \.percent, .integer),
        Field("waits for", \.waits, .optional(.other("reason to wait"))))
}

/// A set as the leader sees it.
package struct SetStatus: Hashable, Listed {
    package var configuration: SetConfiguration
    /// It takes no new chunks.
    package var isFull: Bool
    /// Its primary serves this epoch.
    package var isServing: Bool
    /// For so many seconds it has not served, as far as this leader saw; 0: it serves.
    package var idle: UInt32
    /// A disk knows a higher epoch than the masters: nothing is done with it (C10).
    package var isFrozen: Bool
    /// It is as a dump says, and does not go on yet: why. Nil: it does.
    package var held: HoldReason?
    /// A member left it a short time ago: what disks have of it is kept (C14).
    package var keepsTrash: Bool
    /// Chunks of files that are placed here, or not yet dropped.
    package var chunks: UInt32
    /// Of every disk that reports one, by disk.
    package var copies: [CopyStatus]
    package var task: TaskStatus?
    /// The groups of a column. The encoding omits them; `CellQuery.groups` returns them.
    package var groups: [GroupStatus] = []

    /// All fields at once.
    package init(
        configuration: SetConfiguration, isFull: Bool, isServing: Bool, isFrozen: Bool,
        keepsTrash: Bool, idle: UInt32, held: HoldReason?, chunks: UInt32, copies: [CopyStatus],
        task: TaskStatus?
    ) {
        self.configuration = configuration
        self.isFull = isFull
        self.isServing = isServing
        self.idle = idle
        self.isFrozen = isFrozen
        self.held = held
        self.keepsTrash = keepsTrash
        self.chunks = chunks
        self.copies = copies
        self.task = task
    }
    /// The set.
    package var id: SetID { configuration.set }
    /// Stored bytes of one copy: the largest that a member reports.
    package var stored: UInt64 {
        copies.filter { configuration.members.contains($0.disk) }.map(\.stored).max() ?? 0
    }

    package static let fields = Fields(
        "set status",
        Self.init(
            configuration:isFull:isServing:isFrozen:keepsTrash:idle:held:chunks:copies:task:),
        Field("configuration", \.configuration, .other("configuration")),
        Field("full", \.isFull, .flag), Field("serves", \.isServing, .flag),
        Field("frozen", \.isFrozen, .flag), Field("trash is kept", \.keepsTrash, .flag),
        Field("seconds without service", \.idle, .integer),
        Field("held", \.held, .optional(.other("reason to hold"))),
        Field("chunks", \.chunks, .integer), Field("copies", \.copies, .list(.row, atMost: 4_096)),
        Field("task", \.task, .optional(.row)))
}

/// A page of the map.
package struct SetMap: Hashable, Listed {
    /// Ascending, at most `Limits.mappedSets`.
    package var sets: [SetStatus]
    /// No set follows.
    package var isLast: Bool

    /// Both fields at once.
    package init(sets: [SetStatus], isLast: Bool) {
        self.sets = sets
        self.isLast = isLast
    }
    package static let fields = Fields(
        "map", Self.init(sets:isLast:),
        Field("sets", \.sets, .list(.row, atMost: Limits.mappedSets)),
        Field("no set follows", \.isLast, .flag))
}

/// What operators have asked for, and what copying is under way.
package struct CellOperations: Hashable, Listed {
    package var draining: [ServerID]
    /// The last plan, open or ended.
    package var rebalance: Rebalance?
    /// Sets that disks have and the masters don't know: kept, nothing is deleted (C10).
    package var unknownSets: [SetID]
    /// Stored bytes that are to be copied until every set has as many copies as it should.
    package var repairBytes: UInt64
    /// Bytes a second of all copies under way, each over its whole time; 0: none.
    package var copyRate: UInt64
    /// For so many seconds at most a copy waits for a disk that may come back.
    package var repairWait: UInt32
    /// The leader has led for so many seconds: what it knows of chunk servers is no older.
    package var leading: UInt32
    /// Clients may change by themselves what nobody else uses (K1).
    package var usesJournals: Bool

    /// All fields at once.
    package init(
        draining: [ServerID], rebalance: Rebalance?, unknownSets: [SetID], repairBytes: UInt64,
        copyRate: UInt64, repairWait: UInt32 = 0, leading: UInt32 = .max,
        usesJournals: Bool = false
    ) {
        self.draining = draining
        self.rebalance = rebalance
        self.unknownSets = unknownSets
        self.repairBytes = repairBytes
        self.copyRate = copyRate
        self.repairWait = repairWait
        self.leading = leading
        self.usesJournals = usesJournals
    }
    package static let fields = Fields(
        "operations",
        Self.init(
            draining:rebalance:unknownSets:repairBytes:copyRate:repairWait:leading:usesJournals:),
        Field("draining servers", \.draining, .list(.id, atMost: 4_096)),
        Field("plan", \.rebalance, .optional(.other("rebalance"))),
        Field("sets that only disks know", \.unknownSets, .list(.id, atMost: 4_096)),
        Field("bytes to repair", \.repairBytes, .integer),
        Field("bytes copied in a second", \.copyRate, .integer),
        Field("seconds that a copy waits for a disk", \.repairWait, .integer),
        Field("seconds of this leader", \.leading, .integer),
        Field("clients may have directories for themselves", \.usesJournals, .flag))
}
