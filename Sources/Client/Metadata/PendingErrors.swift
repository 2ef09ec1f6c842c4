// The files and directories whose next sync must fail, because a change of theirs was lost (K6).
//
// Invariant: a full table forgets no loss that is unknown to its writer. It fails the first sync of
// every inode instead, until a sync of the whole mount has reported the loss.

import Base

/// Guarded by the lock of the `LossLog`.
struct PendingErrors {
    private static let capacity = 65_536
    /// Stands for the inodes that have found no room.
    private static let anyInode = InodeID(rawValue: 0)

    private let recovery: RecoveryLog?
    private var errors: [InodeID: FileError] = [:]
    /// A record can lag behind a report, but never behind a loss.
    private var records: [InodeID: RecoveryLog.Entry] = [:]
    /// The inodes that have reported the error of `anyInode`.
    private var hasReported = RecentTable<InodeID, Bool>(generation: 4_096)

    init(_ recovery: RecoveryLog?) { self.recovery = recovery }

    /// `hasWriter`: an open descriptor reports the error too. Such errors get half of the table.
    mutating func add(_ error: FileError, to inode: InodeID, hasWriter: Bool = false) {
        var key = inode
        if errors[inode] == nil, errors.count >= (hasWriter ? Self.capacity / 2 : Self.capacity) {
            if hasWriter { return }
            key = Self.anyInode
            hasReported.set(inode, to: false)
        }
        errors[key] = error
        if records[key] == nil { records[key] = recovery?.add(.lostIn(key)) }
    }

    mutating func inherit(_ inode: InodeID, _ entry: RecoveryLog.Entry) {
        errors[inode] = .io
        if let duplicate = records.updateValue(entry, forKey: inode) { recovery?.remove(duplicate) }
    }

    /// The error for a sync. `confirmReport` must follow its reply.
    mutating func take(of inode: InodeID) -> FileError? {
        guard !errors.isEmpty else { return nil }
        let own = errors.removeValue(forKey: inode)
        guard let shared = errors[Self.anyInode], hasReported[inode] != true else { return own }
        hasReported.set(inode, to: true)
        return own ?? shared
    }

    mutating func confirmReport(of inode: InodeID) {
        guard errors[inode] == nil, let entry = records.removeValue(forKey: inode) else { return }
        recovery?.remove(entry)
    }

    mutating func remove(_ inode: InodeID) {
        guard !errors.isEmpty else { return }
        errors[inode] = nil
        confirmReport(of: inode)
    }

    /// A sync of the whole mount has reported all losses.
    mutating func endOverflow() {
        guard errors[Self.anyInode] != nil else { return }
        for inode in records.keys.sorted() { remove(inode) }
        self = PendingErrors(recovery)
    }
}
