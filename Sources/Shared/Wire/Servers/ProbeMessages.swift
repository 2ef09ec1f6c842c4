// The leader asks chunk servers what they have of a chunk, to find lost data (decision 0077).
package import Base

package struct ChunkProbe: Hashable, Coded {
    package enum Detail: UInt8, CaseIterable, Coded {
        case presence = 0
        /// Adds the stored and the unreadable blocks.
        case blocks = 1
        /// Also adds the manifest of a shard, which the server reads from its disk.
        case manifest = 2
    }

    package var place: LayoutChunk
    package var detail: Detail
    /// The bytes of the chunk that the metadata knows of.
    package var length: UInt32 = 0
    /// Truncation numbers that can only stem from the time between a dump and its restore.
    package var lostTruncations: Range<UInt32> = 0..<0
    /// The chunk was not deleted before this record.
    package var aliveBefore = RecordNumber.none

    package init(_ place: LayoutChunk, _ detail: Detail) {
        (self.place, self.detail) = (place, detail)
    }

    package func encode(into writer: inout ByteWriter) {
        writer.put(place, detail, length, lostTruncations.lowerBound, lostTruncations.upperBound)
        writer.write(aliveBefore)
    }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        (place, detail, length) = try (reader.get(), reader.get(), reader.get())
        let (first, end) = (try reader.read(UInt32.self), try reader.read(UInt32.self))
        guard first <= end else { throw .invalid(field: "truncations", value: UInt64(first)) }
        (lostTruncations, aliveBefore) = (first..<end, try reader.get())
    }
}

/// What the index of a serving primary says about a chunk.
package enum ChunkPresence: UInt8, CaseIterable, Coded {
    /// The server cannot answer for the set now.
    case unknown = 0
    case complete = 1
    /// It has holes, and no evidence that they once held data.
    case partial = 2
    /// A lost truncation has removed some of it.
    case truncated = 3
    /// It was never written, or was deleted too long ago to be remembered.
    case absent = 4
    /// It is absent, and the server would remember its deletion.
    case unwritten = 5
    case deleted = 6

    package var isStored: Bool { self == .complete || self == .partial || self == .truncated }
}

package struct ChunkFacts: Hashable, Coded {
    package var presence: ChunkPresence
    /// The chunk has data beyond the probe's length.
    package var isLonger = false
    /// The oldest record that has content of the chunk.
    package var firstRecord = RecordNumber.none
    package var stored = BlockSet()
    /// The blocks that are damaged here, or that an operator has given up.
    package var unreadable = BlockSet()
    /// Empty unless it was requested and is intact.
    package var manifest: [UInt8] = []

    package init(_ presence: ChunkPresence) { self.presence = presence }

    package func encode(into writer: inout ByteWriter) {
        writer.put(presence, isLonger, firstRecord, stored, unreadable, manifest)
    }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        (presence, isLonger, firstRecord) = try (reader.get(), reader.get(), reader.get())
        (stored, unreadable, manifest) = try (reader.get(), reader.get(), reader.get())
    }
}

/// From the leader to a chunk server.
package struct ProbeRequest: Message, Listed {
    package static let kind = FrameKind.probeRequest
    package static let limit = 1_024

    package var probes: [ChunkProbe]

    package init(probes: [ChunkProbe]) { self.probes = probes }

    package static let fields = Fields(
        "probe request", Self.init(probes:),
        Field("probes", \.probes, .list(.other("chunk probe"), atMost: limit)))
}

/// The reply repeats the probes, so that a late reply cannot be mistaken for another one. Each
/// probe for a manifest has a reply of its own.
package struct ProbeReply: Message, Listed {
    package static let kind = FrameKind.probeReply

    package var probes: [ChunkProbe]
    /// One for each probe.
    package var facts: [ChunkFacts]

    package init(probes: [ChunkProbe], facts: [ChunkFacts]) {
        (self.probes, self.facts) = (probes, facts)
    }

    package static let fields = Fields(
        "probe reply", Self.init(probes:facts:),
        Field("probes", \.probes, .list(.other("chunk probe"), atMost: ProbeRequest.limit)),
        Field("facts", \.facts, .list(.other("chunk facts"), atMost: ProbeRequest.limit)))
}
