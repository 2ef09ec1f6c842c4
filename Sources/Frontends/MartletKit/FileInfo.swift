// The attributes of an object, as the library reports them.

package import Base

/// A snapshot of the attributes of a file, directory or other object.
public struct FileInfo: Sendable {
    public enum Kind: Sendable {
        case file, directory, symlink, fifo, socket, characterDevice, blockDevice

        init(_ kind: FileKind) {
            self =
                switch kind {
                case .file: .file
                case .directory: .directory
                case .symlink: .symlink
                case .fifo: .fifo
                case .socket: .socket
                case .characterDevice: .characterDevice
                case .blockDevice: .blockDevice
                }
        }
    }

    /// The last component of the path; empty for the root. A byte that is not valid UTF-8 appears
    /// as the character U+10DC00 + byte, which paths accept in turn.
    public let name: String
    package let attributes: Attributes

    init(_ name: [UInt8], _ attributes: Attributes) {
        self.name = name.text
        self.attributes = attributes
    }

    public var kind: Kind { Kind(attributes.kind) }
    /// The inode number. A cell never reuses one.
    public var inode: UInt64 { attributes.inode.rawValue }
    /// The size of a file in bytes.
    public var size: UInt64 { attributes.size }
    /// The permission bits, with set-uid, set-gid and sticky.
    public var mode: UInt16 { attributes.mode }
    /// The user ID of the owner.
    public var user: UInt32 { attributes.user }
    /// The group ID.
    public var group: UInt32 { attributes.group }
    /// The time of the last change of the content, since 1970-01-01 00:00 UTC.
    public var modified: Duration { .nanoseconds(attributes.modified.nanoseconds) }
}
