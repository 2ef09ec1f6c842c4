// What the metadata layer needs from the layer above it. A right can be returned only after the
// writes under it are settled, so a recall has to reach the open files.

package import Base
package import ClientSessions

/// How this client uses one open file.
package struct FileUse {
    let inode: InodeID
    let volume: VolumeID
    /// A handle may write.
    package let hasWriter: Bool
    /// A write is in progress or not yet settled.
    let isBusy: Bool
    /// The journal already waits for all those writes (K63).
    let precedesJournal: Bool
    /// The time of the oldest unsettled write.
    let oldestWrite: Instant?
    /// The leader counts an open of the file.
    let isRegistered: Bool
    let owners: FileOwners
    /// The bytes by which unsettled writes extend the file.
    let growth: UInt64
    /// What the file takes of the quotas if it is removed and only handles keep it.
    let kept: VolumeUsage

    package init(
        inode: InodeID, volume: VolumeID, hasWriter: Bool, isBusy: Bool, precedesJournal: Bool,
        oldestWrite: Instant?, isRegistered: Bool, owners: FileOwners, growth: UInt64,
        kept: VolumeUsage
    ) {
        (self.owners, self.growth, self.kept) = (owners, growth, kept)
        self.precedesJournal = precedesJournal
        (self.inode, self.volume, self.hasWriter) = (inode, volume, hasWriter)
        (self.isBusy, self.oldestWrite, self.isRegistered) = (isBusy, oldestWrite, isRegistered)
    }
}

/// The files that have a handle or unsettled writes. The calls ignore all other inodes.
package protocol OpenFiles: Sendable {
    /// In ascending order.
    var inodes: [InodeID] { get }
    /// Those that write-back has not yet found clean, in ascending order.
    var written: [InodeID] { get }
    func isOpen(_ inode: InodeID) -> Bool
    func use(of inode: InodeID) -> FileUse?

    /// Stores the writes on all replicas, and commits the size and the mtime.
    func settle(_ inode: InodeID, _ deadline: Deadline) throws(FileError)
    func settle(_ inodes: [InodeID], _ deadline: Deadline) throws(FileError)
    /// Makes one attempt to settle the files.
    func flush(_ inodes: [InodeID], _ deadline: Deadline) throws(FileError)
    /// Commits the sizes for the acknowledged data, and does not wait for stalled writes.
    func commitAcknowledged(_ inodes: [InodeID], _ deadline: Deadline) throws(FileError)
    /// Has the kernel write the dirty pages of mappings.
    func writeMappedPages(of inodes: [InodeID])
    /// Tells the leader of the close of those files that are clean and have no handle.
    func dropClosed(_ inodes: [InodeID], isUrgent: Bool)

    /// Runs `open`, which opens the file at the leader, and counts that open. Returns false if the
    /// file is not open.
    func register(_ inode: InodeID, by open: (_ forWriting: Bool) throws(FileError) -> Void)
        throws(FileError) -> Bool
    /// Runs `adopt` while the open ones among the files are settled, current and not written. It
    /// receives them, and returns whether a delegation now keeps them (K66). Returns
    /// false without that call if a file is busy.
    func whileIdle(
        _ inodes: [InodeID], in session: ClientSession, _ deadline: Deadline,
        adopt: ([InodeID]) throws(FileError) -> Bool
    ) throws(FileError) -> Bool
    /// Applies the state that came with a lock.
    func adopt(_ attributes: Attributes, _ layout: Layout)
    /// A client that could write has fallen silent.
    func noteLostWriter()
    /// Uncommitted changes of these inodes, and of names in these directories, are lost.
    func reportLoss(of inodes: [InodeID], in directories: [InodeID], _ description: String)
}
