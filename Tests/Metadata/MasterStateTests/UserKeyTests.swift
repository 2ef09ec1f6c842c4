// The rules for a key that acts as one user (S18), where the scenario `users` has no oracle.

import Base
import FileTree
import MasterState
import Testing

private let account = ClientKey.Account(user: 7, groups: [70, 71])
private let key = ClientKey(id: 5, name: "ann", account: account)

extension Cell {
    fileprivate mutating func create(
        _ name: String, in parent: InodeID = .root, _ kind: FileKind = .file, mode: UInt16,
        of user: UInt32, _ group: UInt32
    ) -> InodeID {
        let name = [UInt8](name: name)
        succeeds(
            .create(
                Creation(
                    parent: parent, name: name, kind: kind, mode: mode, user: user, group: group,
                    target: kind == .symlink ? name : [])))
        return metadata.tree.child(parent, name) ?? .root
    }
}

private func setting(_ inode: InodeID, _ set: (inout AttributeChanges) -> Void) -> Change {
    var changes = AttributeChanges()
    set(&changes)
    return .setAttributes(inode, changes)
}

struct UserKeyTests {
    @Test("Root and an unknown group become the key's, and no other user creates anything")
    func owners() {
        var cell = Cell.withKeys()
        let shared = cell.create("shared", .directory, mode: 0o777, of: 0, 0)
        cell.enter(key)
        for (name, user, group, stored) in [("a", 0, 0, 70), ("b", 7, 9, 70), ("c", 7, 71, 71)] {
            let file = cell.create(name, in: shared, mode: 0o600, of: UInt32(user), UInt32(group))
            #expect(cell.attributes(file)?.user == 7)
            #expect(cell.attributes(file)?.group == UInt32(stored))
        }
        let foreign = Creation(parent: shared, name: [1], kind: .file, mode: 0o4755, user: 8)
        cell.fails(.accessDenied, .create(foreign))
    }

    @Test("No change yields a program that runs as another user or group, or has capabilities")
    func privileges() {
        var cell = Cell.withKeys()
        let team = cell.create("team", .directory, mode: 0o2777, of: 8, 80)
        let setUser = cell.create("setuid", mode: 0o4777, of: 8, 80)
        let setGroup = cell.create("setgid", mode: 0o2755, of: 7, 80)
        let marked = cell.create("marked", mode: 0o2644, of: 7, 80)
        let capable = cell.create("capable", mode: 0o644, of: 7, 70)
        let capability = ExtendedAttribute.capability
        cell.succeeds(.setExtendedAttribute(capable, name: capability, value: [1], flags: []))
        cell.enter(key)
        for file in [setUser, setGroup, capable] {
            cell.fails(.accessDenied, .truncate(file, size: 1))
        }
        cell.succeeds(.removeExtendedAttribute(capable, name: capability))
        cell.succeeds(.truncate(capable, size: 1))
        let list = AccessList(mode: 0o755, reader: 9).bytes
        cell.fails(
            .notPermitted,
            .setExtendedAttribute(marked, name: AccessList.access, value: list, flags: []))
        let new = cell.create("new", in: team, mode: 0o2755, of: 7, 70)
        #expect(cell.attributes(new)?.group == 80 && cell.attributes(new)?.mode == 0o755)
        cell.succeeds(setting(new) { ($0.group, $0.mode) = (80, 0o2755) })
        #expect(cell.attributes(new)?.mode == 0o755)
        cell.succeeds(setting(new) { ($0.group, $0.mode) = (71, 0o2755) })
        #expect(cell.attributes(new)?.mode == 0o2755)
    }

    @Test("A writer may clear set-gid, and a reader takes no lock for writing")
    func foreignFiles() {
        var cell = Cell.withKeys()
        let shared = cell.create("shared", .directory, mode: 0o777, of: 0, 0)
        let open = cell.create("open", mode: 0o2666, of: 8, 80)
        let closed = cell.create("closed", mode: 0o2644, of: 8, 80)
        let link = cell.create("link", .symlink, mode: 0o777, of: 8, 80)
        cell.enter(key)
        cell.fails(.notPermitted, setting(open) { $0.mode = 0o667 })
        cell.succeeds(setting(open) { $0.mode = 0o666 })
        cell.fails(.accessDenied, setting(closed) { $0.mode = 0o644 })
        cell.fails(.accessDenied, .lock(FileLock(inode: closed, flavour: .posix, owner: 1)))
        cell.succeeds(.lock(FileLock(inode: closed, flavour: .posix, owner: 1, isExclusive: false)))
        cell.succeeds(.lock(FileLock(inode: closed, flavour: .flock, owner: 1)))
        cell.fails(.notPermitted, .link(link, parent: shared, name: [1]))
        for (inode, name) in [(link, "user.a"), (open, "system.a")] {
            cell.fails(
                .notPermitted,
                .setExtendedAttribute(inode, name: [UInt8](name: name), value: [], flags: []))
        }
    }

    @Test("Only the user's own files are cloned, and a claim hides no removal of another's")
    func clones() throws {
        var volume = VolumeCell.upgraded()
        let top = volume.cell.create("top", in: volume.root, .directory, mode: 0o777, of: 0, 0)
        let own = volume.cell.create("own", in: top, mode: 0o600, of: 7, 71)
        let foreign = volume.cell.create("foreign", in: top, mode: 0o644, of: 8, 71)
        volume.snapshot("s")
        let id = try #require(volume.tree.snapshots.all(of: volume.id).last).id
        var cell = volume.cell
        cell.enter(key)
        func cloning(_ file: InodeID) -> Change {
            .volume(.clone([CloneItem(file.inSnapshot(id), .create, top, name: [1])]))
        }
        cell.fails(.notPermitted, cloning(foreign))
        cell.succeeds(cloning(own))
        cell.succeeds(.volume(.claim(.clone(NamePlace(parent: top, name: [2]), need: .zero))))
        #expect(cell.unlink("foreign", in: top) == .failed(.notPermitted))
        cell.succeeds(.volume(.claim(nil)))
        #expect(cell.unlink("foreign", in: top) == .done)
    }

    @Test("An account survives a checkpoint, and needs an upgraded cell and ids other than root's")
    func records() throws {
        var cell = Cell.withKeys()
        let refused = Outcome.refused(Refusal(.badSetting, 0))
        let invalid = [(0, [1]), (1, []), (1, [1, 0])] as [(UInt32, [UInt32])]
        for (user, groups) in invalid {
            let account = ClientKey.Account(user: user, groups: groups)
            cell.expect(refused, .operate(.allow(ClientKey(id: 5, name: "a", account: account))))
        }
        let privileged = ClientKey(id: 5, name: "a", squashesRoot: false, account: account)
        cell.expect(refused, .operate(.allow(privileged)))
        var both = key
        both.owner = ClientKey.Owner(user: 7, group: 70, umask: 0o27)
        cell.expect(.done, .operate(.allow(both)))
        #expect(try decode(encode(cell.metadata)).keys.key(5) == both)
        var old = Cell.withJournals()
        old.expect(.done, .raise(format: Release.previous.format))
        old.expect(refused, .operate(.allow(key)))
    }
}
