// The replicated state of a cell apart from its files: settings, servers in maintenance, muted
// health findings, and the event log.

/// The settings that an operator has chosen for the cell. Nil means the default of the release. In
/// a change, nil keeps the present value.
package struct CellSettings: Hashable, Listed {
    /// The seconds for which a set waits for a lost member before it is repaired (C19).
    package var repairDelay: UInt32?
    /// The cell rebalances itself if the usage of its disks differs by more percent; 0 disables
    /// this.
    package var balance: UInt8?

    package init(repairDelay: UInt32? = nil, balance: UInt8? = nil) {
        self.repairDelay = repairDelay
        self.balance = balance
    }
    /// One week.
    package static let longestDelay: UInt32 = 7 * 86_400
    package var isValid: Bool {
        (repairDelay ?? 0) <= Self.longestDelay && (balance ?? 0) <= 100
    }

    package static let fields = Fields(
        "cell settings", Self.init(repairDelay:balance:),
        Field("seconds before a set gets another member", \.repairDelay, .optional(.integer)),
        Field("percent by which disks may differ", \.balance, .optional(.integer)))
}

/// A chunk server in maintenance, which may be down until a deadline.
package struct Rest: Hashable, Listed {
    package var server: ServerID
    package var until: Timestamp

    package init(server: ServerID, until: Timestamp) {
        self.server = server
        self.until = until
    }
    package static let fields = Fields(
        "maintenance", Self.init(server:until:), Field("server", \.server, .id),
        Field("until", \.until, .other("time")))
}

/// A code of `martlet health` that is ignored until a deadline.
package struct Mute: Hashable, Listed {
    package var code: String
    package var until: Timestamp

    package init(code: String, until: Timestamp) {
        self.code = code
        self.until = until
    }
    /// The maximum length of a code, in bytes.
    package static let codeLength = 64
    package static let fields = Fields(
        "mute", Self.init(code:until:), Field("code", \.code, .text(atMost: codeLength)),
        Field("until", \.until, .other("time")))
}

/// The cell's settings, and its temporary states such as maintenance.
package struct CellFacts: Hashable, Listed {
    /// The format of the masters' log. It starts at 0, and rises when every master supports a newer
    /// one.
    package var format: UInt16
    package var settings: CellSettings
    /// Sorted by server.
    package var resting: [Rest]
    package var muted: [Mute]
    /// The last rebalance plan that the cell started automatically; 0 if there was none.
    package var ownPlan: UInt64
    /// An operator has cancelled an automatic plan. No other starts until `balance` is set again.
    package var refusesPlans: Bool
    /// The log time.
    package var time: Timestamp

    /// The defaults describe a new cell.
    package init(
        format: UInt16 = 0, settings: CellSettings = CellSettings(), resting: [Rest] = [],
        muted: [Mute] = [], ownPlan: UInt64 = 0, refusesPlans: Bool = false,
        time: Timestamp = .zero
    ) {
        self.format = format
        self.settings = settings
        self.resting = resting
        self.muted = muted
        self.ownPlan = ownPlan
        self.refusesPlans = refusesPlans
        self.time = time
    }
    /// The maximum number of servers in maintenance, and of muted codes.
    package static let bound = 4_096

    package static let fields = Fields(
        "cell facts", Self.init(format:settings:resting:muted:ownPlan:refusesPlans:time:),
        Field("format of the log", \.format, .integer), Field("cell settings", \.settings, .row),
        Field("servers in maintenance", \.resting, .list(.row, atMost: bound)),
        Field("muted codes", \.muted, .list(.row, atMost: bound)),
        Field("plan that the cell made itself", \.ownPlan, .integer),
        Field("it makes no other", \.refusesPlans, .flag),
        Field("time", \.time, .other("time")))
}

