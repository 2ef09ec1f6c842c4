// Queries about deleted files, and the requests that a command without a key sends to a mount.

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

/// The argument of an ioctl on a directory of a mount. The reply overwrites it. The mount supplies
/// the scope: that directory, and the caller's credentials.
package enum DeletedRequest: Hashable, Coded {
    /// -> `VolumeReply`
    case query(DeletedQuery)
    /// -> `Attributes`
    case restore(Undeletion)

    /// The largest size that an ioctl number can express.
    package static let bufferSize = 0x3FFF
    /// `_IOWR('M', 0xD0, char[bufferSize])`
    package static let ioctl: UInt32 = 0xFFFF_4DD0

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .query(let query): writer.put(tag: 1, query)
        case .restore(let undeletion): writer.put(tag: 2, undeletion)
        }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = try .query(reader.get())
        case 2: self = try .restore(reader.get())
        case let tag: throw .invalid(field: "request for deleted files", value: UInt64(tag))
        }
    }
}
