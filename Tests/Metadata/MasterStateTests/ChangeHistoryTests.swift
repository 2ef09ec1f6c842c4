// The history of changes: what it records, who sees it, and its bounds.

import Base
import FileTree
import MasterState
import Testing

extension PathCell {
    fileprivate var position: ChangePosition {
        get throws { try access().start(at: [], since: .latest).position }
    }
    fileprivate func history(
        _ path: String, as user: UInt32 = 0, after start: ChangePosition? = nil
    )
        throws -> (records: [ChangeRecord], dropped: UInt64)
    {
        let (access, path) = (access(as: user), Array(path.utf8))
        var position = try start ?? access.start(at: path, since: .zero).position
        var (records, dropped) = ([ChangeRecord](), 0 as UInt64)
        while case let page = try access.changes(at: path, after: position, bytes: 1 << 16),
            position.number < page.last
        {
            records += page.records
            (position.number, dropped) = (page.through, max(dropped, page.dropped))
        }
        return (records, dropped)
    }
    fileprivate func lines(_ path: String, as user: UInt32 = 0) throws -> [String] {
        try history(path, as: user).records.map { record in
            let paths = (record.kind.hasSource ? [record.source] : []) + [record.path]
            return
                (["\(record.kind)"]
                + paths.map { $0.map { String(decoding: $0, as: UTF8.self) } ?? "?" })
                .joined(separator: " ")
        }
    }
    /// Adds records of about 250 bytes each.
    fileprivate mutating func flood(_ count: Int) {
        let names = ["a", "b"].map { "v/" + String(repeating: $0, count: 120) }
        make(names[0])
        for index in 0..<count { move(names[index % 2], to: names[1 - index % 2]) }
        remove(names[count % 2])
    }
}

@Suite struct ChangeHistoryTests {
    private let id = VolumeID(rawValue: 1)

    @Test("A record has the path of its time, and a folder is found by its old and new path (H2)")
    func paths() throws {
        var own = PathCell()
        for path in ["v/a", "v/a/b", "v/c"] { own.make(path, .directory) }
        own.make("v/a/b/f", size: 1)
        own.move("v/a", to: "v/c/x")
        own.set("v/c/x/b/f", mode: 0o600)
        own.make("v/other")
        own.remove("v/c/x/b/f")
        let before = [
            "created /v/a/b", "created /v/a/b/f", "written /v/a/b/f", "moved /v/a /v/c/x",
        ]
        let after = ["permissions /v/c/x/b/f", "removed /v/c/x/b/f"]
        #expect(try own.lines("/v/a/b") == before)
        #expect(try own.lines("/v/c/x/b") == before + after)
        own.cell.succeeds(
            .volume(.purge(own.access().entries(at: [], from: .first).entries.map(\.file.key))))
        own.cell.replace(with: try decode(encode(own.cell.metadata)))
        #expect(try own.lines("/v/c/x/b") == before + after)
    }

