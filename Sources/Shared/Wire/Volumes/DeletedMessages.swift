// Queries about deleted files.

package import Base

/// Each comment ends with the case of the `VolumeReply`.
package enum DeletedQuery: Hashable, Coded {
    /// A page of about `bytes` of the removed names at or below a path. -> deletedEntries
    case entries(path: [UInt8], from: DeletedKey, bytes: UInt32)
    /// One delegated directory of each client whose journal may hold such removals. -> inodes
    case delegations(path: [UInt8])
    /// -> probe
    case probe(InodeID, names: [[UInt8]])

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .entries(let path, let first, let bytes): writer.put(tag: 1, path, first, bytes)
        case .delegations(let path): writer.put(tag: 2, path)
        case .probe(let directory, let names): writer.put(tag: 3, directory, names)
        }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = try .entries(path: reader.get(), from: reader.get(), bytes: reader.get())
        case 2: self = try .delegations(path: reader.get())
        case 3: self = try .probe(reader.get(), names: reader.get())
        case let tag: throw .invalid(field: "query of deleted files", value: UInt64(tag))
        }
    }
}
