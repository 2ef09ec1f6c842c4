// Decides what `close` waits for, in the modes `writeback` and `nowriteback` (K18, K46).

package struct CloseFacts: Sendable {
    /// The mode is `nowriteback`, and the client has a journal.
    package var isDurable: Bool
    /// The file is in a delegated directory.
    package var isDelegated: Bool
    /// The handle may write.
    package var mayWrite: Bool
    /// An open of this client has created the file, and no `close` or sync has followed.
    package var isNew = false
    /// A crash would lose a write.
    package var hasUnsynced = true
    package var isRemoved = false
    /// A volume keeps a removed file, so its content must be complete before it is released (V11).
    package var isInVolume = false

    package init(isDurable: Bool, isDelegated: Bool, mayWrite: Bool) {
        (self.isDurable, self.isDelegated, self.mayWrite) = (isDurable, isDelegated, mayWrite)
    }
}

package enum CloseWait: Sendable {
    case nothing
    /// The data, unless a space reservation covers it and write-back is on time.
    case dataUnlessReserved
    case data
    /// The data, and then those changes of the file that are in the journal.
    case dataThenJournal
    /// The data and the journal at the same time, like `fsync`.
    case sync

    package static func decide(_ file: CloseFacts) -> CloseWait {
        // Writes are deferred only if no other client can see the file.
        guard file.isDelegated else { return file.isDurable ? .dataThenJournal : .data }
        if file.isRemoved {
            guard file.isInVolume else { return .nothing }
            return !file.isDurable ? .data : file.mayWrite ? .dataThenJournal : .nothing
        }
        if file.isDurable { return file.mayWrite || file.isNew ? .sync : .nothing }
        return file.mayWrite && file.hasUnsynced ? .dataUnlessReserved : .nothing
    }
}
