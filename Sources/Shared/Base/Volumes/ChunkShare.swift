// The request behind `copy_file_range`: one file takes over whole chunks of another (V34).

package struct ChunkShare: Hashable, Listed {
    /// The most chunks in one request.
    package static let chunks: UInt32 = 32

    /// A live file, or a file in a snapshot.
    package var source: InodeID
    /// The truncation number of a live source.
    package var truncation: UInt32
    package var target: InodeID
    /// The first chunk. It has the same index in both files.
    package var first: UInt32
    /// The offset at which the caller's range ends.
    package var end: UInt64

    package init(
        source: InodeID, truncation: UInt32, target: InodeID, first: UInt32, end: UInt64
    ) {
        (self.source, self.truncation, self.target) = (source, truncation, target)
        (self.first, self.end) = (first, end)
    }

    package var start: UInt64 { UInt64(first) * UInt64(Limits.chunk) }
    package var isValid: Bool {
        source != target && start < end && end <= Limits.fileSize
            && end - start <= UInt64(Self.chunks) * UInt64(Limits.chunk)
    }

    /// The chunks of a source with this size that lie wholly in the range.
    package func indexes(inSize size: UInt64) -> Range<UInt32> {
        let chunk = UInt64(Limits.chunk)
        let last = end >= size ? (size + chunk - 1) / chunk : end / chunk
        return first..<max(first, UInt32(last))
    }

    package static let fields = Fields(
        Self.init, Field(\.source), Field(\.truncation), Field(\.target), Field(\.first),
        Field(\.end))
}
