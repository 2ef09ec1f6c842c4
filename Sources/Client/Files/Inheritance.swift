// The records that the predecessors of a mount process have left, arranged for the takeover.

import Base
import ClientData
import ClientMetadata
import ClientSessions

struct Inheritance {
    typealias Entry = RecoveryLog.Entry
    struct Hold {
        var entry: Entry
        let handle: UInt64
        var session: SessionID
        let lock: FileLock
    }
    struct Failures {
        var count: UInt64
        var reported: UInt64
        var error: FileError
    }

    /// Newest first, because a session passes its own predecessors on.
    private(set) var sessions: [(id: SessionID, nonce: UInt64)] = []
    private(set) var isSettled = false
    /// By ascending number.
    private(set) var handles: [HandleRecord] = []
    var holds: [Hold] = []
    /// In the order of the journal.
    private(set) var lockChanges: [LockChange] = []
    /// The inodes whose changes may be lost, in ascending order.
    private(set) var unsynced: [InodeID] = []
    private(set) var failures: [InodeID: Failures] = [:]
    /// The truncation numbers under which the kernel's sizes were not too large.
    private(set) var truncations: [InodeID: UInt32] = [:]
    private(set) var retained: [InodeID] = []
    private(set) var aliases: [(node: UInt64, parent: UInt64, entry: Entry)] = []
    /// The records of sessions and of their journals, which the end of the sessions makes void.
    private(set) var sessionEntries: [Entry] = []
    /// The records that the successor writes again as its own.
    private(set) var replacedEntries: [Entry] = []

    /// Passes names and losses to their owners. `abandoned` lists the requests whose opens never
    /// reached the kernel.
    init(_ log: RecoveryLog, abandoned: Set<UInt64>, _ names: NameHints, _ losses: LossLog) {
        var handles: [UInt64: HandleRecord] = [:]
        var changes: [(number: UInt64, change: LockChange, entry: Entry)] = []
        for (entry, record) in log.takeInheritance() {
            switch record {
            case .session(let id, let nonce):
                sessions.append((id, nonce))
                sessionEntries.append(entry)
            case .lockChange(let number, let change): changes.append((number, change, entry))
            case .hold(let handle, let session, let lock):
                holds.append(Hold(entry: entry, handle: handle, session: session, lock: lock))
            case .alias(let node, let parent): aliases.append((node, parent, entry))
            case .directory(let inode, let place): names.inherit(inode, place, isDirectory: true)
            case .handle(var handle):
                if let other = handles[handle.number] {
                    handle.flushReported = min(handle.flushReported, other.flushReported)
                    handle.writeReported = min(handle.writeReported, other.writeReported)
                }
                if !abandoned.contains(handle.request) { handles[handle.number] = handle }
                replacedEntries.append(entry)
            case .losses, .removalsResumed, .lostPath, .lostIn, .linker:
                losses.inherit(record, entry)
            case .settled, .unsynced, .failures, .retained, .sized:
                add(record, names)
                replacedEntries.append(entry)
            }
        }
        losses.endInheritance()
        sessions.sort { $0.id > $1.id }
        self.handles = handles.values.sorted { $0.number < $1.number }
        replacedEntries += holds.filter { handles[$0.handle] == nil }.map(\.entry)
        holds.removeAll { handles[$0.handle] == nil }
        changes.sort { $0.number < $1.number }
        lockChanges = changes.map(\.change)
        sessionEntries = changes.map(\.entry) + sessionEntries
        unsynced = Set(unsynced).sorted()
    }

    private mutating func add(_ record: RecoveryRecord, _ names: NameHints) {
        switch record {
        case .settled: isSettled = true
        case .unsynced(let inode, let place):
            unsynced.append(inode)
            if let place { names.inherit(inode, place, isDirectory: false) }
        case .failures(let inode, let count, let reported, let error):
            let other = failures[inode]
            failures[inode] = Failures(
                count: max(count, other?.count ?? 0),
                reported: min(reported, other?.reported ?? .max), error: error)
        case .sized(let inode, let truncation):
            truncations[inode] = min(truncation, truncations[inode] ?? .max)
        case .retained(let inode): retained.append(inode)
        default: break
        }
    }
}
