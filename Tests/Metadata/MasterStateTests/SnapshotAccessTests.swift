// What snapshots show to users and keys (V38), and what clones share (V39).

import Base
import FileTree
import MasterState
import Testing

/// The files of these tests belong to user 10 and group 20.
private let owner = UserScope(user: 10, groups: [20])
private let member = UserScope(user: 11, groups: [20])
private let stranger = UserScope(user: 12, groups: [12])

extension VolumeCell {
    fileprivate static func upgraded() -> Self {
        var volume = VolumeCell()
        volume.cell.expect(.done, .raise(format: Release.current.format))
        return volume
    }
    fileprivate mutating func directory(
        _ name: String, in parent: InodeID? = nil, mode: UInt16 = 0o755
    ) -> InodeID {
        cell.create(name, in: parent ?? root, .directory, mode: mode)
    }
    fileprivate mutating func chmod(_ inode: InodeID, _ mode: UInt16) {
        var changes = AttributeChanges()
        changes.mode = mode
        cell.succeeds(.setAttributes(inode, changes))
    }
    fileprivate func permission(_ path: String, _ scope: UserScope) -> SnapshotPermission? {
        let name = [UInt8](name: String(path.split(separator: "/").last ?? ""))
        return find(path).flatMap {
            tree.permissions(
                for: [SnapshotObject($0, name: name)], in: scope, key: nil, session: .none)[0]
        }
    }
    /// Whether the owner, a member of the group and a stranger may read.
    fileprivate func readers(_ path: String) -> [Bool?] {
        [owner, member, stranger].map { permission(path, $0)?.rights.contains(.read) }
    }
}

@Suite struct SnapshotAccessTests {
    private let all: [Bool?] = [true, true, true]
    private let group: [Bool?] = [true, true, false]
    private let alone: [Bool?] = [true, false, false]

