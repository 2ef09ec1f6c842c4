// The rules by which an inquiry judges one chunk (L1, decision 0077).
//
//   the set                  a chunk fails if
//   was restored             it is absent, was truncated after the dump, or is longer than recorded
//   lacks synced writes      it is incomplete, or its file has changed since the last intact record
//   had such a loss earlier  it is absent or incomplete although it must have content
package import Base
package import FileTree
package import MasterState
package import Wire

extension Inquiry {
    /// The clocks of two clients can differ by this much.
    private static let clockSlack = Limits.journalDrift * 2

    func probe(_ chunk: RecordedChunk, _ state: MasterState) -> ChunkProbe {
        var probe = ChunkProbe(chunk.place, .presence)
        let (known, end) = (
            chunk.truncation &- state.restore.truncationStep, state.tree.firstTruncation
        )
        if chunk.place.chunk.version < end { probe.lostTruncations = min(known, end - 1) + 1..<end }
        (probe.length, probe.aliveBefore) = (chunk.length, restoredAt?.next ?? .none)
        return probe
    }

    /// A time before which the set has every write, as far as this chunk proves it.
    package func intactTime(provedBy chunk: RecordedChunk, _ facts: ChunkFacts) -> Timestamp {
        guard let intactThrough, facts.firstRecord != .none, facts.firstRecord <= intactThrough
        else { return .zero }
        return chunk.born + Self.clockSlack * -1
    }

    /// Returns `pending` for a chunk that a later `intactTime` can still clear.
    package func verdict(
        on chunk: RecordedChunk, _ facts: ChunkFacts, intactBefore: Timestamp, lacksWrites: Bool
    ) -> ChunkVerdict {
        let isOutdated = intactThrough != nil
        switch facts.presence {
        case .unknown: return .pending
        case .deleted: return .lost
        case .absent, .unwritten:
            if chunk.isWritten { return .lost }
            let mayHaveHadData = facts.presence == .absent && (restoredAt != nil || chunk.isOverlay)
            return isOutdated || mayHaveHadData ? .doubtful : .intact
        case _ where chunk.place.chunk.isShard: return .intact
        case .truncated: return .doubtful
        case .partial where isOutdated || lacksWrites && chunk.isWritten: return .doubtful
        case .partial, .complete:
            if restoredAt != nil, facts.isLonger, !chunk.isBeingCut { return .doubtful }
            return !isOutdated || chunk.lastWrite < intactBefore ? .intact : .pending
        }
    }
}
