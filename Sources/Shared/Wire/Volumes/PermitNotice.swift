// The messages that limit a barrier or a fence to the sessions and sets that it concerns.

package import Base

/// Tells a chunk server that the cell has volumes, and voids the write permits of sessions (V24).
package struct PermitNotice: Message, Listed {
    package static let kind = FrameKind.permitNotice
    package static let listLength = 4_096

    /// The `lastBarrier` of the notice that this one continues. A server that has another one
    /// voids all write permits up to this time.
    package var previous: Timestamp
    package var lastBarrier: Timestamp
    /// The write permits that these sessions received up to `lastBarrier` are void.
    package var sessions: [SessionID]
    package var wantsReceipt: Bool

    package init(
        previous: Timestamp, lastBarrier: Timestamp, sessions: [SessionID], wantsReceipt: Bool
    ) {
        (self.previous, self.lastBarrier) = (previous, lastBarrier)
        (self.sessions, self.wantsReceipt) = (sessions, wantsReceipt)
    }

    package static let fields = Fields(
        Self.init, Field(\.previous), Field(\.lastBarrier), Field(\.sessions, atMost: listLength),
        Field(\.wantsReceipt))
}

/// A `VolumeReceipt` for all sets of a server except those with uncommitted earlier records (V23).
package struct PartialReceipt: Message, Listed {
    package static let kind = FrameKind.partialReceipt
    package static let listLength = 1_024

    package var lastBarrier: Timestamp
    package var fences: UInt64
    package var excepted: [SetID]

    package init(lastBarrier: Timestamp, fences: UInt64, excepted: [SetID]) {
        (self.lastBarrier, self.fences, self.excepted) = (lastBarrier, fences, excepted)
    }

    package static let fields = Fields(
        Self.init, Field(\.lastBarrier), Field(\.fences), Field(\.excepted, atMost: listLength))
}
