// The notifications that a mount sends to its kernel. The mount and the simulator implement them.

package import Base

/// Only `dropAttributes` never blocks.
package protocol KernelNotifier: Sendable {
    /// The bytes of a page in the kernel's cache: 4, 16 or 64 KiB.
    var pageSize: Int { get }
    /// Discards the cached attributes, and those in the replies to all earlier requests.
    func dropAttributes(of inode: InodeID)
    /// Does the same, and then drops all pages. It waits for those that are being read. It then
    /// calls `extend`: the old last page ends in zeros, so it must be gone before the file grows.
    func dropPages(of inode: InodeID, extendingTo size: UInt64)
    /// Whether `dropPages` has discarded the attributes, and now waits for a page.
    func isWaitingForPage(of inode: InodeID) -> Bool
    /// Raises the kernel's size of the file, if that is smaller.
    func extend(_ inode: InodeID, to size: UInt64)
    /// Has the kernel request the file's attributes. Returns whether its size has become `size`.
    func shrink(_ inode: InodeID, to size: UInt64) -> Bool
    /// Drops `count` bytes from an offset on, or all if `count` is 0. The kernel first writes the
    /// dirty pages among them.
    func drop(_ inode: InodeID, from offset: UInt64, count: UInt64)
    /// Stores bytes in the page cache.
    func fill(_ inode: InodeID, at offset: UInt64, _ bytes: UnsafeRawBufferPointer)
}
