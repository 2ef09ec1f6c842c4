// What the leader answers to clients with keys of their own (S12, S13).

import Base
import FileTree
import Master
import MasterState
import Node
import Testing
import Wire

/// A cell with a file in the directory of a key and one outside; its clients come with that key.
private struct Visit {
    let group = MasterGroup(masters: 3, servers: 3)
    let keeper: SessionID
    let guest: SessionID
    let home: InodeID
    let inside: LayoutChunk
    let outside: LayoutChunk

    init(isReadOnly: Bool = false) throws {
        let group = group
        group.run(milliseconds: 11_000)
        let keeper = try #require(group.openSession(1))
        func make(_ number: UInt8, _ kind: FileKind, in parent: InodeID) -> Layout? {
            let creation = Creation(parent: parent, name: [number], kind: kind, mode: 0o777)
            let outcome = group.change(keeper, UInt64(number), .create(creation))
            return if case .created(_, let layout) = outcome { layout } else { nil }
        }
        let home = try #require(make(1, .directory, in: .root)).inode
        inside = try #require(make(2, .file, in: home)?.chunks.first)
        outside = try #require(make(3, .file, in: .root)?.chunks.first)
        let key = ClientKey(id: 5, name: "guest", root: home, isReadOnly: isReadOnly)
        #expect(group.change(keeper, 4, .operate(.allow(key))) == .done)
        group.keyID = 5
        guest = try #require(group.openSession(2))
        self.keeper = keeper
        self.home = home
    }
    func ask(_ query: MetadataQuery) -> MetadataReply? { group.query(query, guest) }
}

@Suite struct ClientKeyTests {
    @Test("A guest's directory is its root; of other files, and of the cell, it hears nothing")
    func questions() throws {
        let visit = try Visit()
        let root = visit.ask(.read(.attributes(visit.home)))
        #expect(visit.ask(.read(.attributes(.root))) == root)
        #expect(visit.ask(.read(.lookup(parent: visit.home, name: Array("..".utf8)))) == root)
        let file = visit.outside.chunk.inode
        let lock = FileLock(inode: file, flavour: .flock, owner: 1)
        let ofFiles: [MetadataQuery] = [
            .read(.lookup(parent: .root, name: [3])), .read(.attributes(file)),
            .session(.open(file)), .read(.readLink(file)),
            .read(.layout(file, first: 0, count: 1)), .read(.extendedAttributes(file)),
            .read(.obstacle(to: lock)),
            .session(.awaitLock(lock, atMost: .zero)), .read(.content(.root, after: 0)),
            .read(.volume(.space(file))),
        ]
        for query in ofFiles { #expect(visit.ask(query) == .outcome(.failed(.stale)), "\(query)") }
        let mark = FileEnd(inode: file, end: 0, truncation: 0, modified: .zero)
        #expect(visit.ask(.read(.look([mark]))) == .outcome(.extended([.failed(.stale)])))
        let ofCell: [MetadataQuery] = [
            .firstStatusPage, .admin(.map(after: .none)), .admin(.operations),
            .admin(.clients(after: .none)), .admin(.facts),
            .admin(.events(after: 0)), .admin(.checkpoint(since: .none)),
        ]
        for query in ofCell {
            #expect(visit.ask(query) == .outcome(.failed(.notPermitted)), "\(query)")
        }
        #expect(
            visit.group.query(.session(.close(file)), visit.keeper)
                == .outcome(.failed(.accessDenied)))
    }

