// The message with which the leader shares its timers with followers (C26).

package import Base

/// A period in which a disk gets no new data.
package struct DiskPause: Hashable, Listed {
    package enum Cause: UInt8, Sendable, CaseIterable {
        case slow = 1
        case flapping
    }
    package var cause: Cause
    package var start: Instant
    package var end: Instant

    package init(cause: Cause, start: Instant, end: Instant) {
        (self.cause, self.start, self.end) = (cause, start, end)
    }
    package static let fields = Fields(
        "disk pause", Self.init(cause:start:end:), Field("cause", \.cause, .code),
        Field("start", \.start, .instant), Field("end", \.end, .instant))
}

/// The recent faults of one disk.
package struct DiskHistory: Hashable, Listed {
    package var disk: DiskID
    package var incarnation: Incarnation
    package var downSince: Instant?
    /// The end of the last outage.
    package var returned: Instant?
    /// The outages of this incarnation that have followed each other closely.
    package var outages: UInt32
    package var pause: DiskPause?

    package init(
        disk: DiskID, incarnation: Incarnation, downSince: Instant? = nil, returned: Instant? = nil,
        outages: UInt32 = 0, pause: DiskPause? = nil
    ) {
        (self.disk, self.incarnation, self.downSince) = (disk, incarnation, downSince)
        (self.returned, self.outages, self.pause) = (returned, outages, pause)
    }
    package static let fields = Fields(
        "disk history", Self.init(disk:incarnation:downSince:returned:outages:pause:),
        Field("disk", \.disk, .id), Field("incarnation", \.incarnation, .id),
        Field("down since", \.downSince, .optional(.instant)),
        Field("last return", \.returned, .optional(.instant)),
        Field("outages", \.outages, .integer), Field("pause", \.pause, .optional(.row)))
}

/// The faults that the leader is timing. All instants refer to the leader's clock.
package struct FaultNotice: Message, Listed {
    package static let kind = FrameKind.faultNotice
    private static let listLimit = 8_192

    package var sent: Instant
    package var disks: [DiskHistory]
    package var copies: [StalledCopy]

    package init(sent: Instant, disks: [DiskHistory], copies: [StalledCopy]) {
        self.sent = sent
        self.disks = Array(disks.prefix(Self.listLimit))
        self.copies = Array(copies.prefix(Self.listLimit))
    }
    package static let fields = Fields(
        "fault notice", Self.init(sent:disks:copies:), Field("time of sending", \.sent, .instant),
        Field("disks", \.disks, .list(.row, atMost: listLimit)),
        Field("stalled copies", \.copies, .list(.row, atMost: listLimit)))
}
