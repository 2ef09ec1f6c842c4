// The uncommitted journal entries in the recovery log. A successor repeats the lock changes (K31),
// and reports the other changes as lost (K33).

import Base
import ClientPure
import ClientSessions

/// Guarded by the lock of the `DelegationCache`.
struct JournalRecords {
    private let log: RecoveryLog
    private let names: NameHints
    private var inodes: [InodeID: RecoveryLog.Entry] = [:]
    /// The directories with changed names, each with the number of its last such change.
    private var directories: [InodeID: (number: UInt64, entry: RecoveryLog.Entry)] = [:]
    /// By ascending number in the journal.
    private var locks: [(number: UInt64, entry: RecoveryLog.Entry)] = []
    private var made: UInt64 = 0

    init(_ log: RecoveryLog, _ names: NameHints) { (self.log, self.names) = (log, names) }

    /// Records the entries that were added to the journal since the last call.
    mutating func noteChanges(in core: borrowing DelegatedTree) {
        made = max(made, core.told)
        while made < core.made {
            made += 1
            let (change, affected) = core.entry(made)
            switch change {
            case .lock(let range, _): add(LockChange(range, isHeld: true))
            case .unlock(let ranges): for range in ranges { add(LockChange(range, isHeld: false)) }
            default: break
            }
            guard let affected else { continue }
            let places = change.places
            for directory in places.lazy.map(\.parent) {
                let entry = directories[directory]?.entry ?? log.add(.lostIn(directory))
                directories[directory] = (made, entry)
            }
            if core.isTransient(affected) {
                log.remove(inodes.removeValue(forKey: affected) ?? .none)
            } else {
                add(affected, at: places.last)
            }
        }
    }

    /// Removes the records of the entries that were committed, or lost and reported.
    mutating func noteCommit(in core: borrowing DelegatedTree) {
        let told = core.told
        let committed = locks.prefix { $0.number <= told }
        // A successor must not find a change without the later ones.
        for lock in committed { log.remove(lock.entry) }
        locks.removeFirst(committed.count)
        for directory in directories.filter({ $0.value.number <= told }).keys.sorted() {
            log.remove(directories.removeValue(forKey: directory)?.entry ?? .none)
        }
        let unconfirmed = core.unconfirmed
        for inode in unconfirmed { add(inode, at: nil) }
        for inode in Set(inodes.keys).subtracting(unconfirmed).sorted() {
            log.remove(inodes.removeValue(forKey: inode) ?? .none)
        }
    }

    private mutating func add(_ change: LockChange) {
        guard change.range.flavour.isOfApplications else { return }
        locks.append((made, log.add(.lockChange(made, change))))
    }
    private mutating func add(_ inode: InodeID, at place: NamePlace?) {
        guard inodes[inode] == nil else { return }
        inodes[inode] = log.add(.unsynced(inode, place ?? names.place(of: inode)))
    }
}
