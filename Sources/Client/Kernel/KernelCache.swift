// The inodes that the kernel refers to, and the time for which it may cache names and attributes.

package import Base
package import Client
import ClientData
import ClientMetadata
import Platform
import Synchronization

package final class KernelCache: Sendable {
    let client: FileSystem
    private let allowsTTLs = Atomic(true)
    private let lastTTLEnd = Atomic<Int64>(0)
    /// Until then, the kernel may cache a name of a file that has links in several directories.
    private let linkedNamesEnd = Atomic<Int64>(0)
    private var grants: Grants { client.grants }
    private var table: OpenTable { client.table }
    private var references: InodeReferences { client.references }

    package init(_ client: FileSystem) { self.client = client }

    // MARK: References

    /// Whether the kernel refers to an inode other than a directory.
    package func isReferenced(_ inode: InodeID) -> Bool { references.contains(inode) }
    /// The names under which the kernel may cache such an inode.
    package func names(of inode: InodeID) -> [NamePlace] { references.names(of: inode) }
    /// Records whether the kernel has a directory under several node numbers, each with its names.
    package func noteAliases(of directory: InodeID, exist: Bool) {
        references.noteAliases(of: directory, exist: exist)
    }
    /// The names that may keep the kernel from forgetting files which this client has removed.
    package func takeNamesOfRemoved() -> [NamePlace] { references.takeNamesOfRemoved() }
    /// Drops references that `ReplyOrder.willSendEntry` has counted.
    package func forget(_ inode: InodeID, count: UInt64) {
        guard references.drop(inode, count: count) else { return }
        if let node = table.node(inode), grants.isUnusedOrphan(inode) {
            node.discardIfUnused()
        }
        references.queueRelease(inode)
    }

    // MARK: Times to live

    /// Calls `reply` with the time for which the kernel may cache an inode or its entries, because
    /// no other client can change them until then. The time is nil if the inode is not delegated.
    package func withCacheTTL<Value>(_ inode: InodeID, _ reply: (Interval?) -> Value) -> Value {
        // The content of a snapshot never changes, but the list of snapshots does.
        if inode.isHistorical {
            return reply(inode.isSnapshotList || client.isGuarded(inode) ? nil : Limits.kernelTTL)
        }
        guard allowsTTLs.load(ordering: .acquiring),
            let (directory, ttl) = grants.pinForKernel(inode)
        else { return reply(nil) }
        defer {
            lastTTLEnd.max((BootClock.now() + ttl * 21 / 20).nanoseconds, ordering: .releasing)
            grants.unpin(directory, ttl: ttl)
        }
        return reply(ttl)
    }
    /// Whether the TTL of a directory also applies to this entry. Another client can change a file
    /// with links in several directories without a recall, so each use needs a lookup.
    package func mayCacheName(of file: Attributes) -> Bool {
        file.kind == .directory || file.inode.isHistorical
            || grants.holds(.delegation, on: file.inode)
    }
    /// Follows a link or a rename. The kernel may still cache the file's other names.
    package func didName(_ file: Attributes) {
        guard file.links > 1, !mayCacheName(of: file) else { return }
        linkedNamesEnd.max(cachedUntil.nanoseconds, ordering: .releasing)
    }
    /// The TTL of attributes, given that of their delegation. A rename can take a file with several
    /// links out of the delegation, and its cached names then bypass the lookup.
    package func attributeTTL(of file: Attributes, _ ttl: Interval?) -> Interval? {
        guard file.links > 1, file.kind != .directory, !file.inode.isHistorical else { return ttl }
        let isNamed = BootClock.now().nanoseconds < linkedNamesEnd.load(ordering: .acquiring)
        return isNamed && !grants.holds(.delegation, on: file.inode) ? .zero : nil
    }
    /// When the kernel's cache of delegated directories expires, as of the finished replies.
    var cachedUntil: Instant { Instant(nanoseconds: lastTTLEnd.load(ordering: .acquiring)) }
    func allowTTLs(_ isAllowed: Bool) { allowsTTLs.store(isAllowed, ordering: .releasing) }
}
