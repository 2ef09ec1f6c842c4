// The sizes and times that a client commits after it has written to files, and the outcomes.

/// The effect of a file's acknowledged writes. The file is at least `end` bytes long, provided that
/// its truncation number is still `truncation`.
package struct FileEnd: Hashable, Sendable {
    package var inode: InodeID
    package var end: UInt64
    package var truncation: UInt32
    /// Time of the last of these writes.
    package var modified: Timestamp
    /// The writes have left holes.
    package var isSparse: Bool
    /// The author of the last of these writes. Only the encoding of `Change.extend` has it.
    package var writer: Author?

    package init(
        inode: InodeID, end: UInt64, truncation: UInt32, modified: Timestamp, isSparse: Bool = false
    ) {
        self.inode = inode
        self.end = end
        self.truncation = truncation
        self.modified = modified
        self.isSparse = isSparse
    }
    /// This bit of the encoded end holds `isSparse`. No size is that large.
    private static let sparse: UInt64 = 1 << 63

    /// Writes 28 bytes.
    package func encode(into writer: inout ByteWriter) {
        writer.write(inode)
        writer.write(end | (isSparse ? Self.sparse : 0))
        writer.write(truncation)
        writer.write(modified)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        inode = try reader.read()
        let end = try reader.read(UInt64.self)
        self.end = end & ~Self.sparse
        isSparse = end & Self.sparse != 0
        truncation = try reader.read()
        modified = try reader.readTimestamp()
    }
}

/// The outcome of an `extend` for one file.
package enum FileEndOutcome: Hashable, Sendable {
    case done(Attributes)
    /// The file was truncated meanwhile, and has this state now. The layout has no chunks.
    case outdated(Attributes, Layout)
    case failed(FileError)

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .done(let attributes):
            writer.write(1 as UInt8)
            attributes.encode(into: &writer)
        case .outdated(let attributes, let layout):
            writer.write(2 as UInt8)
            attributes.encode(into: &writer)
            layout.encode(into: &writer)
        case .failed(let error):
            writer.write(3 as UInt8)
            writer.write(error.rawValue)
        }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = .done(try Attributes(from: &reader))
        case 2: self = .outdated(try Attributes(from: &reader), try Layout(from: &reader))
        case 3: self = .failed(try FileError(from: &reader))
        case let tag: throw .invalid(field: "outcome of an extend", value: UInt64(tag))
        }
    }
}
