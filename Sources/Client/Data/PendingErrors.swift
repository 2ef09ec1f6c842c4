// The files and directories whose next sync must fail, because a change of theirs was lost (K6).
//
// Invariant: a full table forgets no loss. It fails the first sync of every inode instead, until a
// sync of the whole mount has reported the loss.

package import Base
package import ClientSessions

/// Guarded by the lock of the `LossLog`.
package struct PendingErrors {
    /// What may have been lost. A truncation supersedes content, but no other change.
    package enum Scope: Sendable { case content, anyChange }
    private struct Pending {
        var error = FileError.io
        var scope = Scope.anyChange
        /// The `lossCount` at the inode's last loss.
        var number = 0
        var hasFailedRename = false
    }

    package static let capacity = 65_536
    /// Stands for the inodes that have found no room.
    private static let anyInode = InodeID(rawValue: 0)
    private static var noReports: RecentTable<InodeID, Bool> { RecentTable(generation: 4_096) }

    private let recovery: RecoveryLog?
    private var errors: [InodeID: Pending] = [:]
    package private(set) var lossCount = 0
    /// The recovery record of each error.
    private var records: [InodeID: RecoveryLog.Entry] = [:]
    /// The inodes that have reported the error of `anyInode`.
    private var hasReported = Self.noReports

    package init(_ recovery: RecoveryLog?) { self.recovery = recovery }

    package mutating func add(_ error: FileError, to inode: InodeID, _ scope: Scope) {
        var key = inode
        if errors[inode] == nil, errors.count >= Self.capacity {
            key = Self.anyInode
            hasReported.set(inode, to: false)
        }
        lossCount += 1
        let widest = errors[key]?.scope == .anyChange ? .anyChange : scope
        errors[key] = Pending(error: error, scope: widest, number: lossCount)
        if records[key] == nil { records[key] = recovery?.add(.lostIn(key)) }
    }

    mutating func inherit(_ inode: InodeID, _ entry: RecoveryLog.Entry) {
        errors[inode] = Pending()
        if let duplicate = records.updateValue(entry, forKey: inode) { recovery?.remove(duplicate) }
    }

    mutating func setErrors(to error: FileError) {
        for inode in errors.keys { errors[inode]?.error = error }
    }

    func inodes(losing scope: Scope?) -> [InodeID] {
        errors.filter { scope == nil || $0.value.scope == scope }.keys.sorted()
    }

    /// Whether `take` would return an error.
    func contains(_ inode: InodeID) -> Bool {
        errors[inode] != nil || errors[Self.anyInode] != nil && hasReported[inode] != true
    }

    /// The error for a sync.
    package mutating func take(of inode: InodeID, for report: SyncReport? = nil) -> FileError? {
        let own = remove(inode, after: report)
        guard let shared = errors[Self.anyInode], hasReported[inode] != true else { return own }
        hasReported.set(inode, to: true)
        return own ?? shared.error
    }

    /// Returns the error once for each loss.
    mutating func takeForRename(of inode: InodeID) -> FileError? {
        guard let own = errors[inode], !own.hasFailedRename else { return nil }
        errors[inode]?.hasFailedRename = true
        return own.error
    }

    @discardableResult
    mutating func remove(_ inode: InodeID, after report: SyncReport? = nil) -> FileError? {
        guard !errors.isEmpty else { return nil }
        if let entry = records.removeValue(forKey: inode) { recovery?.remove(entry, after: report) }
        return errors.removeValue(forKey: inode)?.error
    }

    /// Removes an error whose losses are all of content, and among the first `count`.
    package mutating func removeContent(of inode: InodeID, through count: Int) {
        guard let own = errors[inode], own.scope == .content, own.number <= count else { return }
        remove(inode)
    }

    /// A sync of the whole mount reports all losses.
    package mutating func endOverflow(for report: SyncReport? = nil) {
        guard errors[Self.anyInode] != nil else { return }
        for inode in errors.keys.sorted() { remove(inode, after: report) }
        hasReported = Self.noReports
    }
}
