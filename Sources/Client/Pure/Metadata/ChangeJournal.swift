// The changes that a client made under its delegations and the masters have not yet confirmed.
//
// Invariants:
//  1. The journal is sent in order, one batch at a time, so the masters have a prefix of the
//     changes of a client that died.
//  2. No entry is sent before the data that it depends on is stored (K63).

import Base

/// Changes are numbered from 1. The numbers continue across sessions.
struct ChangeJournal: Sendable {
    /// The entries from `number` on must not become durable before the closed file's data.
    private struct Dependency {
        enum State { case pending, stored, lost }
        let file: InodeID
        let number: UInt64
        var state = State.pending
    }

    private var entries: [JournalEntry] = []
    /// For each entry, the inodes that it touched or created.
    private var subjects: [[InodeID]] = []
    /// For each entry, the inode whose owner would notice if the entry were lost.
    private var affected: [InodeID?] = []
    /// The number of each inode's last unconfirmed change.
    private(set) var changes: [InodeID: UInt64] = [:]
    /// The number of the unconfirmed change that created each file or allocated its first chunk.
    private(set) var births: [InodeID: UInt64] = [:]
    /// The births of files whose first chunk the masters know from a placement (K47).
    private(set) var placedBirths: Set<UInt64> = []
    /// The number of the last change that the masters have confirmed.
    private(set) var confirmed: UInt64
    /// The number of entries in the batch that is in flight.
    private var inFlight = 0
    /// A caller waits for the changes up to this number.
    private var awaited: UInt64 = 0
    /// The masters refused the last batch because their disks were full.
    private(set) var isRefused = false
    /// By ascending number. Each remains until its entry is confirmed.
    private var dependencies: [Dependency] = []

    init(after number: UInt64 = 0) { confirmed = number }

    var count: Int { entries.count }
    /// The number of the last change.
    var made: UInt64 { confirmed + UInt64(entries.count) }
    var affectedInodes: Set<InodeID> {
        Set(affected.compactMap(\.self)).union(dependencies.lazy.map(\.file))
    }
    /// Whether an unconfirmed change has taken an inode that the masters still count as reserved.
    var usesReservedInode: Bool { entries.contains(where: \.change.createsInode) }
    var isUrgent: Bool { awaited > confirmed || entries.count >= Limits.journalBatch }
    var hasBatch: Bool { inFlight == 0 && sendable > confirmed }
    private var obstacle: Dependency? { dependencies.first { $0.state != .stored } }
    /// The number of the last change that waits for no data.
    var sendable: UInt64 { obstacle.map { $0.number - 1 } ?? made }
    var awaitsData: Bool { obstacle != nil }
    /// Whether the next entry depends on data that is lost, and can never be sent.
    var isBlockedByLoss: Bool { obstacle?.state == .lost && sendable == confirmed }

    /// An unconfirmed change, and the inode that it affects.
    subscript(number: UInt64) -> (change: Change, affected: InodeID?) {
        let index = Int(number - confirmed - 1)
        return (entries[index].change, affected[index])
    }

    mutating func hurry() { awaited = made }
    /// The last entry has created a file with a confirmed placement.
    mutating func notePlacedBirth() { placedBirths.insert(made) }

    /// Makes all later entries depend on a file's data. Returns false if some already do.
    mutating func beginDependency(on file: InodeID) -> Bool {
        guard index(of: file) == nil else { return false }
        dependencies.append(Dependency(file: file, number: made + 1))
        return true
    }
    mutating func endDependency(on file: InodeID, isStored: Bool) {
        if let index = index(of: file) { dependencies[index].state = isStored ? .stored : .lost }
    }
    /// Withdraws a dependency on which no change has relied.
    mutating func cancelDependency(on file: InodeID) {
        if let index = index(of: file) { dependencies.remove(at: index) }
    }
    private func index(of file: InodeID) -> Int? {
        dependencies.lastIndex { $0.file == file && $0.state == .pending }
    }

    mutating func append(
        _ entry: JournalEntry, _ touched: consuming [InodeID], _ outcome: Outcome,
        isRecoverable: Bool
    ) {
        entries.append(entry)
        let number = made
        var inodes = consume touched
        if case .created(let attributes, _) = outcome {
            inodes.append(attributes.inode)
            births[attributes.inode] = number
        }
        if case .allocate(let inode, _, _) = entry.change { births[inode] = number }
        for inode in inodes { changes[inode] = number }
        subjects.append(inodes)
        affected.append(isRecoverable ? nil : entry.change.affected(of: inodes))
    }

    /// Puts the next batch in flight. Requires `hasBatch`.
    mutating func takeBatch() -> [JournalEntry] {
        var (bytes, last) = (0, Author?.none)
        for entry in entries.prefix(min(Limits.journalBatch, Int(sendable - confirmed))) {
            bytes += entry.change.weight
            if let author = entry.author, exchange(&last, with: author) != author {
                bytes += author.encodedSize
            }
            if inFlight > 0, bytes > Limits.journalBytes { break }
            inFlight += 1
        }
        return Array(entries.prefix(inFlight))
    }

    mutating func confirmBatch() {
        confirmed += UInt64(inFlight)
        for inode in subjects.prefix(inFlight).joined() {
            if let last = changes[inode], last <= confirmed { changes[inode] = nil }
            if let birth = births[inode], birth <= confirmed { births[inode] = nil }
        }
        if !placedBirths.isEmpty {
            placedBirths = placedBirths.filter { [confirmed] in $0 > confirmed }
        }
        dependencies.removeAll { [confirmed] in $0.number <= confirmed }
        subjects.removeFirst(inFlight)
        affected.removeFirst(inFlight)
        entries.removeFirst(inFlight)
        inFlight = 0
        isRefused = false
    }

    /// Keeps the batch for another attempt.
    mutating func failBatch(_ error: FileError) {
        inFlight = 0
        isRefused = error == .noSpace
    }
}

extension Change {
    /// The inode that the change is about, given the inodes that it touched or created; nil for
    /// changes that leave no trace after the session.
    fileprivate func affected(of touched: [InodeID]) -> InodeID? {
        switch self {
        case .lock, .unlock, .allocate, .releaseOrphans: nil
        case .link: touched.first
        case .rename: touched.dropFirst(2).first
        default: touched.last
        }
    }

    fileprivate var createsInode: Bool {
        switch self {
        case .create: true
        case .rename(_, _, _, _, _, _, let whiteout, _): whiteout != nil
        default: false
        }
    }

    /// The approximate size of the change in the log, in bytes.
    fileprivate var weight: Int {
        switch self {
        case .create(let creation): 100 + creation.name.count + creation.target.count
        case .setExtendedAttribute(_, _, let value, _): 400 + value.count
        case .lock: 100
        case .unlock(let ranges): 60 + 40 * ranges.count
        case .extend(let files, let numbers): 32 + 28 * files.count + 16 * numbers.count
        case .releaseOrphans(let inodes): 32 + 8 * inodes.count
        default: 600
        }
    }
}
