// Locks of files (K8), against a model that knows of each byte who has it.

import Base
import FileTree
import MasterState
import Testing

/// What the table should do: for every byte of a small file who has it, and how.
private struct LockModel {
    struct Owner: Hashable {
        var session: SessionID
        var inode: InodeID
        var flavour: LockFlavour
        var owner: UInt64
        init(_ lock: FileLock, _ session: SessionID) {
            self.session = session
            inode = lock.inode
            flavour = lock.flavour
            owner = lock.owner
        }
    }
    static let bytes = 24
    /// Nil: the byte is not held; otherwise whether it is exclusively.
    var held: [Owner: [Bool?]] = [:]

    private func range(_ lock: FileLock) -> ClosedRange<Int> {
        Int(lock.first)...Int(min(lock.last, UInt64(Self.bytes - 1)))
    }
    func isBlocked(_ lock: FileLock, _ session: SessionID) -> Bool {
        let own = Owner(lock, session)
        return held.contains { other, bytes in
            other != own && other.inode == own.inode && other.flavour == own.flavour
                && range(lock).contains { bytes[$0].map { $0 || lock.isExclusive } ?? false }
        }
    }
    mutating func set(_ lock: FileLock, _ session: SessionID, to kind: Bool?) {
        let owner = Owner(lock, session)
        var bytes = held[owner] ?? Array(repeating: nil, count: Self.bytes)
        for byte in range(lock) { bytes[byte] = kind }
        held[owner] = bytes.contains { $0 != nil } ? bytes : nil
    }
    /// Whether it is granted.
    mutating func lock(_ lock: FileLock, _ session: SessionID) -> Bool {
        let kind = held[Owner(lock, session)]?[0]
        if lock.flavour == .flock, kind != lock.isExclusive { set(lock, session, to: nil) }
        guard !isBlocked(lock, session) else { return false }
        set(lock, session, to: lock.isExclusive)
        return true
    }
    /// The range of one kind that a held byte is in.
    func run(_ owner: Owner, at byte: Int) -> ClosedRange<Int> {
        let bytes = held[owner] ?? []
        var (first, last) = (byte, byte)
        while first > 0, bytes[first - 1] == bytes[byte] { first -= 1 }
        while last + 1 < bytes.count, bytes[last + 1] == bytes[byte] { last += 1 }
        return first...last
    }
}

private struct LockWorkload {
    var cell = Cell()
    var model = LockModel()
    var random: SeededRandom
    var sessions: [SessionID] = []
    var numbers: [SessionID: UInt64] = [:]
    var files: [InodeID]
    /// Sessions that expired, the version of their fence, and whether their locks are free.
    var expired: [(session: SessionID, isFree: Bool)] = []
    var outcomes = (granted: 0, refused: 0, fenced: 0)

    init(seed: UInt64) {
        random = SeededRandom(seed: seed)
        files = [cell.create("0"), cell.create("1")]
        for _ in 0..<3 { open() }
    }
    private mutating func open() { sessions.append(cell.open(nonce: random.next())) }
    private mutating func change(_ session: SessionID, _ change: Change) -> Outcome {
        numbers[session, default: 0] += 1
        let number = RequestNumber(rawValue: numbers[session]!)
        return cell.run(.client(session, number: number, firstIncomplete: number, change))
    }
    private mutating func wish() -> FileLock {
        var lock = FileLock(
            inode: files[random.below(files.count)],
            flavour: [.posix, .posix, .posix, .flock, .append][random.below(5)],
            owner: UInt64(random.below(2)), isExclusive: random.chance(1, of: 2))
        if lock.flavour == .posix {
            let ends = [random.below(LockModel.bytes), random.below(LockModel.bytes)].sorted()
            lock.first = UInt64(ends[0])
            if !random.chance(1, of: 6) { lock.last = UInt64(ends[1]) }
        }
        return lock
    }

    mutating func step() {
        let place = random.below(sessions.count)
        let session = sessions[place]
        let wish = wish()
        switch random.below(24) {
        case 0...12: lock(wish, session)
        case 13...19:
            model.set(wish, session, to: nil)
            #expect(change(session, .unlock([wish])) == .done)
        case 20:
            #expect(change(session, .closeSession) == .done)
            model.held = model.held.filter { $0.key.session != session }
            sessions.remove(at: place)
            open()
        case 21:
            expire(session)
            sessions.remove(at: place)
            open()
        case 22: fence()
        default:
            // Another file of that name: the locks go with the old one.
            let index = files.firstIndex(of: wish.inode)!
            #expect(cell.unlink("\(index)") == .done)
            model.held = model.held.filter { $0.key.inode != wish.inode }
            files[index] = cell.create("\(index)")
        }
    }

