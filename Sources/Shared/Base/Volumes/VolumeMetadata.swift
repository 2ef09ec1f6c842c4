// An estimate of the masters' memory that one volume occupies (V30).

/// All amounts are in bytes, and exclude nested volumes.
package struct VolumeMetadata: Hashable, Listed {
    /// Inodes, names, extended attributes and chunk locations.
    package var live: UInt64
    /// The old versions that snapshots keep.
    package var history: UInt64
    package var deleted: UInt64
    /// The volume's own or inherited limit on the total.
    package var limit: UInt64?

    package init(live: UInt64 = 0, history: UInt64 = 0, deleted: UInt64 = 0, limit: UInt64? = nil) {
        (self.live, self.history, self.deleted, self.limit) = (live, history, deleted, limit)
    }

    package var total: UInt64 { live &+ history &+ deleted }
    /// The number of new inodes that the limit allows; `.max` without a limit.
    package var room: UInt64 { limit.map { ($0 - min($0, total)) / Cost.inode } ?? .max }
    /// Whether the volume refuses new files and snapshots.
    package var isAtLimit: Bool { room == 0 }

    package static let fields = Fields(
        Self.init, Field(\.live), Field(\.history), Field(\.deleted), Field(\.limit))

    /// The bytes that each object counts. They decide outcomes, so a change needs a log format.
    package enum Cost {
        /// Includes the first name.
        package static let inode: UInt64 = 170
        /// A further hard link, or an extended attribute without its name and value.
        package static let entry: UInt64 = 64
        /// A frozen chunk with its reference and its stripe.
        package static let stripe: UInt64 = 176
        package static let chunk: UInt64 = 24
        package static let historyRow: UInt64 = 200
        /// Excludes the inode that the row keeps.
        package static let deletedRow: UInt64 = 400
    }
}
