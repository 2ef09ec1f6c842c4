// What the leader has found out about chunks that a restore or an accepted loss has put in doubt.

package enum ChunkVerdict: UInt8, CaseIterable, Coded {
    /// The leader has not checked the chunk yet. Reads and writes wait.
    case pending = 0
    case intact = 1
    /// The chunk may differ from what was synced. It fails with EIO until an operator accepts it.
    case doubtful = 2
    /// The chunk had content, and no disk has it.
    case lost = 3
}

package struct JudgedChunk: Hashable, Listed {
    package var place: LayoutChunk
    package var verdict: ChunkVerdict

    package init(place: LayoutChunk, verdict: ChunkVerdict) {
        (self.place, self.verdict) = (place, verdict)
    }

    package static let fields = Fields(Self.init, Field(\.place), Field(\.verdict))
}

/// The results of a check, for the log.
package struct Verdicts: Hashable, Listed {
    /// The most entries of each list, and the most chunks in a query.
    package static let limit = 2_048

    /// The last applied slot when the check began. It has no effect on a later inquiry (L4).
    package var asOf: Slot
    package var chunks: [JudgedChunk]
    /// The sets whose chunks have all been checked.
    package var closed: [SetID]

    package init(asOf: Slot, chunks: [JudgedChunk] = [], closed: [SetID] = []) {
        (self.asOf, self.chunks, self.closed) = (asOf, chunks, closed)
    }

    package static let fields = Fields(
        Self.init, Field(\.asOf), Field(\.chunks, atMost: limit), Field(\.closed, atMost: limit))
}
