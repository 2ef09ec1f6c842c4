// A session takes over from that of a dead mount process (K30 to K32).

import Base
import FileTree
import MasterState
import Testing

@Suite struct SuccessionTests {
    private var cell = Cell.withJournals()
    private let old: SessionID
    private let file: InodeID
    private let lock: FileLock

    init() {
        cell.expect(.done, .raise(format: 4))
        (old, file) = (cell.session, cell.create("file"))
        lock = FileLock(inode: file, flavour: .posix, owner: 7)
        cell.succeeds(.lock(lock))
    }

    private mutating func supersede(_ session: SessionID, nonce: UInt64, isSettled: Bool = false) {
        cell.session = cell.open(nonce: nonce + 1)
        let step = Succession.supersede(session, nonce: nonce, isSettled: isSettled)
        let expected = Outcome.superseded(fenceVersion: cell.metadata.sessions.fenceVersion + 1)
        for _ in 0..<2 { #expect(cell.change(.succeed(step)) == expected) }
    }
    private mutating func fence() {
        cell.expect(.done, .confirmFences(cell.metadata.sessions.fenceVersion))
    }
    private func holder(of lock: FileLock) -> SessionID? {
        cell.metadata.tree.obstacle(to: lock, of: .none)?.session
    }

    @Test("Locks pass only after the fence, which frees nothing; the last step frees the rest")
    mutating func order() throws {
        var unclaimed = lock
        unclaimed.flavour = .flock
        cell.succeeds(.lock(unclaimed))
        supersede(old, nonce: 1)
        for step in [Succession.claim([lock]), .replay([]), .finish] {
            #expect(cell.change(.succeed(step)) == .retry)
        }
        let copy = try decode(encode(cell.metadata))
        #expect(copy.digest() == cell.metadata.digest() && copy.awaitingFence == [old])
        fence()
        #expect(holder(of: lock) == old && cell.metadata.owedFence == nil)
        #expect(cell.change(.succeed(.claim([lock]))) == .done)
        #expect(holder(of: lock) == cell.session && holder(of: unclaimed) == old)
        #expect(cell.change(.succeed(.finish)) == .done)
        #expect(holder(of: lock) == cell.session && holder(of: unclaimed) == nil)
        cell.expectEqualTwins()
    }

    @Test("A settled session needs no fence")
    mutating func settled() {
        supersede(old, nonce: 1, isSettled: true)
        #expect(cell.change(.succeed(.claim([lock]))) == .done)
        #expect(holder(of: lock) == cell.session)
    }

    @Test("Only the same key with the session's nonce can supersede it, from log format 4 on")
    mutating func refusals() {
        cell.session = cell.open(nonce: 2)
        cell.fails(.stale, .succeed(.supersede(old, nonce: 2, isSettled: true)))
        cell.fails(.stale, .succeed(.supersede(cell.session, nonce: 2, isSettled: true)))
        cell.fails(.invalid, .succeed(.claim([.names(of: .root)])))
        cell.enter(ClientKey(id: 5, name: "guest", root: .root))
        cell.fails(.stale, .succeed(.supersede(old, nonce: 1, isSettled: true)))
        #expect(cell.metadata.sessions.contains(old))
        var older = Cell()
        older.expect(.done, .raise(format: 3))
        older.fails(.notSupported, .succeed(.finish))
    }

    @Test("Orphans pass on, also those of a removal that named the old session")
    mutating func orphans() {
        let late = cell.create("late")
        #expect(cell.unlink("file", holders: [old]) == .done)
        supersede(old, nonce: 1)
        #expect(cell.unlink("late", holders: [old]) == .done)
        #expect(cell.metadata.orphans(of: cell.session) == [file, late].sorted())
    }

    @Test("A second successor inherits the first one's predecessors, and its end frees them")
    mutating func chain() {
        supersede(old, nonce: 1)
        let middle = cell.session
        supersede(middle, nonce: 2, isSettled: true)
        #expect(cell.metadata.predecessors.of(cell.session) == [old, middle])
        #expect(cell.change(.succeed(.finish)) == .retry)
        fence()
        #expect(holder(of: lock) == old)
        cell.succeeds(.closeSession)
        fence()
        #expect(holder(of: lock) == nil)
    }

    @Test("The last step leaves a file with an open end to the recovery of its size")
    mutating func openEnd() {
        let grown = cell.create("grown", set: cell.sets[0])
        cell.succeeds(.lock(.file(grown)))
        supersede(old, nonce: 1)
        fence()
        #expect(cell.change(.succeed(.finish)) == .done)
        #expect(cell.metadata.tree.delegation(over: grown)?.holder == old)
    }

    @Test("The last step waits for the size of an orphan, which no delegation blocks")
    mutating func longerOrphan() throws {
        let directory = cell.create("own", .directory)
        let grown = cell.create("grown", in: directory, set: cell.sets[0])
        cell.succeeds(.delegate([directory], names: 10))
        cell.succeeds(.lock(.end(of: grown)))
        #expect(cell.unlink("grown", in: directory, holders: [old]) == .done)
        supersede(old, nonce: 1)
        fence()
        #expect(cell.change(.succeed(.finish)) == .retry)
        var end = try #require(cell.metadata.owedEnds(through: .max, limit: 1) { _ in true }.first)
        end.from = 9
        cell.expect(.done, .confirmEnds([end]))
        #expect(cell.change(.succeed(.finish)) == .done && cell.attributes(grown)?.size == 9)
    }

    @Test("Repeating a journal's lock changes gives its final state, whatever part was committed")
    mutating func replay() {
        let directory = cell.create("own", .directory)
        let inner = cell.create("inner", in: directory)
        cell.succeeds(.delegate([directory], names: 10))
        func range(_ owner: UInt64, _ first: UInt64, _ last: UInt64) -> FileLock {
            FileLock(inode: inner, flavour: .posix, owner: owner, first: first, last: last)
        }
        let changes = [
            LockChange(range(1, 0, 99), isHeld: false), LockChange(range(1, 0, 10), isHeld: true),
            LockChange(range(1, 5, 10), isHeld: false), LockChange(range(2, 5, 10), isHeld: true),
        ]
        let start = cell
        for committed in 0...changes.count {
            cell = start
            for change in changes.prefix(committed) {
                cell.succeeds(change.isHeld ? .lock(change.range) : .unlock([change.range]))
            }
            supersede(old, nonce: 1, isSettled: true)
            let owners = [1, 2].map { range($0, 0, FileLock.end) }
            // The shared file is not the journal's to change.
            let steps = [
                Succession.claim(owners + [lock]),
                .replay(changes + [LockChange(lock, isHeld: false)]),
                .finish,
            ]
            for step in steps { #expect(cell.change(.succeed(step)) == .done) }
            let found = [4, 5, 11].map {
                cell.metadata.tree.obstacle(to: range(9, $0, $0), of: .none)?.lock
            }
            #expect(found == [range(1, 0, 4), range(2, 5, 10), nil], "\(committed) committed")
            #expect(holder(of: lock) == cell.session)
        }
    }
}
