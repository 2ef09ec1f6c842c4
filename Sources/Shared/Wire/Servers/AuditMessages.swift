// The audit after a metadata restore (decision 0014): the leader asks primaries which restored
// chunks they still hold, and reports the affected files to operators.

package import Base

/// A chunk that the restored metadata refers to.
package struct ChunkProbe: Hashable, Coded {
    package var set: SetID
    package var chunk: ChunkID
    /// Bytes of the chunk that lie within the file.
    package var length: UInt32
    /// Truncation numbers that can only stem from the time between the dump and the restore.
    package var lostTruncations: Range<UInt32>

    package init(set: SetID, chunk: ChunkID, length: UInt32, lostTruncations: Range<UInt32>) {
        self.set = set
        self.chunk = chunk
        self.length = length
        self.lostTruncations = lostTruncations
    }
    package func encode(into writer: inout ByteWriter) {
        writer.write(set)
        writer.write(chunk)
        writer.write(length)
        writer.write(lostTruncations.lowerBound)
        writer.write(lostTruncations.upperBound)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        set = try reader.read()
        chunk = try reader.readChunk()
        length = try reader.read()
        let (first, end) = (try reader.read(UInt32.self), try reader.read(UInt32.self))
        guard first <= end else { throw .invalid(field: "truncations", value: UInt64(first)) }
        lostTruncations = first..<end
    }
}

/// What a primary's index says about a probed chunk.
package enum ChunkPresence: UInt8, CaseIterable, Sendable {
    /// The server cannot answer for the set now.
    case unknown = 0
    case complete = 1
    /// It has holes, and no evidence that they once held data.
    case partial = 2
    /// It was never written, or dropped too long ago to be remembered.
    case absent = 3
    /// It was dropped or truncated after the dump.
    case destroyed = 4
}

/// From the leader to a chunk server.
package struct AuditRequest: Message, Listed {
    package static let kind = FrameKind.auditRequest
    package static let limit = 1_024
    package var probes: [ChunkProbe]

    package init(probes: [ChunkProbe]) { self.probes = probes }
    package static let fields = Fields(
        "audit request", Self.init(probes:),
        Field("probes", \.probes, .list(.other("chunk probe"), atMost: limit)))
}

/// The reply repeats the probes, so that a late reply cannot be mistaken for another one.
package struct AuditReply: Message, Listed {
    package static let kind = FrameKind.auditReply
    package var probes: [ChunkProbe]
    /// One for each probe.
    package var results: [ChunkPresence]

    package init(probes: [ChunkProbe], results: [ChunkPresence]) {
        self.probes = probes
        self.results = results
    }
    package static let fields = Fields(
        "audit reply", Self.init(probes:results:),
        Field("probes", \.probes, .list(.other("chunk probe"), atMost: AuditRequest.limit)),
        Field("results", \.results, .list(.code, atMost: AuditRequest.limit)))
}

package struct RestoreLoss: Hashable, Listed {
    package static let pathLimit = 4_096
    package var inode: InodeID
    /// One of its paths; empty if it has none within `pathLimit` bytes.
    package var path: [UInt8]
    /// The set, file offset and length of the first affected chunk.
    package var set: SetID
    package var offset: UInt64
    package var length: UInt32
    /// False: the missing ranges may always have been holes.
    package var isCertain: Bool

    package init(
        inode: InodeID, path: [UInt8], set: SetID, offset: UInt64, length: UInt32, isCertain: Bool
    ) {
        self.inode = inode
        self.path = path
        self.set = set
        self.offset = offset
        self.length = length
        self.isCertain = isCertain
    }
    package static let fields = Fields(
        Self.init, Field(\.inode), Field(\.path, atMost: pathLimit), Field(\.set), Field(\.offset),
        Field(\.length), Field(\.isCertain))
}

/// One page of the audit's result.
package struct RestoreLosses: Hashable, Listed {
    package static let page = 200
    package var files: [RestoreLoss]
    /// The cursor of the next page; nil on the last one.
    package var next: UInt64?
    /// Files that certainly lost data, on all pages.
    package var lost: UInt64
    /// An upper bound on the files that the audit has yet to check.
    package var unchecked: UInt64

    package init(
        files: [RestoreLoss] = [], next: UInt64? = nil, lost: UInt64 = 0, unchecked: UInt64 = 0
    ) {
        self.files = files
        self.next = next
        self.lost = lost
        self.unchecked = unchecked
    }
    package static let fields = Fields(
        "restore losses", Self.init(files:next:lost:unchecked:),
        Field("files", \.files, .list(.other("restore loss"), atMost: page)),
        Field("next cursor", \.next, .optional(.integer)), Field("lost files", \.lost, .integer),
        Field("unchecked files", \.unchecked, .integer))
}
