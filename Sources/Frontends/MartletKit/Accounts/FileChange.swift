// One entry of the history of changes, as the library reports it.

package import Base

/// A change of one object. Its texts use the encoding of `FileInfo.name`.
public struct FileChange: Sendable {
    /// Later releases may add cases.
    public enum Kind: String, CaseIterable, Sendable {
        /// A new name, also for an existing file.
        case created
        case written, moved
        /// Two names have swapped their objects.
        case exchanged
        case removed
        /// The mode, the owner, the group or an ACL has changed.
        case permissions
    }

    /// Its paths begin with the prefix of their source.
    package let record: ChangeRecord

    package init(_ record: ChangeRecord, below prefix: PathNames = []) {
        var record = record
        if !prefix.isEmpty {
            let head = RemotePath(names: prefix).bytes
            func whole(_ path: [UInt8]) -> [UInt8] { path.count > 1 ? head + path : head }
            (record.path, record.source) = (record.path.map(whole), record.source.map(whole))
        }
        self.record = record
    }

    /// Ascends within a cell. A change that is delivered twice has the same number.
    public var number: UInt64 { record.number }
    /// The time since 1970-01-01 00:00 UTC.
    public var time: Duration { .nanoseconds(record.time.nanoseconds) }
    public var kind: Kind {
        switch record.kind {
        case .created: .created
        case .written: .written
        case .moved: .moved
        case .exchanged: .exchanged
        case .removed: .removed
        case .permissions: .permissions
        }
    }
    /// The path after the change; nil if the object has moved out of the reader's sight.
    public var path: String? { record.path?.text }
    /// The path before a move or an exchange, if the reader may see it.
    public var oldPath: String? { record.source?.text }
    /// A path was too long, and has "…" in place of some directories.
    public var isAbridged: Bool { record.isAbridged }
    public var inode: UInt64 { record.inode.rawValue }
    public var fileKind: FileInfo.Kind { FileInfo.Kind(record.fileKind) }
    /// The user ID of the author, if it is known.
    public var user: UInt32? { record.origin.user }
    public var program: String? { record.origin.program.isEmpty ? nil : record.origin.program.text }
    public var host: String? { record.origin.host.isEmpty ? nil : record.origin.host.text }
    /// The name of the client key; nil for the cell key.
    public var key: String? { record.origin.key.isEmpty ? nil : record.origin.key }
}