    private mutating func lock(_ wish: FileLock, _ session: SessionID) {
        let isFree = !model.isBlocked(wish, session)
        #expect((cell.metadata.tree.obstacle(to: wish, of: session) == nil) == isFree)
        let outcome = change(session, .lock(wish))
        switch (outcome, model.lock(wish, session)) {
        case (.opened(let attributes, _), true):
            #expect(attributes.inode == wish.inode)
            outcomes.granted += 1
        case (.held(let holder, let lock), false):
            #expect(lock.excludes(wish) && (holder, lock.owner) != (session, wish.owner))
            outcomes.refused += 1
        default: Issue.record("\(wish) of \(session): \(outcome)")
        }
    }

    private mutating func expire(_ session: SessionID) {
        cell.now = cell.now + Interval(nanoseconds: Limits.sessionTerm.nanoseconds / 2)
        for other in sessions where other != session { _ = change(other, .renewSession) }
        _ = cell.change(.renewSession)
        cell.now = cell.now + Interval(nanoseconds: Limits.sessionTerm.nanoseconds / 2)
        cell.expect(.done, .tick)
        #expect(
            !cell.metadata.sessions.contains(session)
                && cell.metadata.sessions.contains(cell.session))
        expired.append((session, false))
        #expect(cell.metadata.sessions.fenceVersion == UInt64(expired.count))
    }

    private mutating func fence() {
        let version = random.below(expired.count + 1)
        cell.expect(.done, .confirmFences(UInt64(version)))
        for index in 0..<version where !expired[index].isFree {
            expired[index].isFree = true
            let session = expired[index].session
            if model.held.contains(where: { $0.key.session == session }) { outcomes.fenced += 1 }
            model.held = model.held.filter { $0.key.session != session }
        }
        let owing = expired.indices.first { index in
            model.held.contains { $0.key.session == expired[index].session }
        }
        #expect(cell.metadata.owedFence == owing.map { UInt64($0 + 1) })
    }

    /// What a stranger finds in its way at every byte is one whole range of its owner.
    func compare() {
        for inode in files {
            for flavour in LockFlavour.allCases {
                for byte in 0..<LockModel.bytes {
                    let probe = FileLock(
                        inode: inode, flavour: flavour, owner: 9, first: UInt64(byte),
                        last: UInt64(byte))
                    let found = cell.metadata.tree.obstacle(to: probe, of: cell.session)
                    #expect((found != nil) == model.isBlocked(probe, cell.session))
                    guard let found else { continue }
                    let owner = LockModel.Owner(found.lock, found.session)
                    let run = model.run(owner, at: byte)
                    #expect(model.held[owner]?[byte] == found.lock.isExclusive)
                    #expect(found.lock.first == run.lowerBound)
                    #expect(
                        found.lock.last == UInt64(run.upperBound)
                            || found.lock.last == FileLock.end
                                && run.upperBound == LockModel.bytes - 1
                    )
                }
            }
        }
    }
}

@Suite struct LockTests {
    @Test(
        "Locks are those of a model of every byte, over unlinks, closed and expired sessions",
        arguments: 1...4 as ClosedRange<UInt64>)
    func model(seed: UInt64) throws {
        var workload = LockWorkload(seed: seed)
        for round in 1...1_500 {
            workload.step()
            if round % 150 == 0 { workload.compare() }
            guard round % 300 == 0 else { continue }
            let blocks = encode(workload.cell.metadata)
            let copy = try decode(blocks)
            #expect(copy.digest() == workload.cell.metadata.digest() && encode(copy) == blocks)
            workload.cell.replace(with: copy)
        }
        workload.cell.expectEqualTwins()
        let outcomes = workload.outcomes
        #expect(outcomes.granted > 100 && outcomes.refused > 100 && outcomes.fenced > 0)
    }

