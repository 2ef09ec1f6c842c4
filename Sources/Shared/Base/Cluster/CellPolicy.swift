// Replicated settings of log format 3. Master options only seed them (decision 0037).

/// Settings that must stay the same when another master takes the lead.
package struct CellPolicy: Hashable, Listed {
    /// Replicas per chunk; 0 until the policy is seeded.
    package var goal: UInt8
    /// False while the goal is inferred from existing data. The leader may still raise it then.
    package var isGoalConfirmed: Bool
    /// How long a disk keeps a replica that left its set because of a failure.
    package var trashTime: Interval
    /// The repair delay that applies unless `CellSettings` has one.
    package var initialRepairDelay: Interval
    /// The log has recorded the owner of the root directory.
    package var hasRootOwner: Bool
    package var maintenance: [MasterMaintenance]

    /// The defaults describe a cell that has not been seeded.
    package init(
        goal: UInt8 = 0, isGoalConfirmed: Bool = false, trashTime: Interval = .zero,
        initialRepairDelay: Interval = .zero, hasRootOwner: Bool = false,
        maintenance: [MasterMaintenance] = []
    ) {
        self.goal = goal
        self.isGoalConfirmed = isGoalConfirmed
        self.trashTime = trashTime
        self.initialRepairDelay = initialRepairDelay
        self.hasRootOwner = hasRootOwner
        self.maintenance = maintenance
    }

    package var isSeeded: Bool { goal != 0 }
    /// Whether a seeded policy has all its values in range.
    package var isValid: Bool {
        let times = Interval.zero...Interval.seconds(Int64(Self.maximumTrashHours) * 3_600)
        return (1...Limits.members).contains(Int(goal)) && times.contains(trashTime)
            && times.contains(initialRepairDelay)
    }

    /// One year.
    package static let maximumTrashHours: UInt32 = 8_760
    package static let maximumMaintenance = 64

    package static let fields = Fields(
        "cell policy",
        Self.init(goal:isGoalConfirmed:trashTime:initialRepairDelay:hasRootOwner:maintenance:),
        Field("goal, 0: not seeded", \.goal, .integer),
        Field("goal is confirmed", \.isGoalConfirmed, .flag),
        Field("trash time in ns", \.trashTime, .interval),
        Field("initial repair delay in ns", \.initialRepairDelay, .interval),
        Field("root owner is recorded", \.hasRootOwner, .flag),
        Field("masters in maintenance", \.maintenance, .list(.row, atMost: maximumMaintenance)))
}

/// A master that may be down until a deadline without a health warning.
package struct MasterMaintenance: Hashable, Listed {
    package var master: MasterID
    package var until: Timestamp

    package init(master: MasterID, until: Timestamp) {
        self.master = master
        self.until = until
    }
    package static let fields = Fields(
        "master maintenance", Self.init(master:until:), Field("master", \.master, .id),
        Field("until", \.until, .other("time")))
}

extension Coder<Interval> {
    /// Nanoseconds.
    fileprivate static var interval: Coder {
        Coder(
            shape: .integer(bits: 64), write: { $0.write($1.nanoseconds) },
            read: { (reader) throws(DecodeError) in Interval(nanoseconds: try reader.read()) })
    }
}