/// An entry of the event log, which the masters replicate.
package struct CellEvent: Hashable, Listed {
    /// The subject is a chunk server, unless the comment of a case says otherwise.
    package enum Kind: UInt8, CaseIterable, Coded {
        /// The subject is a master.
        case leader = 1
        case newServer = 2
        case serverStarted = 3
        /// `count` sets lost their member on the server, because it was down or too slow.
        case copiesLeft = 4
        /// `count` sets gained a member on the server.
        case copiesMade = 5
        /// The subject is a session that expired; the name is the client's.
        case clientLost = 6
        case drained = 7
        case undrained = 8
        case removed = 9
        /// The subject is a disk; the name is that of its server.
        case diskForgotten = 10
        /// The subject of these five is a rebalance plan.
        case planStarted = 11
        case planFinished = 12
        case planPaused = 13
        case planResumed = 14
        case planCancelled = 15
        case resting = 16
        case restEnded = 17
        /// The subject is a set.
        case lossAccepted = 18
        /// The name is a health code; the subject is the duration in seconds.
        case muted = 19
        case unmuted = 20
        /// The name is the setting, the subject its value.
        case setting = 21
        case trashEmptied = 22
        /// The subject is a log format.
        case format = 23
        case adoption = 24
        /// The name of these three is that of a client key or a join token.
        case keyMade = 25
        case keyRevoked = 26
        /// A host fetched the cell key with a join token.
        case joined = 27
        /// The subject of these four is a master. The name of the first two is its address.
        case masterDown = 28
        case masterUp = 29
        case masterMaintenance = 30
        case masterMaintenanceEnded = 31
        /// The cell had no leader for `subject` seconds before the event.
        case noQuorum = 32
        /// As `noQuorum`, but `subject` is an upper bound: the time since the last log entry.
        case quorumRestored = 33
        /// The clock of the named leader was `subject` seconds ahead.
        case clockJump = 34
        /// The name is a token's name, a space, and the address of the host that used it.
        case joinedFrom = 35
        case rotationStarted = 36
        case rotationFinished = 37
        /// The named key is valid for `subject` seconds; 0 means that it never expires.
        case keyRenewed = 38
        case keyExpired = 39
        /// The subject is a session.
        case clientEvicted = 40
        /// Sets dropped a surplus replica on the server.
        case replicasRemoved = 41
        /// A copy to the server made no progress.
        case copyAbandoned = 42
        /// The name of these five is the path of a volume.
        case volumeCreated = 43
        case volumeChanged = 44
        case volumeRemoved = 45
        case volumePromoted = 46
        /// Deleted files were purged before their time.
        case deletedPurgedEarly = 47
        /// The name of these three is a snapshot's name, a slash, and the path of its volume.
        case snapshotCreated = 48
        case snapshotRemoved = 49
        case snapshotMissed = 50
        /// A new process took over a mount. The subject is the old session; the name is its label.
        case clientRestarted = 51
        case clientCrashed = 52
        /// The cell's date was stepped by `subject` seconds. The name is "back" or "forward".
        case dateCorrected = 53
        /// `count` groups began to replace their column on the server, or have finished that.
        case shardsRebuilding = 54
        case shardsRebuilt = 55
        /// An operator gave the server's disk the medium whose raw value is `subject`.
        case mediumSet = 56
        /// The subject is a session; the name is its label.
        case clientLostWrites = 57
        /// The name of these two is as for `snapshotCreated`.
        case snapshotLocked = 58
        case snapshotUnlocked = 59
        /// The name is a key's name, a space, and an address from which it had not been used.
        case keyUsed = 60
        case keyCopyChecked = 61
        /// The subject of these two is a receiver's number; the name is its label.
        case receiverAdded = 70
        case receiverRemoved = 71
        /// The subject is a server; the remark says where its disk is.
        case diskFailed = 72

        /// The rule that introduced this kind.
        package var rule: Rule {
            switch rawValue {
            case ..<Self.keyMade.rawValue: .events
            case ..<Self.masterDown.rawValue: .clientKeys
            case ..<Self.clientRestarted.rawValue: .diagnostics
            case ..<Self.dateCorrected.rawValue: .successions
            case ..<Self.clientLostWrites.rawValue: .correctedDates
            default: .safeDefaults
            }
        }
    }
    /// Events are numbered consecutively.
    package var number: UInt64
    package var time: Timestamp
    package var kind: Kind
    package var subject: UInt64
    package var name: String
    /// The number of occurrences within a minute.
    package var count: UInt32

    package init(
        number: UInt64, time: Timestamp, kind: Kind, subject: UInt64, name: String,
        count: UInt32 = 1
    ) {
        self.number = number
        self.time = time
        self.kind = kind
        self.subject = subject
        self.name = name
        self.count = count
    }
    /// The maximum length of a name, in bytes.
    package static let nameLength = 300
    /// The number of recent events that the masters keep, and the maximum in one reply.
    package static let kept = 4_096
    package static let page = 1_024

    package static let fields = Fields(
        "event", Self.init(number:time:kind:subject:name:count:),
        Field("number", \.number, .integer), Field("time", \.time, .other("time")),
        Field("kind", \.kind, .code), Field("subject", \.subject, .integer),
        Field("name", \.name, .text(atMost: nameLength)), Field("count", \.count, .integer))
}
