// The requests that a command without a key sends to a mount.

package import Base

/// The argument of an ioctl on a directory of a mount. The reply overwrites it. The mount supplies
/// the scope: that directory, and the caller's credentials.
package enum UserRequest: Hashable, Coded {
    /// -> `VolumeReply`
    case query(DeletedQuery)
    /// -> `Attributes`
    case restore(Undeletion)
    /// -> `AccountReply`
    case account(AccountQuery)

    /// The largest size that an ioctl number can express.
    package static let bufferSize = 0x3FFF
    /// `_IOWR('M', 0xD0, char[bufferSize])`
    package static let ioctl: UInt32 = 0xFFFF_4DD0

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .query(let query): writer.put(tag: 1, query)
        case .restore(let undeletion): writer.put(tag: 2, undeletion)
        case .account(let query): writer.put(tag: 3, query)
        }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = try .query(reader.get())
        case 2: self = try .restore(reader.get())
        case 3: self = try .account(reader.get())
        case let tag: throw .invalid(field: "request to a mount", value: UInt64(tag))
        }
    }
}