    @Test("The records of a nested volume keep their paths when a directory above it moves")
    func movedVolume() throws {
        var own = PathCell()
        own.make("v/a", .directory)
        own.addVolume("v/a/inner") { _ in }
        own.make("v/a/inner/f")
        own.settle()
        own.cell.replace(with: try decode(encode(own.cell.metadata)))
        for (old, new) in [("a", "b"), ("b", "c")] {
            own.move("v/\(old)", to: "v/\(new)")
            own.make("v/\(new)/inner/\(new)")
        }
        #expect(
            try own.lines("/v").dropFirst(2) == [
                "created /v/a/inner/f", "moved /v/a /v/b", "created /v/b/inner/b",
                "moved /v/b /v/c",
                "created /v/c/inner/c",
            ])
        own.cell.expectEqualTwins()
    }

    @Test("A busy file has one record a minute, which follows its last write")
    func writes() throws {
        var own = PathCell()
        let file = own.make("v/f", size: 1)
        let position = try own.position
        for size in 2...9 as ClosedRange<UInt64> { own.cell.extend(file, to: size) }
        #expect(try own.lines("/v/f") == ["created /v/f", "written /v/f"])
        #expect(try own.history("/v", after: position).records.count == 1)
        own.cell.now = own.cell.now + .seconds(60)
        own.cell.extend(file, to: 10)
        #expect(try own.lines("/v/f").count == 3)
    }

    @Test("The masters name the key, and a person's key overrides the stated user (H1)")
    func authors() throws {
        var own = PathCell()
        let account = ClientKey.Account(user: 10, groups: [10])
        let keys = [
            ClientKey(id: 5, name: "person", account: account), ClientKey(id: 6, name: "other"),
        ]
        for key in keys { own.cell.expect(.done, .operate(.allow(key))) }
        own.cell.author = Author(.init(user: 3, program: [1], host: [2], key: 6))
        own.make("v/by-gateway")
        let operatorSession = own.cell.session
        own.cell.keyID = 5
        own.cell.session = own.cell.open(nonce: 5)
        own.make("v/by-person")
        own.cell.session = operatorSession
        let origins = try own.history("/v").records.map(\.origin)
        #expect(origins.map(\.key) == ["other", "person"] && origins.map(\.user) == [3, 10])
        #expect(origins.allSatisfy { $0.program == [1] && $0.host == [2] && $0.client == "test" })
    }

    @Test("A reader sees a name only if it could list it then, and can still reach it (H5)")
    func visibility() throws {
        var own = PathCell()
        own.make("v/closed", .directory, mode: 0o700)
        own.make("v/open", .directory)
        own.make("v/closed/early")
        own.make("v/open/secret")
        own.move("v/open/secret", to: "v/closed/hidden")
        let directories = ["created /v/closed", "created /v/open"]
        #expect(
            try own.lines("/v", as: 11)
                == directories + ["created /v/open/secret", "moved /v/open/secret ?"])
        #expect(throws: FileError.accessDenied) { try own.lines("/v/closed/early", as: 11) }
        own.set("v/closed", mode: 0o755)
        own.set("v/open", mode: 0o700)
        own.make("v/closed/late")
        #expect(
            try own.lines("/v", as: 11)
                == directories + [
                    "permissions /v/closed", "permissions /v/open", "created /v/closed/late",
                ])
        own.useKey(at: "v/closed")
        #expect(try own.lines("/") == ["created /early", "moved ? /hidden", "created /late"])
    }

    @Test(
        "A history keeps its size and its time, and tells a reader that it has overtaken (H3, H4)")
    func bounds() throws {
        var own = PathCell()
        own.cell.succeeds(
            .volume(.keepChanges(id, ChangeRetention(seconds: 3_600, bytes: 1 << 20))))
        let start = try own.position
        own.flood(3_000)
        #expect(try own.history("/v", after: start).dropped <= start.number)
        own.flood(2_000)
        #expect(own.tree.changes.size(of: id) <= 1 << 20 + 4_096)
        let (records, dropped) = try own.history("/v", after: start)
        #expect(dropped > start.number && records.map(\.number) == Array(dropped + 1...5_004))
        own.settle()
        own.cell.now = own.cell.now + .seconds(3_601)
        own.cell.expect(.done, .tick)
        #expect(own.tree.changes.size == 0)
        var foreign = start
        foreign.sequence += 1
        #expect(throws: FileError.stale) { try own.history("/v", after: foreign) }
    }

    @Test("A restore does not displace the records of the damage that it repairs (H3)")
    func rewrites() throws {
        var own = PathCell()
        own.cell.succeeds(
            .volume(.keepChanges(id, ChangeRetention(seconds: 3_600, bytes: 1 << 20))))
        own.make("v/damage")
        own.flood(40)
        #expect(own.cell.change(.volume(.claim(.rewrite(id)))) == .done)
        own.flood(5_000)
        #expect(try own.lines("/v/damage") == ["created /v/damage"])
    }

    @Test("Below a directory that a user may only search, it sees only what it names (H5)")
    func unlistedDirectory() throws {
        var own = PathCell()
        own.make("v/home", .directory, mode: 0o711)
        own.make("v/home/key", .directory)
        own.make("v/home/key/sub", .directory)
        own.remove("v/home/key/sub")
        own.addVolume("v/home/inner") { _ in }
        own.cell.succeeds(
            .volume(.keepChanges(own.tree.volume(of: own.inode("v/home/inner")), .off)))
        let access = own.access(as: 11)
        func deleted(_ path: String) -> Int {
            access.entries(at: Array(path.utf8), from: .first).entries.count
        }
        #expect(try own.lines("/v", as: 11) == ["created /v/home"] && deleted("/v") == 0)
        #expect(try access.start(at: Array("/v".utf8), since: .zero).unrecorded.isEmpty)
        #expect(try own.lines("/v/home/key", as: 11).count == 2 && deleted("/v/home/key") == 1)
    }

    @Test("A change of a file reaches each of its links, or counts as missing (H2, Q5)")
    func links() throws {
        var own = PathCell()
        for path in ["v/a", "v/b"] { own.make(path, .directory) }
        let file = own.make("v/a/f")
        func link(_ path: String) {
            let (parent, name) = own.place(path)
            own.cell.succeeds(.link(file, parent: parent, name: name))
        }
        for path in ["v/b/g", "v/b/h"] { link(path) }
        own.cell.now = own.cell.now + .seconds(5)
        own.cell.extend(file, to: 1)
        #expect(try own.lines("/v/a").last == "written /v/a/f")
        #expect(try own.lines("/v/b").suffix(2) == ["written /v/b/g", "written /v/b/h"])
        for _ in 0..<2 {
            let page = try own.access().totals(of: own.inode("v/b"), after: nil, bytes: 4_096)
            #expect(page.totals.changed == own.cell.attributes(file)?.changed)
            own.cell.replace(with: try decode(encode(own.cell.metadata)))
        }
        for number in 0..<1_022 { link("v/b/\(number)") }
        let start = try own.position
        own.set("v/a/f", mode: 0o600)
        #expect(try own.history("/v/a", after: start).dropped > start.number)
    }

    @Test("The records of a removed volume stay with the enclosing one until they expire (H3)")
    func removedVolume() throws {
        var own = PathCell()
        for path in ["v/a", "v/a/b"] { own.addVolume(path) { _ in } }
        let start = try own.position
        own.make("v/a/b/f")
        for path in ["v/a/b", "v/a"] {
            own.cell.succeeds(.volume(.remove(own.tree.volume(of: own.inode(path)))))
            own.settle()
            own.cell.replace(with: try decode(encode(own.cell.metadata)))
            let (records, dropped) = try own.history("/v/a/b", after: start)
            #expect(records.map(\.path) == [Array("/v/a/b/f".utf8)] && dropped <= start.number)
        }
        own.cell.now = own.cell.now + .seconds(Int64(ChangeRetention.standard.seconds) + 1)
        own.cell.expect(.done, .tick)
        #expect(try own.history("/v", after: start).dropped > start.number)
    }

    @Test("A pause of the history invalidates earlier positions (H4)")
    func gaps() throws {
        var own = PathCell()
        let start = try own.position
        for retention in [ChangeRetention.off, .standard] {
            own.cell.succeeds(.volume(.keepChanges(id, retention)))
        }
        #expect(try own.history("/v", after: start).dropped > start.number)
    }
}
