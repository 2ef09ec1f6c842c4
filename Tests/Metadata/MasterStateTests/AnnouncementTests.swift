// What the masters clean up after a session that had announced writes (K47, K48, K50).

import Base
import FileTree
import MasterState
import Testing

@Suite struct AnnouncementTests {
    private var cell = Cell.withJournals()
    private let writer: SessionID

    init() {
        cell.expect(.done, .raise(format: 6))
        writer = cell.session
    }

    private mutating func passTerm() { cell.now = cell.now + Limits.sessionTerm * 2 }
    private mutating func loseWriter() {
        passTerm()
        cell.expect(.done, .sparingTick(ending: [writer], silent: []))
        #expect(!cell.metadata.sessions.contains(writer))
    }
    private mutating func fence() {
        cell.expect(.done, .confirmFences(cell.metadata.sessions.fenceVersion))
        cell.expect(.done, .tick)
    }

    @Test("The chunk of a file that was never created is deleted after the fence")
    mutating func abandonedPlacement() throws {
        let inode = try #require(cell.reserve(2).inodes.first)
        let set = cell.sets[1]
        cell.fails(.invalid, .lock(.placement(of: .root, in: set)))
        cell.succeeds(.lock(.placement(of: inode, in: set)))
        cell.fails(.invalid, .lock(.placement(of: inode, in: cell.sets[0])))
        loseWriter()
        #expect(cell.metadata.tree.chunks.pendingCounts.drops == 0)
        #expect(try decode(encode(cell.metadata)).digest() == cell.metadata.digest())
        fence()
        let drops = cell.metadata.tree.chunks.pendingDrops(in: set, limit: 8)
        #expect(drops.flatMap(\.chunks).map(\.inode) == [inode])
        cell.expectEqualTwins()
    }

    @Test("An announced file gets a new mtime and version", arguments: [false, true])
    mutating func overwrite(isSpared: Bool) throws {
        let (file, other) = (cell.create("file"), cell.create("other"))
        for inode in [file, other] { cell.succeeds(.lock(.overwrite(of: inode))) }
        cell.succeeds(.unlock([.overwrite(of: other)]))
        let before = try [file, other].map { try #require(cell.attributes($0)) }
        let version = cell.metadata.tree.contentVersion(of: file)
        if isSpared {
            passTerm()
            cell.expect(.done, .sparingTick(ending: [], silent: [writer]))
            #expect(cell.change(.renewSession) != .sessionDead)
        } else {
            loseWriter()
            fence()
        }
        #expect(try #require(cell.attributes(file)).modified > before[0].modified)
        #expect(cell.metadata.tree.contentVersion(of: file) != version)
        #expect(cell.attributes(other) == before[1])
        cell.expectEqualTwins()
    }

    @Test(
        "The recovery of a synced write raises the version (K43) and the ctime (M23)",
        arguments: [false, true])
    mutating func recoveredWrite(isLonger: Bool) throws {
        cell.now = cell.now + .seconds(86_400)
        cell.succeeds(.renewSession)
        let file = cell.create("file", in: try cell.held("own").inode, set: cell.sets[0])
        cell.extend(file, to: 100)
        let open = JournalEntry(time: cell.now, change: .lock(.end(of: file, isLonger: isLonger)))
        #expect(cell.change(.journal([open])) == .done)
        let before = try #require(cell.attributes(file))
        let version = cell.metadata.tree.contentVersion(of: file)

        cell.expect(.done, .correctDate(.zero + .seconds(60)))
        loseWriter()
        // The client has only overwritten the file, so its set finds the recorded size.
        let ends = cell.metadata.owedEnds(through: .max, limit: 8) { _ in true }
        #expect(ends.count == (isLonger ? 1 : 0))
        cell.expect(.done, .confirmEnds(ends))
        fence()
        let after = try #require(cell.attributes(file))
        #expect(cell.metadata.date < before.changed && after.changed > before.changed)
        #expect(after.size == 100 && cell.metadata.tree.contentVersion(of: file) == version + 1)
    }

    @Test("A tick does not end a session that was renewed after the leader listed it")
    mutating func renewed() {
        passTerm()
        cell.succeeds(.renewSession)
        cell.expect(.done, .sparingTick(ending: [writer], silent: []))
        #expect(cell.metadata.sessions.contains(writer))
    }
}
