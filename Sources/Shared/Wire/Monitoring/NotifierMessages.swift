// What notifiers and the leader exchange, and what operators learn about them (decision 0080).

package import Base

extension DiskLabel: Message {
    package static let kind = FrameKind.diskLabel
}

/// A running notifier.
package struct NotifierInfo: Hashable, Listed {
    /// The most notifiers that a leader lists. They fit a frame.
    package static let limit = 1_024
    private static let length = 300

    /// Never 0, and the same after a restart.
    package let id: UInt64
    package let host: String
    /// The `host:port` of a server on its host; empty if it knows none.
    package let address: String
    /// The programs that some receiver needs and the host lacks; empty if there are none.
    package let missing: String

    package init(id: UInt64, host: String, address: String, missing: String) {
        (self.id, self.host) = (id, host.clipped(to: Self.length))
        self.address = address.clipped(to: Self.length)
        self.missing = missing.clipped(to: Self.length)
    }
    package static let fields = Fields(
        Self.init(id:host:address:missing:), Field(\.id), Field(\.host, .text(atMost: length)),
        Field(\.address, .text(atMost: length)), Field(\.missing, .text(atMost: length)))
}

/// A notifier's periodic query. It requires the cell key.
package struct NotifierCheckIn: Hashable, Listed {
    package var notifier: NotifierInfo
    /// The version of the `NotifierBrief` that the notifier has.
    package var version: UInt64
    /// A delivery has failed, so another host should make the next attempt.
    package var stepsBack: Bool

    package init(notifier: NotifierInfo, version: UInt64, stepsBack: Bool) {
        (self.notifier, self.version, self.stepsBack) = (notifier, version, stepsBack)
    }
    package static let fields = Fields(
        Self.init(notifier:version:stepsBack:), Field(\.notifier), Field(\.version),
        Field(\.stepsBack))
}

/// What a notifier needs to report the loss of the quorum.
package struct NotifierBrief: Hashable, Listed {
    package var receivers: [Receiver]
    package var mutes: [Mute]
    /// The addresses of the notifiers that rank before it; nil while a new leader collects them.
    package var ahead: [String]?

    package init(receivers: [Receiver] = [], mutes: [Mute] = [], ahead: [String]? = nil) {
        (self.receivers, self.mutes, self.ahead) = (receivers, mutes, ahead)
    }
    package static let fields = Fields(
        Self.init(receivers:mutes:ahead:), Field(\.receivers, atMost: Receiver.limit),
        Field(\.mutes),
        Field(
            \.ahead,
            Coder<[String]?>.optional(.list(.text(atMost: 300), atMost: NotifierInfo.limit))))
}

/// The reply to a `NotifierCheckIn`.
package struct NotifierOrders: Hashable, Listed {
    /// The time until the next check-in.
    package var pause: Interval
    package var version: UInt64
    /// Nil if the notifier has this version.
    package var brief: NotifierBrief?
    /// Only the notifier that is to send gets the record.
    package var record: SenderRecord?

    package init(pause: Interval, version: UInt64, brief: NotifierBrief?, record: SenderRecord?) {
        (self.pause, self.version, self.brief, self.record) = (pause, version, brief, record)
    }
    package static let fields = Fields(
        Self.init(pause:version:brief:record:), Field(\.pause), Field(\.version), Field(\.brief),
        Field(\.record))
}

/// A receiver without its secret.
package struct ReceiverStatus: Hashable, Listed {
    package var label: String
    package var tests: UInt32
    package var delivery: DeliveryStatus

    package init(label: String, tests: UInt32, delivery: DeliveryStatus) {
        (self.label, self.tests, self.delivery) = (label, tests, delivery)
    }
    package static let fields = Fields(
        Self.init(label:tests:delivery:), Field(\.label, .text(atMost: 300)), Field(\.tests),
        Field(\.delivery))
}

/// The reply to `CellQuery.notifications`.
package struct NotifyFacts: Hashable, Listed {
    package var receivers: [ReceiverStatus]
    /// By rank: the first one sends.
    package var notifiers: [NotifierInfo]
    /// The leader has led long enough to have heard from every notifier.
    package var isComplete: Bool
    package var taken: [Precaution]
    package var declined: [Precaution]

    package init(
        receivers: [ReceiverStatus] = [], notifiers: [NotifierInfo] = [], isComplete: Bool = false,
        taken: [Precaution] = [], declined: [Precaution] = []
    ) {
        (self.receivers, self.notifiers, self.isComplete) = (receivers, notifiers, isComplete)
        (self.taken, self.declined) = (taken, declined)
    }
    package static let fields = Fields(
        Self.init(receivers:notifiers:isComplete:taken:declined:),
        Field(\.receivers, atMost: Receiver.limit), Field(\.notifiers, atMost: NotifierInfo.limit),
        Field(\.isComplete), Field(\.taken), Field(\.declined))
}