    @Test("A description stays within the key's rights, and opens its file with a permit (K39)")
    func descriptions() throws {
        let visit = try Visit()
        let (group, tag) = (visit.group, Array("user.tag".utf8))
        func describe(_ names: [[UInt8]], _ scope: DescribeRequest.Scope, in start: InodeID? = nil)
            -> MetadataReply?
        {
            visit.ask(
                .session(
                    .describe(
                        DescribeRequest(
                            directory: start ?? visit.home, names: names, attribute: tag,
                            scope: scope)))
            )
        }
        group.keyID = 0
        let value = [UInt8](repeating: 1, count: Limits.attributeValue)
        var closed = Publication(parent: visit.home, user: 0, group: 0, attribute: tag)
        closed.directories = [NewDirectory(name: [4], mode: 0o700, value: [1])]
        let changes: [Change] = [
            .publish(Publishing(closed, file: nil)),
            .setExtendedAttribute(visit.inside.chunk.inode, name: tag, value: value, flags: []),
        ]
        for (number, change) in zip(5..., changes) {
            #expect(group.change(visit.keeper, UInt64(number), change)?.isSuccess == true)
        }
        group.keyID = 5
        #expect(describe([[3]], .path, in: .root) == .outcome(.failed(.stale)))
        #expect(describe([[4], [1]], .path) == .outcome(.failed(.accessDenied)))
        guard case .described(let entries)? = describe([[46, 46], [4], [2]], .entries),
            case .described(let many)? = describe(Array(repeating: [2], count: 1_024), .entries),
            case .permitted(let permits, .described(let opened))? = describe([[2]], .openedPath)
        else { return #expect(Bool(false), "no descriptions") }
        #expect(entries.items.map { $0?.attributes.kind } == [nil, .directory, .file])
        #expect(entries.items.map { $0?.value?.count } == [nil, nil, value.count])
        #expect(!many.isComplete && (1..<16).contains(many.items.count))
        #expect(permits.map(\.chunk) == [visit.inside.chunk] && opened.items.count == 2)
    }

    @Test("Permits are for chunks that files of the key have now", arguments: [false, true])
    func permits(isReadOnly: Bool) throws {
        let visit = try Visit(isReadOnly: isReadOnly)
        let chunk = visit.inside.chunk
        let never = ChunkID(inode: chunk.inode, index: 0, version: 9)
        guard
            case .permits(let asked) = visit.ask(
                .session(.permits([visit.outside.chunk, chunk, never]))),
            case .permitted(let given, .annotated(.opened, _)) = visit.ask(
                .session(.open(chunk.inode)))
        else { return #expect(Bool(false), "no permits") }
        for permits in [asked, given] {
            #expect(permits.map(\.chunk) == [chunk])
            #expect(permits.first?.rights.contains(.write) == !isReadOnly)
        }
        let unborn = SessionID(rawValue: visit.guest.rawValue + 1)
        #expect(visit.group.query(.session(.permits([chunk])), unborn) == .outcome(.sessionDead))
    }

    @Test("A guest can't say that a set has written what it never will")
    func numbers() throws {
        let visit = try Visit()
        let end = FileEnd(inode: visit.inside.chunk.inode, end: 1, truncation: 0, modified: .zero)
        func tell(_ number: UInt64) -> Outcome? {
            let said = SetNumber(set: visit.inside.set, number: RecordNumber(rawValue: number))
            return visit.group.change(visit.guest, 1, .extend([end], numbers: [said]))
        }
        #expect(tell(.max) == nil)
        #expect(tell(7)?.isSuccess == true)
    }

    @Test("A change that is too long for an entry of the log is refused")
    func tooLong() throws {
        let visit = try Visit(isReadOnly: true)
        let change = Change.releaseOrphans(Array(repeating: .root, count: 65_536))
        #expect(visit.group.change(visit.guest, 1, change) == .failed(.listTooLong))
    }

    @Test("Nobody outside is waited for because of a guest, and root's attributes stay root's")
    func neighbours() throws {
        let visit = try Visit()
        let (group, file) = (visit.group, visit.inside.chunk.inode)
        let name = Array("trusted.x".utf8)
        group.keyID = 0
        let mark = Change.setExtendedAttribute(file, name: name, value: [1], flags: [])
        #expect(group.change(visit.keeper, 5, mark) == .done)
        let own = Creation(parent: .root, name: [9], kind: .directory, mode: 0o777, isHeld: true)
        guard case .created(let held, _) = group.change(visit.keeper, 6, .create(own)) else {
            return #expect(Bool(false), "no directory")
        }
        group.keyID = 5
        #expect(
            group.change(visit.guest, 1, .unlink(parent: held.inode, name: [1])) == .failed(.stale))
        for query in [
            MetadataQuery.read(.extendedAttribute(file, name: name)),
            .read(.content(visit.home, after: 0)),
        ] {
            #expect(visit.ask(query) == .outcome(.failed(.accessDenied)))
        }
    }

    @Test("A master vouches for its list of keys only while it has the leader's")
    func validKeys() throws {
        let visit = try Visit()
        let group = visit.group
        let follower = (try #require(group.leader) + 1) % 3
        group.crash(follower)
        group.keyID = 0
        let key = ClientKey(id: 6, name: "new")
        #expect(group.change(visit.keeper, 5, .operate(.allow(key))) == .done)
        #expect(group.change(visit.keeper, 6, .operate(.revoke("guest"))) == .done)
        group.run(milliseconds: 1_000)
        group.start(follower)
        #expect(group.run(until: { $0.cores[follower]?.validKeys.isCurrent == true }))
        #expect(group.cores[follower]?.validKeys.ids == [6])
        for other in 0..<3 where other != follower { group.crash(other) }
        #expect(group.run(until: { $0.cores[follower]?.validKeys.isCurrent == false }))
    }

    @Test("A key that was revoked opens nothing, under the next leader too")
    func revoked() throws {
        let visit = try Visit()
        let group = visit.group
        group.keyID = 0
        #expect(group.change(visit.keeper, 5, .operate(.revoke("guest"))) == .done)
        group.keyID = 5
        group.crash(try #require(group.leader))
        #expect(visit.ask(.read(.attributes(visit.home))) == .outcome(.sessionDead))
        #expect(group.query(.read(.statistics)) == .outcome(.failed(.accessDenied)))
        #expect(group.change(.none, 0, .openSession(nonce: 9, label: "")) == .failed(.accessDenied))
    }
}