    @Test("One query for many directories finds those below a changed one, in any order")
    func manyDirectories() throws {
        var volume = VolumeCell.upgraded()
        var chain = [volume.directory("d")]
        for _ in 1..<6 { chain.append(volume.directory("d", in: chain[chain.count - 1])) }
        volume.snapshot("a")
        volume.chmod(chain[3], 0o700)
        for depths in [[0, 1, 2, 3, 4, 5], [5, 4, 3, 2, 1, 0], [2, 5, 0, 3, 3, 1]] {
            let objects = try depths.map { depth in
                let path = "d/.snapshots/a" + String(repeating: "/d", count: depth)
                return SnapshotObject(try #require(volume.find(path)), name: [])
            }
            let found = volume.tree.permissions(for: objects, in: owner, key: nil, session: .none)
            #expect(found.map { $0?.isUnchanged } == depths.map { $0 < 3 })
        }
    }

    @Test("A file that is closed, moved out of reach or replaced is closed in its snapshots")
    func livePermissions() throws {
        var volume = VolumeCell.upgraded()
        let (home, safe) = (volume.directory("home"), volume.directory("safe", mode: 0o700))
        let files = ["mode", "moved", "saved", "removed"].map { volume.cell.create($0, in: home) }
        volume.snapshot("a")
        let old = "home/.snapshots/a"
        #expect(volume.readers(old + "/mode") == all)
        #expect(volume.permission(old, stranger)?.isUnchanged == true)

        volume.chmod(files[0], 0o040)
        #expect(volume.readers(old + "/mode") == group)
        #expect(try volume.tree.attributes(of: #require(volume.find(old + "/mode"))).mode == 0o644)
        #expect(volume.cell.rename("moved", "moved", from: home, to: safe).isSuccess)
        #expect(volume.readers(old + "/moved") == alone)
        volume.cell.create("new", in: home, mode: 0o600)
        #expect(volume.cell.rename("new", "saved", from: home, to: home).isSuccess)
        #expect(volume.readers(old + "/saved") == alone)
        #expect(volume.cell.unlink("removed", in: home).isSuccess)
        #expect(volume.readers(old + "/removed") == all)

        volume.chmod(home, 0o750)
        #expect(volume.readers(".snapshots/a/home/removed") == group)
        #expect(volume.permission(old, owner)?.isUnchanged == false)
    }

    @Test("A directory that was closed stays closed when it is opened, or a part of it moves out")
    func oldAncestors() {
        var volume = VolumeCell.upgraded()
        let closed = volume.directory("closed", mode: 0o700)
        for name in ["moved", "stays"] {
            let inner = volume.directory(name, in: closed)
            volume.cell.create("f", in: inner)
        }
        volume.snapshot("a")
        #expect(volume.cell.rename("moved", "moved", from: closed, to: volume.root).isSuccess)
        #expect(volume.readers("moved/.snapshots/a/f") == alone)
        #expect(volume.permission("moved/.snapshots/a", owner)?.isUnchanged == false)
        volume.chmod(closed, 0o755)
        #expect(volume.readers("closed/stays/.snapshots/a/f") == alone)

        // The directories above a mount's root never applied to its users.
        var inside = stranger
        inside.base = volume.find("closed/stays") ?? .root
        #expect(volume.permission("closed/stays/.snapshots/a/f", inside)?.rights == .all)
    }

    @Test("Unchanged permissions are left to the client, which knows all groups of its user")
    func unchangedPermissions() {
        var volume = VolumeCell.upgraded()
        let team = volume.directory("team", mode: 0o750)
        for name in ["kept", "removed"] { volume.cell.create(name, in: team, mode: 0o640) }
        volume.snapshot("a")
        #expect(volume.cell.unlink("removed", in: team).isSuccess)
        for name in ["kept", "removed"] {
            #expect(volume.readers("team/.snapshots/a/" + name) == all)
        }
    }

    @Test("A key loses the history of a file that leaves its directory, or that root closes")
    func keys() throws {
        var volume = VolumeCell.upgraded()
        let home = volume.directory("home")
        let file = volume.cell.createOfRoot("closed", in: home, mode: 0o644)
        for name in ["moved", "removed"] { volume.cell.create(name, in: home) }
        volume.snapshot("a")
        volume.chmod(file, 0o600)
        #expect(volume.cell.rename("moved", "moved", from: home, to: volume.root).isSuccess)
        #expect(volume.cell.unlink("removed", in: home).isSuccess)
        let key = ClientKey(id: 5, name: "guest", root: home)
        let reads = try ["closed", "moved", "removed"].map { name in
            let old = try #require(volume.find("home/.snapshots/a/" + name))
            return volume.tree.rights(on: old, with: key, by: .none)?.contains(.read)
        }
        #expect(reads == [false, false, true])
    }

    @Test("A clone shares no layer with overwritten blocks or a truncated tail")
    func hiddenData() throws {
        var volume = VolumeCell.upgraded()
        let (set, chunk) = (volume.cell.sets[0], UInt64(Limits.chunk))
        let file = volume.cell.create("f", in: volume.root, set: set)
        _ = volume.cell.allocate(file, 1, [set, set])
        volume.cell.extend(file, to: 2 * chunk + 100)
        volume.snapshot("a")
        _ = volume.cell.allocate(file, 0, [set])
        volume.cell.succeeds(.truncate(file, size: 2 * chunk + 10))
        while case let cuts = volume.cell.metadata.pendingCuts(limit: 9, where: { _ in true }),
            !cuts.isEmpty
        {
            volume.cell.expect(.done, .confirmCuts(cuts))
        }
        #expect(volume.snapshot("b") == .done)
        let sources = try ["a", "b"].map { try #require(volume.find(".snapshots/\($0)/f")) }
        func hidden(from first: UInt32 = 0, limit: Int = 9) throws -> [UInt32] {
            try volume.tree.hiddenChunks(of: sources.reversed(), from: first, limit: limit)
                .map(\.index)
        }
        #expect(try [hidden(), hidden(from: 1), hidden(limit: 1)] == [[0, 2], [2], [0]])

        let target = volume.cell.create("", in: volume.root)
        let whole = FileEnd(inode: sources[1], end: 0, truncation: 0, modified: .zero)
        volume.cell.fails(.notSupported, .volume(.cloneContent(whole, into: target)))
        for action in [CloneItem.Action.shareWithoutHidden, .copyAttributes] {
            volume.cell.succeeds(.volume(.clone([CloneItem(sources[1], action, target)])))
        }
        let depths = try (0..<3).map { try volume.tree.chain(of: target, index: $0).layers.count }
        #expect(try depths == [0, 1, 0] && hidden() == [0, 2])
        volume.cell.succeeds(.link(target, parent: volume.root, name: [1]))
    }
}
