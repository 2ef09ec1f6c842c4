// Keys of clients, and tokens: what each opens, and how it ends (S12).

import Base
import MasterState
import Testing

extension Cell {
    /// A cell in which there can be keys.
    static func withKeys() -> Cell {
        var cell = Cell.withJournals()
        cell.expect(.done, .raise(format: Release.current.format))
        return cell
    }
    /// Goes on as a client with a new key.
    mutating func enter(_ key: ClientKey) {
        expect(.done, .operate(.allow(key)))
        keyID = key.id
        session = open(nonce: key.id << 32)
    }
    @discardableResult mutating func createOfRoot(
        _ name: String, in parent: InodeID = .root, _ kind: FileKind = .file, mode: UInt16
    ) -> InodeID {
        succeeds(
            .create(Creation(parent: parent, name: [UInt8](name: name), kind: kind, mode: mode)))
        return find(name, in: parent) ?? .root
    }
}

@Suite struct KeyTests {
    private let name = [UInt8](name: "name")
    private func making(in parent: InodeID, _ kind: FileKind = .file) -> Change {
        .create(Creation(parent: parent, name: name, kind: kind, mode: 0o755, device: 9))
    }
    private func setting(_ inode: InodeID, _ set: (inout AttributeChanges) -> Void) -> Change {
        var changes = AttributeChanges()
        set(&changes)
        return .setAttributes(inode, changes)
    }

