// The totals of directories, and the masters' part in the usage and the quotas of owners.

import Base
import FileTree
import MasterState
import Testing

func auditFaults(of tree: FileTree) -> Int {
    var audit = AccountAudit(tree)
    while true { if let faults = audit.advance(limit: 50) { return faults } }
}

extension PathCell {
    fileprivate func page(_ path: String, as user: UInt32 = 0) throws(FileError) -> TotalsPage {
        try access(as: user).totals(of: inode(path), after: 0, bytes: 1 << 16)
    }
    fileprivate func counts(_ path: String) throws -> [UInt64] {
        let totals = try page(path).totals
        return [totals.bytes, totals.files, totals.directories]
    }
    fileprivate mutating func limit(
        _ owner: FileOwner, in path: String = "v", bytes: UInt64? = nil, files: UInt64? = nil
    ) {
        let quota = OwnerQuota(bytes: bytes, files: files)
        #expect(
            cell.change(.volume(.limitOwner(tree.volume(of: inode(path)), owner, quota))) == .done)
    }
    fileprivate mutating func create(_ path: String, user: UInt32, group: UInt32 = 1) -> FileError?
    {
        let (parent, name) = place(path)
        let new = Creation(
            parent: parent, name: name, kind: .file, mode: 0, user: user, group: group)
        return if case .failed(let error) = cell.change(.create(new)) { error } else { nil }
    }
}

@Suite struct AccountTests {
    @Test("Totals follow writes, moves and removals, also outside volumes and in older logs (Q5)")
    func totals() throws {
        var own = PathCell(format: 3)
        for path in ["a", "a/b", "c"] { own.make(path, .directory) }
        own.make("a/b/f", size: 100)
        own.make("a/g", size: 20)
        #expect(try own.counts("a") == [120, 2, 2] && own.counts("") == [120, 2, 5])
        own.move("a/b", to: "c/b")
        #expect(try own.counts("a") == [20, 1, 1] && own.counts("c") == [100, 1, 2])
        own.cell.succeeds(.truncate(own.inode("c/b/f"), size: 7))
        #expect(try own.page("").totals.changed == own.cell.attributes(own.inode("c/b/f"))?.changed)
        #expect(own.cell.unlink("g", in: own.inode("a"), holders: [own.cell.session]) == .done)
        #expect(try own.counts("") == [7, 1, 5] && auditFaults(of: own.tree) == 0)
    }

    @Test("A moved directory takes its stored totals along (Q5)")
    func movedTotals() throws {
        var own = PathCell()
        for path in ["a", "a/b", "c"] { own.make(path, .directory) }
        own.make("a/b/f", size: 100)
        // After a checkpoint is loaded, no difference is pending.
        own.cell.replace(with: try decode(encode(own.cell.metadata)))
        own.move("a/b", to: "c/b")
        #expect(try own.counts("a") == [0, 0, 1] && own.counts("c") == [100, 1, 2])
    }

    @Test("A file with links in two directories counts once, and the other one names it")
    func hardLinks() throws {
        var own = PathCell()
        for path in ["v/a", "v/b"] { own.make(path, .directory) }
        let file = own.make("v/b/f", size: 9)
        own.cell.succeeds(.link(file, parent: own.inode("v/a"), name: [102]))
        #expect(try own.counts("v") == [9, 1, 3] && own.counts("v/b") == [0, 0, 1])
        let links = try own.page("v/b").links
        #expect(links.map(\.inode) == [file] && links.map(\.countedIn) == [own.inode("v")])
        own.remove("v/a/f")
        #expect(try own.counts("v/b") == [9, 1, 1] && own.page("v/b").links.isEmpty)
    }

    @Test("The totals of 2,000 levels survive a checkpoint")
    func deepPath() throws {
        var own = PathCell()
        let bottom = (0..<2_000).reduce(own.inode("v")) { parent, _ in
            own.cell.create("d", in: parent, .directory)
        }
        own.cell.extend(own.cell.create("f", in: bottom), to: 5)
        #expect(try own.counts("v") == [5, 1, 2_001])
        own.cell.replace(with: try decode(encode(own.cell.metadata)))
        #expect(try own.counts("v") == [5, 1, 2_001])
    }

