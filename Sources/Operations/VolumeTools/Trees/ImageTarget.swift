// Gives live inodes the owners, extended attributes, modes, times and flags of images.

import Base
import ClientSessions

struct ImageTarget {
    let image: InodeImage
    let inode: InodeID
    /// The inode already has the right owner, and no extended attributes.
    var isFresh = false
}

extension VolumeService {
    /// Each step runs for all inodes together. Returns their final attributes.
    @discardableResult func applyImages(_ targets: [ImageTarget], _ progress: ToolProgress? = nil)
        throws
        -> [Attributes]
    {
        let used = targets.filter { !$0.isFresh }
        // A change of the owner may clear privileges, so it comes first.
        try apply(
            used.map { target -> Change in
                var owner = AttributeChanges()
                (owner.user, owner.group) = (
                    target.image.attributes.user, target.image.attributes.group
                )
                return .setAttributes(target.inode, owner)
            })
        let present = try ask(used.map { Query.extendedAttributes($0.inode) })
        try apply(
            zip(used, present).flatMap { target, names -> [Change] in
                let kept = Set(target.image.extended.map(\.name))
                return names.filter { !kept.contains($0) }.map {
                    .removeExtendedAttribute(target.inode, name: $0)
                }
            })
        try apply(
            targets.flatMap { target -> [Change] in
                target.image.extended.map {
                    .setExtendedAttribute(target.inode, name: $0.name, value: $0.value, flags: [])
                }
            })
        let last = targets.map { target -> Change in
            let new = target.image.attributes
            var changes = AttributeChanges()
            (changes.accessed, changes.modified) = (.at(new.accessed), .at(new.modified))
            if new.kind != .symlink { changes.mode = new.mode }
            if new.isFlagged { changes.flags = new.flags.intersection(.settable) }
            return .setAttributes(target.inode, changes)
        }
        return try apply(last, progress).map { try $0.object }
    }
}