    @Test("A key reaches what has a name below its directory now, and each file answers alone")
    func reach() throws {
        var cell = Cell.withKeys()
        let keeper = cell.session
        let home = cell.create("home", .directory)
        let (outside, both) = (cell.create("outside"), cell.create("both"))
        cell.succeeds(.link(both, parent: home, name: [UInt8](name: "both")))
        cell.enter(ClientKey(id: 5, name: "guest", root: home))
        cell.fails(.stale, .link(outside, parent: home, name: name))
        cell.fails(.stale, making(in: .root))
        cell.fails(.notPermitted, .operate(.revoke("guest")))
        #expect(cell.rename("both", "out", from: home) == .failed(.stale))
        let ends = [outside, both].map {
            FileEnd(inode: $0, end: 9, truncation: 0, modified: .zero)
        }
        let outcome = cell.change(.extend(ends))
        #expect(
            outcome == .extended([.failed(.stale), .done(try #require(cell.attributes(both)))]))
        #expect(cell.unlink("both", in: home) == .done)
        cell.fails(.stale, .truncate(both, size: 0))

        let guest = cell.session
        cell.session = keeper
        cell.fails(.accessDenied, .closeSession)
        cell.expect(.failed(.accessDenied), .openSession(nonce: 1, label: "the keeper's nonce"))
        // A new leader takes everybody for one who has it open.
        cell.keyID = 0
        #expect(cell.unlink("outside", holders: [guest]) == .done)
        #expect(cell.attributes(outside) == nil)
    }

    @Test("A journal counts although its directory was moved out of reach from further up")
    func movedAway() throws {
        var cell = Cell.withKeys()
        let keeper = cell.session
        let home = cell.create("home", .directory)
        let own = cell.create("own", in: cell.create("above", in: home, .directory), .directory)
        cell.enter(ClientKey(id: 5, name: "guest", root: home))
        let guest = cell.session
        cell.succeeds(.lock(.names(of: own)))
        (cell.session, cell.keyID) = (keeper, 0)
        #expect(cell.rename("above", "away", from: home) == .done)
        (cell.session, cell.keyID) = (guest, 5)
        let entry = JournalEntry(time: cell.now, change: making(in: own))
        #expect(cell.change(.journal([entry])) == .done)
        #expect(cell.find("name", in: own).flatMap(cell.attributes)?.user == ClientKey.nobody)
        cell.succeeds(.unlock([.names(of: own)]))
        #expect(cell.unlink("name", in: own) == .failed(.stale))
    }

    @Test("What only root may is refused, unless the key says otherwise", arguments: [true, false])
    func squash(isOn: Bool) {
        var cell = Cell.withKeys()
        let shared = cell.createOfRoot("tmp", .directory, mode: 0o1777)
        let closed = cell.createOfRoot("closed", in: shared, mode: 0o644)
        let open = cell.createOfRoot("open", in: shared, mode: 0o666)
        let program = cell.createOfRoot("program", in: shared, mode: 0o4733)
        #expect(cell.attributes(program)?.rightsWithoutRoot == [.read, .search])
        cell.enter(ClientKey(id: 5, name: "guest", squashesRoot: isOn))
        let own = cell.createOfRoot("own", in: shared, mode: 0o644)
        cell.succeeds(setting(own) { ($0.user, $0.group) = (0, 0) })
        let owner = isOn ? ClientKey.nobody : 0
        #expect(cell.attributes(own)?.user == owner && cell.attributes(own)?.group == owner)
        cell.succeeds(.truncate(open, size: 1))
        cell.succeeds(setting(open) { $0.modified = .now })
        let capability = [UInt8](name: "security.capability")
        let privileged: [(FileError, Change)] = [
            (.accessDenied, making(in: .root)), (.accessDenied, .truncate(closed, size: 1)),
            (.notPermitted, making(in: shared, .characterDevice)),
            (.notPermitted, setting(open) { $0.mode = 0o4777 }),
            (.notPermitted, .setExtendedAttribute(own, name: capability, value: [1], flags: [])),
            (.notPermitted, setting(own) { $0.flags = .immutable }),
            (.notPermitted, .unlink(parent: shared, name: [UInt8](name: "open"))),
        ]
        for (error, change) in privileged {
            if isOn { cell.fails(error, change) } else { cell.succeeds(change) }
        }
    }

    @Test(
        "A key ends by order or by its time, and its sessions are fenced", arguments: [true, false])
    func end(isRevoked: Bool) throws {
        var cell = Cell.withKeys()
        let key = ClientKey(id: 5, name: "guest", until: cell.now + .seconds(5))
        cell.enter(key)
        cell.expect(
            .refused(Refusal(.usedName, 0)), .operate(.allow(ClientKey(id: 6, name: "guest"))))
        cell.replace(with: try decode(encode(cell.metadata)))
        if !isRevoked { cell.now = key.until }
        cell.expect(.done, isRevoked ? .operate(.revoke("guest")) : .tick)
        #expect(cell.metadata.sessions.fences == [cell.session])
        #expect(cell.change(.renewSession) == .sessionDead)
        cell.expect(.failed(.accessDenied), .openSession(nonce: 9, label: "again"))
        cell.expectEqualTwins()
    }

    @Test("A read-only key locks files, but not the directory of an exclusive mount")
    func readerLocks() {
        func lock(_ inode: InodeID) -> Change {
            .lock(FileLock(inode: inode, flavour: .posix, owner: 1))
        }
        var cell = Cell.withKeys()
        let (file, keeper) = (cell.create("file", in: .root), cell.session)
        cell.enter(ClientKey(id: 5, name: "reader", isReadOnly: true, squashesRoot: false))
        cell.succeeds(lock(file))
        cell.fails(.isDirectory, lock(.root))
        (cell.session, cell.keyID) = (keeper, 0)
        cell.enter(ClientKey(id: 6, name: "writer", squashesRoot: false))
        cell.succeeds(lock(.root))
    }

    @Test("A token opens one session and no file, and does not come back with a dump")
    func token() {
        var cell = Cell.withKeys()
        cell.enter(ClientKey(id: 5, name: "token", squashesRoot: false, sealed: [1]))
        #expect(cell.open(nonce: 5 << 32) == cell.session)
        cell.expect(.failed(.accessDenied), .openSession(nonce: 9, label: "second"))
        cell.fails(.readOnly, making(in: .root))
        cell.succeeds(.closeSession)
        #expect(cell.metadata.keys.all.isEmpty)
        cell.expect(.done, .operate(.allow(ClientKey(id: 6, name: "unused", sealed: [1]))))
        cell.expect(.done, .operate(.allow(ClientKey(id: 7, name: "guest"))))
        var loaded = cell.metadata
        #expect(loaded.startOver() == nil)
        #expect(loaded.keys.all.map(\.name) == ["guest"])
    }

    @Test("Guests leave sessions for the operator and for other keys (S16)")
    func sessions() {
        var cell = Cell.withKeys()
        cell.enter(ClientKey(id: 5, name: "guest"))
        for nonce in 0..<UInt64(Limits.sessions) {
            _ = cell.run(.openSession(nonce: nonce + 9, label: ""))
        }
        cell.keyID = 0
        cell.session = cell.open(nonce: 2)
        cell.enter(ClientKey(id: 6, name: "quiet"))
        #expect(cell.session != .none)
    }
}
