// The inodes whose ACLs the kernel may cache (K24).
//
// The kernel drops a cached ACL when it revalidates a name or the attributes. It keeps the ACL when
// `fuse_lookup` finds the inode under a new name, so that reply needs an invalidation.

package import Base
import Platform

package final class CachedAccessLists: Sendable {
    /// The kernel has inodes from an earlier process, with any ACLs.
    private let isInherited: Bool
    /// The ctime of each node's last entry. Nodes without an ACL are absent.
    private let changes = Locked<[UInt64: Timestamp]>([:])

    package init(isInherited: Bool) { self.isInherited = isInherited }

    /// Records an entry that is about to be sent, and returns whether it needs an invalidation.
    /// `isCounted` tells whether this process has given the node to the kernel before.
    package func mayBeStale(of node: UInt64, _ file: Attributes, isCounted: () -> Bool) -> Bool {
        let new = file.flags.contains(.accessList) ? file.changed : nil
        let old = changes.withLock {
            $0.isEmpty && new == nil ? nil : exchange(&$0[node], with: new)
        }
        guard old == nil else { return old != new }
        // The kernel also caches the absence of an ACL.
        return isInherited ? new != nil || !isCounted() : new != nil && isCounted()
    }

    /// The ACL may be newer than the node's last entry.
    package func willSendList(of node: UInt64) {
        changes.withLock { if $0[node] == nil { $0[node] = .zero } }
    }

    package func didForget(_ node: UInt64, isCounted: () -> Bool) {
        changes.withLock { if $0[node] != nil, !isCounted() { $0[node] = nil } }
    }
}
