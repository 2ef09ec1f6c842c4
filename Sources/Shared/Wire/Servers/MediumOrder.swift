// The message with which an operator's choice of a medium reaches the disk's store.

package import Base

/// The leader's answer to each report that names another medium than the operator has set. A disk
/// therefore needs no record of the choice. Requires log format 6.
package struct MediumOrder: Message, Listed {
    package static let kind = FrameKind.mediumOrder
    package var disk: DiskID
    package var medium: Medium

    package init(disk: DiskID, medium: Medium) { (self.disk, self.medium) = (disk, medium) }
    package static let fields = Fields(
        "medium order", Self.init(disk:medium:), Field("disk", \.disk, .id),
        Field("medium", \.medium, .code))
}