    @Test("A user gets no totals of a directory that it may not list (Q7)")
    func permissions() throws {
        var own = PathCell()
        own.make("v/private", .directory, mode: 0o700)
        own.make("v/private/open", .directory)
        #expect(try own.page("v", as: 11).subdirectories.map(\.totals) == [nil])
        #expect(try own.page("v", as: 10).subdirectories.first?.totals?.directories == 2)
        for path in ["v/private", "v/private/open"] {
            #expect(throws: FileError.accessDenied) { try own.page(path, as: 11) }
        }
        own.useKey(at: "v/private")
        #expect(throws: FileError.stale) { try own.page("v") }
    }

    @Test("A default spares root, an owner's own quota replaces it, and outer quotas apply (Q2)")
    func limits() throws {
        var own = PathCell()
        own.addVolume("v/inner") { _ in }
        own.limit(.each(.user), files: 1)
        own.limit(.user(2), files: 2)
        own.limit(.group(9), in: "v/inner", files: 0)
        for (user, room) in [(1, 1), (2, 2), (0, 3)] as [(UInt32, Int)] {
            let paths = ["v/a\(user)", "v/inner/b\(user)", "v/c\(user)"]
            let errors = paths.map { own.create($0, user: user) }
            #expect(errors == (0..<3).map { $0 < room ? nil : .quota })
        }
        #expect(own.create("v/inner/g", user: 0, group: 9) == .quota)
        #expect(own.create("v/g", user: 0, group: 9) == nil)
        #expect(own.tree.volumes.owners(above: 90).map(\.usage.owner).contains(.user(2)))
        own.settle()
    }

    @Test("A new owner, a clone and a restored file need room, but a reported size does not")
    func charges() throws {
        var own = PathCell()
        let (file, id) = (own.make("v/f", size: 60), VolumeID(rawValue: 1))
        own.make("v/gone", size: 60)
        own.make("v/other", user: 11, size: 60)
        own.remove("v/gone")
        own.cell.succeeds(.volume(.snapshot(id, name: "s", .manual, identity: 1)))
        own.limit(.user(10), bytes: 100)
        #expect(own.set("v/other", user: 10) == .failed(.quota))
        #expect(try own.restore("v/gone") == .quota)
        let source = file.inSnapshot(try #require(own.tree.snapshots.all(of: id).first).id)
        own.cell.fails(
            .quota, .volume(.clone([CloneItem(source, .create, own.inode("v"), name: [9])])))
        own.make("v/large", size: 500)
        #expect(own.tree.volumes.owners(in: id, from: .user(10), limit: 1).first?.used.bytes == 560)
        #expect(own.set("v/large", user: 12).isSuccess && own.set("v/f", user: 12).isSuccess)
        #expect(try own.restore("v/gone") == nil)
    }

    @Test("A key learns of an enclosing volume only what counts against a limit (Q7)")
    func enclosingVolume() throws {
        var own = PathCell()
        let directory = own.make("v/sub", .directory)
        own.limit(.user(10), files: 9)
        own.useKey(at: "v/sub")
        #expect(try own.access(as: 11).quotas(around: directory).isEmpty)
        let found = try #require(own.access(as: 10).quotas(around: directory).first)
        #expect(found.used == .zero && found.owners.map(\.used.files) == [2])
    }

    @Test("A lower quota waits for the write leases, and a higher one does not (Q4)")
    func barrier() {
        var own = PathCell()
        let id = VolumeID(rawValue: 1)
        own.limit(.user(1), bytes: 10)
        let outcome = own.cell.change(.volume(.acquire(id, number: 1, need: .zero)))
        guard case .leased(let lease) = outcome else { return #expect(Bool(false)) }
        #expect(lease.limitsOwners)
        own.limit(.user(1), bytes: 20)
        for owner in [FileOwner.user(1), .user(2), .each(.group)] {
            let lower = own.cell.change(.volume(.limitOwner(id, owner, OwnerQuota(bytes: 5))))
            #expect(lower == .refused(Refusal(.leaseHeld, own.cell.session.rawValue)))
        }
    }
}
