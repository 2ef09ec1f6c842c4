// The leader's list of files whose content may have changed without a commit.

package import Base

/// The files that a silent or expired client may have overwritten. Their attributes do not show
/// such a write, so other clients must discard their cached content (K11).
package struct AbandonedFiles: Hashable, Listed {
    package static let listLength = 4_096

    /// The sessions up to this fence version can write no more. The next query starts there.
    package var fenceVersion: UInt64
    package var inodes: [InodeID]
    /// If false, any other file may have changed too.
    package var isComplete: Bool

    package init(fenceVersion: UInt64, inodes: [InodeID], isComplete: Bool) {
        self.fenceVersion = fenceVersion
        self.inodes = inodes
        self.isComplete = isComplete
    }

    package static let fields = Fields(
        Self.init, Field(\.fenceVersion), Field(\.inodes, atMost: listLength), Field(\.isComplete))
}
