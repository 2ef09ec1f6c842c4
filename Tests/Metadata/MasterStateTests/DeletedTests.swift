// Deleted files from log format 4 on: who reaches them, which go first, and their goal.

import Base
import FileTree
import MasterState
import Testing

extension PathCell {
    private func entries(_ access: TreeAccess) -> [DeletedEntry] {
        access.entries(at: [], from: .first).entries.filter { $0.state != .restored }
    }
    fileprivate func listed(_ scope: UserScope = UserScope()) -> [String] {
        entries(cell.metadata.access(in: scope, for: cell.session)).map {
            String(decoding: $0.file.path.dropFirst(), as: UTF8.self)
        }
    }
    /// Returns the error, if the restore fails.
    mutating func restore(
        _ path: String, to target: String? = nil, _ scope: UserScope = UserScope()
    ) throws -> FileError? {
        let all = entries(TreeAccess(tree, rules: cell.metadata.rules))
        let row = try #require(all.last { $0.file.path.dropFirst().elementsEqual(path.utf8) })
        let (parent, name) = place(target ?? path)
        var change = Undeletion(.deleted(row.file.key), parent: parent, name: name)
        change.scope = scope
        switch cell.change(.volume(.restoreDeleted(change))) {
        case .entry: return nil
        case .failed(let error): return error
        default: return .io
        }
    }
}

@Suite struct DeletedTests {
    @Test("A squashed key restores neither root's files nor files from root's directories")
    func rootSquash() throws {
        var own = PathCell()
        own.make("v/bin", .directory, user: 0)
        own.make("v/bin/plain")
        own.make("v/program", mode: 0o4755, user: 0)
        own.make("v/mine")
        own.remove("v/bin/plain", "v/program", "v/mine")
        own.useKey(at: "v")
        #expect(try own.restore("v/bin/plain", to: "v/x") == .notPermitted)
        #expect(try own.restore("v/program") == .notPermitted)
        let program = DeletedKey(volume: VolumeID(rawValue: 1), number: 2)
        own.cell.fails(
            .notPermitted, .volume(.undelete(program, parent: own.inode("v"), name: [1])))
        #expect(try own.restore("v/mine", to: "v/bin/x") == .accessDenied)
        #expect(try own.restore("v/mine") == nil)
        let directory = Undeletion(
            .directory(like: own.inode("v/bin")), parent: own.inode("v"), name: [UInt8](name: "new")
        )
        own.cell.succeeds(.volume(.restoreDeleted(directory)))
        let made = try #require(own.cell.attributes(own.inode("v/new")))
        #expect((made.user, made.group, made.mode) == (ClientKey.nobody, ClientKey.nobody, 0o755))
    }