    @Test("From format 5 on, a directory takes a range lock, which ends with the directory (K44)")
    func directories() throws {
        var cell = Cell.withJournals()
        cell.expect(.done, .raise(format: 4))
        let lock = FileLock(inode: cell.create("mounted", .directory), flavour: .posix, owner: 1)
        cell.fails(.isDirectory, .lock(lock))
        cell.expect(.done, .raise(format: 5))
        cell.succeeds(.lock(lock))
        cell.succeeds(.lock(.names(of: lock.inode)))
        cell.succeeds(.unlock([.names(of: lock.inode)]))
        cell.replace(with: try decode(encode(cell.metadata)))
        let holder = cell.session
        cell.session = cell.open(nonce: 2)
        #expect(cell.change(.lock(lock)) == .held(holder, lock))
        cell.succeeds(.removeDirectory(parent: .root, name: [UInt8](name: "mounted")))
        #expect(try decode(encode(cell.metadata)).tree.locks.counts.locks == 0)
    }

    @Test("Owners who wait for each other in a ring are found, others are not")
    func deadlocks() {
        var cell = Cell()
        let file = cell.create("file")
        func byte(_ byte: UInt64, of owner: UInt64) -> FileLock {
            FileLock(inode: file, flavour: .posix, owner: owner, first: byte, last: byte)
        }
        for owner in 1...3 as ClosedRange<UInt64> { cell.succeeds(.lock(byte(owner, of: owner))) }
        func closes(_ wish: FileLock, _ waits: FileLock...) -> Bool {
            cell.metadata.tree.locks.closesCycle(
                wish, of: cell.session, waiting: waits.map { (cell.session, $0) })
        }
        #expect(closes(byte(1, of: 3), byte(2, of: 1), byte(3, of: 2)))
        #expect(!closes(byte(1, of: 3), byte(2, of: 1)))
        #expect(!closes(byte(1, of: 4), byte(2, of: 1), byte(1, of: 2)))
    }

    @Test("Two who share a file's flock and both want it alone: the first to ask gives up its own")
    func conversion() {
        var cell = Cell()
        let file = cell.create("file")
        let shared = (1...2).map {
            FileLock(inode: file, flavour: .flock, owner: $0, isExclusive: false)
        }
        for lock in shared { cell.succeeds(.lock(lock)) }
        let alone = (1...2).map { FileLock(inode: file, flavour: .flock, owner: $0) }
        #expect(cell.change(.lock(alone[0])) == .held(cell.session, shared[1]))
        guard case .opened = cell.change(.lock(alone[1])) else {
            Issue.record("the second one waits for a lock that nobody has")
            return
        }
        cell.expectEqualTwins()
    }

    @Test(
        "A grant tells what the file is; what makes no sense, is no file or is too much is refused")
    func answers() {
        var cell = Cell()
        let file = cell.create("file", set: cell.sets[0])
        cell.extend(file, to: 77)
        let append = FileLock(inode: file, flavour: .append, owner: 0)
        guard case .opened(let attributes, let layout) = cell.change(.lock(append)) else {
            Issue.record("not granted")
            return
        }
        #expect(attributes == cell.attributes(file) && attributes.size == 77)
        #expect(layout.chunks.map(\.set) == [cell.sets[0]])
        cell.fails(.isDirectory, .lock(FileLock(inode: .root, flavour: .flock, owner: 1)))
        cell.fails(
            .invalid, .lock(FileLock(inode: file, flavour: .posix, owner: 1, first: 2, last: 1)))
        cell.fails(.invalid, .lock(FileLock(inode: file, flavour: .flock, owner: 1, first: 2)))
        cell.fails(.invalid, .lock(FileLock(inode: file, flavour: .posix, owner: 1, last: .max)))
        // On a state of its own: there are many.
        var state = cell.metadata
        var number = cell.number
        func apply(_ change: Change) -> Outcome {
            number = number.next
            let action = Command.Action.client(
                cell.session, number: number, firstIncomplete: number, change)
            return state.apply(Command(time: cell.now, action: action), slot: cell.slot.next)
        }
        func range(_ byte: UInt64) -> FileLock {
            FileLock(inode: file, flavour: .posix, owner: 1, first: 2 * byte, last: 2 * byte)
        }
        let bound = UInt64(Limits.locksPerFile)
        for byte in 1..<bound {
            guard case .opened = apply(.lock(range(byte))) else {
                Issue.record("refused at \(byte)")
                return
            }
        }
        #expect(apply(.lock(range(bound))) == .failed(.noLocks))
        #expect(apply(.unlock([FileLock(inode: file, flavour: .posix, owner: 1)])) == .done)
        guard case .opened = apply(.lock(range(bound))) else {
            Issue.record("still too many")
            return
        }
        let more = range(1)
        #expect(cell.unlink("file") == .done)
        cell.fails(.stale, .lock(more))
        #expect(cell.change(.unlock([more])) == .done)
        cell.expectEqualTwins()
    }
}
