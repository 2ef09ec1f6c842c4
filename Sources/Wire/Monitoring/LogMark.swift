// The position of the masters' log, which chunk servers remember as witnesses (M22).

package import Base

/// From the leader to a chunk server. The server answers only with a mark that the leader lacks.
package struct LogMark: Message, Listed {
    package static let kind = FrameKind.logMark

    /// An applied slot with its log time. Within one history, both rise together.
    package struct Position: Hashable, Listed {
        package var slot: Slot
        package var time: Timestamp

        package init(slot: Slot, time: Timestamp) { (self.slot, self.time) = (slot, time) }
        package static let fields = Fields(Self.init, Field(\.slot), Field(\.time))
    }

    /// Identifies the history: each restore starts a new archive.
    package var archive: ArchiveID
    /// The leader's position at its election, and now.
    package var elected: Position
    package var applied: Position

    package init(archive: ArchiveID, elected: Position, applied: Position) {
        (self.archive, self.elected, self.applied) = (archive, elected, applied)
    }
    package static let fields = Fields(
        Self.init, Field(\.archive), Field(\.elected), Field(\.applied))

    /// Whether this leader was elected after `earlier`, but without entries that it had applied.
    package func contradicts(_ earlier: LogMark) -> Bool {
        archive == earlier.archive && elected.time > earlier.applied.time
            && elected.slot <= earlier.applied.slot
    }
}