    @Test(
        "A key gets only what was in its tree",
        arguments: [3, Release.current.format])
    func movedDirectory(format: UInt16) throws {
        var own = PathCell(format: format)
        for path in ["v/project", "v/tenant", "v/tenant/a", "v/tenant/a/b"] {
            own.make(path, .directory)
        }
        for path in ["v/project/secret", "v/tenant/a/b/f"] { own.make(path) }
        own.remove("v/project/secret")
        #expect(
            own.cell.rename("project", "project", from: own.inode("v"), to: own.inode("v/tenant"))
                == .done)
        own.make("v/tenant/project/new")
        own.remove("v/tenant/a/b/f")
        own.cell.expect(.done, .raise(format: Release.current.format))
        own.settle()
        own.remove("v/tenant/a/b")
        var whole = own
        whole.useKey(at: "v")
        #expect(try whole.restore("v/tenant/project/secret") == nil)
        own.useKey(at: "v/tenant")
        #expect(own.listed() == ["a/b/f", "a/b"])
        #expect(try own.restore("v/tenant/project/secret") == .notFound)
        #expect(try own.restore("v/tenant/a/b") == nil)
        #expect(try own.restore("v/tenant/a/b/f") == nil)
    }

    @Test("Neither a later chmod nor another link gives a key new content")
    func laterChanges() throws {
        var own = PathCell()
        own.make("v/t", .directory)
        let closed = own.make("v/t/closed", .directory, mode: 0o700, user: 0)
        own.make("v/t/closed/f")
        let shared = own.make("v/t/shared")
        own.cell.succeeds(.link(shared, parent: own.inode("v"), name: [UInt8](name: "outside")))
        own.remove("v/t/closed/f", "v/t/shared")
        own.cell.succeeds(.truncate(shared, size: 9))
        own.remove("v/outside")
        var changes = AttributeChanges()
        changes.mode = 0o777
        own.cell.succeeds(.setAttributes(closed, changes))
        own.useKey(at: "v/t")
        #expect(try own.restore("v/t/closed/f") == .notFound)
        #expect(try own.restore("v/t/shared") == .notPermitted)
    }

    @Test("A user reaches their own files below the base")
    func userScope() throws {
        var own = PathCell()
        own.make("v/ann", .directory)
        own.make("v/bob", .directory, mode: 0o700, user: 11)
        for path in ["v/ann/f", "v/bob/hers", "v/top"] { own.make(path) }
        for path in ["v/his", "v/ann/gift"] { own.make(path, user: 11) }
        own.make("v/ann/program", mode: 0o4755, user: 0)
        own.remove("v/ann/f", "v/bob/hers", "v/top", "v/his")
        own.remove("v/ann/gift", "v/ann/program", by: 10)
        var ann = UserScope(user: 10, groups: [10])
        #expect(own.listed(ann) == ["v/ann/f", "v/top", "v/ann/gift", "v/ann/program"])
        #expect(try own.restore("v/his", ann) == .notFound)
        #expect(try own.restore("v/ann/program", ann) == .notPermitted)
        #expect(try own.restore("v/ann/f", to: "v/bob/f", ann) == .accessDenied)
        ann.base = own.inode("v/ann")
        #expect(try own.restore("v/top", to: "v/ann/top", ann) == .notFound)
        #expect(try own.restore("v/ann/f", to: "v/f", ann) == .accessDenied)
        #expect(try own.restore("v/ann/gift", ann) == nil)
    }

    @Test("Only its owner restores the entries of a read-only directory")
    func readOnlyDirectory() throws {
        var own = PathCell()
        own.make("v/d", .directory, mode: 0o555)
        own.make("v/d/hers")
        own.make("v/d/his", user: 11)
        own.remove("v/d/hers", "v/d/his", "v/d")
        for path in ["v/d", "v/d/hers"] {
            #expect(try own.restore(path, UserScope(user: 10, groups: [10])) == nil)
        }
        #expect(try own.restore("v/d/his", UserScope(user: 11, groups: [10])) == .notPermitted)
        #expect(own.cell.attributes(own.inode("v/d"))?.mode == 0o555)
    }

    @Test("Holes, temporary files and other users purge nobody's files")
    func purgeOrder() {
        var own = PathCell { $0.quota = VolumeUsage(bytes: 50 << 20, files: 7) }
        own.make("v/d", .directory, user: 11)
        own.make("v/d/thesis", size: 20 << 20)
        own.remove("v/d/thesis", "v/d")
        for _ in 0..<3 {
            let file = own.make("v/holes")
            own.cell.succeeds(.truncate(file, size: 45 << 20))
            own.remove("v/holes")
        }
        own.make("v/db")
        for round in 0..<30 {
            own.make("v/db-journal", size: 10 << 20)
            own.remove("v/db-journal", isCreator: true)
            own.make("v/other", user: 11, size: round < 5 ? 30 << 20 : 0)
            own.remove("v/other")
            own.settle()
        }
        #expect(
            own.listed() == ["v/d/thesis", "v/d"] + repeatElement("v/holes", count: 3)
                + repeatElement("v/other", count: 7))
    }

    @Test("An owner's oldest files go first, unless replaced versions fill the limit")
    func ownOrder() {
        var own = PathCell { $0.quota.files = 4 }
        own.make("v/state")
        own.make("v/live")
        for name in ["old", "a", "b", "c", "d", "e"] {
            own.make("v/\(name)", size: name == "old" ? 0 : 1)
            own.remove("v/\(name)")
        }
        own.settle()
        #expect(own.listed() == ["v/a", "v/b", "v/c", "v/d", "v/e"])
        for _ in 0..<20 {
            own.make("v/new", size: 1)
            #expect(
                own.cell.rename("new", "state", from: own.inode("v"), to: own.inode("v")) == .done)
            own.settle()
        }
        #expect(own.listed() == ["v/d", "v/e", "v/state", "v/state", "v/state"])
    }

    @Test(
        "Making room for a restore purges nothing, and neither does the restore",
        arguments: [VolumeUsage(bytes: 4 << 20, files: .max), VolumeUsage(bytes: .max, files: 4)])
    func makingRoom(quota: VolumeUsage) throws {
        var own = PathCell { $0.quota = quota }
        own.make("v/d", .directory)
        own.make("v/d/wanted", size: 4 << 20)
        own.remove("v/d/wanted", "v/d")
        for _ in 0..<2 {
            own.make("v/old")
            own.remove("v/old")
        }
        let held = own.make("v/a", size: 2 << 20)
        for path in ["v/b", "v/c"] { own.make(path, size: 1 << 20) }
        #expect(try own.restore("v/d/wanted", to: "v/wanted") == .quota)
        _ = own.cell.unlink("a", in: own.inode("v"), holders: [own.cell.session])
        own.remove("v/b", "v/c")
        own.settle()
        own.cell.succeeds(.releaseOrphans([held]))
        for path in ["v/d", "v/d/wanted"] {
            own.settle()
            #expect(try own.restore(path) == nil)
        }
        own.settle()
        #expect(own.listed() == ["v/old", "v/old", "v/a", "v/b", "v/c"])
    }

    @Test("The deleted bytes of a volume include writes after the removal")
    func writtenAfterRemoval() {
        var own = PathCell()
        let (file, root) = (own.make("v/a", size: 5), own.inode("v"))
        own.cell.succeeds(.link(file, parent: root, name: [UInt8](name: "b")))
        own.remove("v/a")
        _ = own.cell.unlink("b", in: root, holders: [own.cell.session])
        own.cell.extend(file, to: 9 << 20)
        own.cell.succeeds(.releaseOrphans([file]))
        let usage = own.tree.deleted.shownUsage(in: own.tree.volume(of: root))
        #expect(usage == VolumeUsage(bytes: 9 << 20, files: 2))
    }

    @Test("A full cell purges the files that hold its space")
    func shortage() {
        var own = PathCell()
        own.make("v/note", size: 5)
        own.remove("v/note")
        let file = own.make("v/large")
        _ = own.cell.unlink("large", in: own.inode("v"), holders: [own.cell.session])
        own.cell.extend(file, to: 9 << 20)
        own.cell.succeeds(.releaseOrphans([file]))
        own.settle(isShortOfSpace: true)
        #expect(own.listed() == ["v/note"])
    }

    @Test(
        "A file restored into another volume moves to its goal",
        arguments: [3, Release.current.format])
    func goal(format: UInt16) {
        var own = PathCell(format: format)
        own.addVolume("safe") { $0.goal = 5 }
        let file = own.make("v/f", size: 100)
        own.remove("v/f")
        let row = DeletedKey(volume: VolumeID(rawValue: 1), number: 1)
        own.cell.succeeds(.volume(.undelete(row, parent: own.inode("safe"), name: [1])))
        func isMoving() -> [Bool] {
            own.tree.goalShortfalls(from: 0, cellGoal: 3) { _ in 0 }.files.map(\.isMoving)
        }
        if format == 3 {
            #expect(isMoving() == [false])
            own.cell.expect(.done, .raise(format: Release.current.format))
            own.cell.succeeds(.volume(.reapplyGoal(VolumeID(rawValue: 2))))
        }
        #expect(isMoving() == [true])
        #expect(JobLeader.allJobs(in: own.tree) == [.flatten(file, index: 0)])
    }
}

@Test(
    "A shorter retention spares the kept files for ten minutes, unless it is 0", arguments: [7, 0])
func shortenedRetention(seconds: UInt32) {
    var volume = PathCell()
    let id = volume.tree.volume(of: volume.inode("v"))
    func kept(after seconds: Int64) -> UInt64 {
        volume.cell.now = volume.cell.now + .seconds(seconds)
        volume.settle()
        return volume.tree.deleted.usage(in: id).files
    }
    volume.make("v/thesis", size: 10)
    volume.remove("v/thesis")
    #expect(kept(after: 3_600) == 1)
    var settings = VolumeSettings()
    settings.keepDeletedSeconds = seconds
    volume.cell.succeeds(.volume(.configure(id, settings)))
    #expect(kept(after: 599) == (seconds == 0 ? 0 : 1))
    #expect(kept(after: 2) == 0)
}
