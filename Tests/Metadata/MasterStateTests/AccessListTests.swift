// Access control lists, what chattr sets, and files that begin without a name.

import Base
import FileTree
import MasterState
import Testing

private let access = [UInt8](name: "system.posix_acl_access")
private let standard = [UInt8](name: "system.posix_acl_default")

/// A list as setxattr has it: tags of owner 1, user 2, group 4, named group 8, mask 16, others 32.
private func list(_ entries: (UInt16, UInt16)...) -> [UInt8] {
    var writer = ByteWriter()
    writer.write(2 as UInt32)
    for (tag, rights) in entries {
        writer.write(tag)
        writer.write(rights)
        writer.write(tag == 2 || tag == 8 ? 7 : UInt32.max)
    }
    return writer.bytes
}

private func set(_ inode: InodeID, _ name: [UInt8], _ value: [UInt8]) -> Change {
    .setExtendedAttribute(inode, name: name, value: value, flags: [])
}
private func chmod(_ inode: InodeID, _ mode: UInt16) -> Change {
    var changes = AttributeChanges()
    changes.mode = mode
    return .setAttributes(inode, changes)
}
private func flag(_ inode: InodeID, _ flags: InodeFlags) -> Change {
    var changes = AttributeChanges()
    changes.flags = flags
    return .setAttributes(inode, changes)
}

@Test("A list and the mode follow each other")
func listAndMode() throws {
    var cell = Cell()
    let file = cell.create("f", mode: 0o2644)
    cell.succeeds(set(file, access, list((1, 6), (2, 7), (4, 5), (16, 3), (32, 1))))
    #expect(cell.attributes(file)?.mode == 0o2631)
    #expect(cell.attributes(file)?.flags == .accessList)
    cell.succeeds(chmod(file, 0o740))
    #expect(
        try cell.metadata.tree.extendedAttribute(file, access)
            == list((1, 7), (2, 7), (4, 5), (16, 4), (32, 0)))
    // One that says no more than the mode becomes the mode.
    cell.succeeds(set(file, access, list((1, 7), (4, 0), (32, 5))))
    #expect(cell.attributes(file)?.mode == 0o705)
    #expect(cell.attributes(file)?.flags == [])
    #expect(try cell.metadata.tree.extendedAttributes(file).isEmpty)
    cell.succeeds(.removeExtendedAttribute(file, name: access))
}

@Test("What is made in a directory has the list that the directory says, and no umask then")
func inheritedLists() throws {
    var cell = Cell()
    let folder = cell.create("d", .directory, mode: 0o755)
    func make(_ name: String, _ kind: FileKind, _ mode: UInt16) -> Attributes? {
        let creation = Creation(
            parent: folder, name: [UInt8](name: name), kind: kind, mode: mode, umask: 0o077,
            target: kind == .symlink ? [1] : [], isHeld: kind == .directory)
        guard case .created(let made, _) = cell.change(.create(creation)) else { return nil }
        return made
    }
    #expect(make("before", .file, 0o666)?.mode == 0o600)
    let wanted = list((1, 7), (2, 6), (4, 5), (16, 7), (32, 4))
    cell.succeeds(set(folder, standard, wanted))
    let file = try #require(make("f", .file, 0o666))
    #expect(file.mode == 0o664)
    #expect(
        try cell.metadata.tree.extendedAttribute(file.inode, access)
            == list((1, 6), (2, 6), (4, 5), (16, 6), (32, 4)))
    let below = try #require(make("e", .directory, 0o750))
    #expect(below.mode == 0o750)
    #expect(try cell.metadata.tree.extendedAttribute(below.inode, standard) == wanted)
    // Its session was not told of the lists, so it gets no right.
    #expect(!cell.metadata.tree.isHeld(below.inode, by: cell.session))
    #expect(make("l", .symlink, 0o777)?.flags == [])
    cell.expectEqualTwins()
}

@Test("Lists that are none are refused, and those of what has none")
func refusedLists() {
    var cell = Cell()
    let (file, link) = (cell.create("f"), cell.create("l", .symlink))
    let plain = list((1, 7), (4, 5), (32, 5))
    for bytes in [
        [], [2, 0, 0, 0], plain.dropLast(), [3] + plain.dropFirst(), list((1, 7), (4, 5)),
        list((1, 7), (2, 7), (4, 5), (32, 5)), list((1, 8), (4, 5), (32, 5)),
        list((4, 5), (1, 7), (32, 5)), list((1, 7), (1, 7), (4, 5), (32, 5)),
        list((1, 7), (4, 5), (32, 5), (64, 1)),
    ] as [[UInt8]] {
        cell.fails(.invalid, set(file, access, bytes))
    }
    cell.fails(.accessDenied, set(file, standard, plain))
    cell.fails(.notSupported, set(link, access, plain))
}

@Test("What is immutable or only grows is changed by nobody")
func flags() {
    var cell = Cell()
    let folder = cell.create("d", .directory)
    let file = cell.create("f", in: folder)
    cell.succeeds(flag(file, .appendOnly))
    cell.fails(.notPermitted, .truncate(file, size: 0))
    cell.fails(.notPermitted, chmod(file, 0o600))
    cell.fails(.notPermitted, .link(file, parent: .root, name: [1]))
    #expect(cell.unlink("f", in: folder) == .failed(.notPermitted))
    #expect(cell.rename("f", "g", from: folder, to: folder) == .failed(.notPermitted))
    cell.extend(file, to: 10)
    var touch = AttributeChanges()
    touch.modified = .now
    cell.succeeds(.setAttributes(file, touch))
    cell.succeeds(flag(file, .immutable))
    cell.fails(.notPermitted, .setAttributes(file, touch))
    cell.succeeds(flag(file, []))
    cell.succeeds(flag(folder, .appendOnly))
    cell.create("g", in: folder)
    #expect(cell.unlink("g", in: folder) == .failed(.notPermitted))
    #expect(cell.unlink("none", in: folder) == .failed(.notFound))
    cell.succeeds(flag(folder, .immutable))
    cell.fails(
        .notPermitted, .create(Creation(parent: folder, name: [1], kind: .file, mode: 0o644)))
    cell.succeeds(flag(folder, []))
    #expect(cell.unlink("g", in: folder) == .done)
    cell.fails(.invalid, flag(file, .accessList))
}

@Test("A file without a name is its session's, gets one by link, or goes with the session")
func nameless() throws {
    var cell = Cell()
    let creation = Creation(parent: .root, name: [], kind: .file, mode: 0o600, isOpen: true)
    func make() -> InodeID? {
        guard case .created(let made, _) = cell.change(.create(creation)) else { return nil }
        #expect(made.links == 0)
        return made.inode
    }
    let (kept, left) = (try #require(make()), try #require(make()))
    #expect(cell.metadata.orphans(of: cell.session) == [kept, left])
    #expect(cell.names().isEmpty)
    cell.succeeds(.link(kept, parent: .root, name: [UInt8](name: "f")))
    #expect(cell.attributes(kept)?.links == 1)
    #expect(cell.metadata.orphans(of: cell.session) == [left])
    let own = cell.session
    cell.session = cell.open(nonce: 2)
    cell.fails(.notFound, .link(left, parent: .root, name: [UInt8](name: "g")))
    cell.session = own
    cell.succeeds(.closeSession)
    #expect(cell.attributes(left) == nil)
    #expect(cell.find("f") == kept)
    cell.expectEqualTwins()
}

@Test("A rename may leave a device 0:0 behind")
func whiteout() throws {
    var cell = Cell()
    let file = cell.create("f")
    let change = Change.rename(
        parent: .root, name: [UInt8](name: "f"), newParent: .root, newName: [UInt8](name: "g"),
        flags: .whiteout, whiteout: Whiteout(user: 3, group: 4))
    #expect(cell.change(change) == .done)
    #expect(cell.find("g") == file)
    let left = try #require(cell.find("f").flatMap { cell.attributes($0) })
    #expect((left.kind, left.device, left.mode) == (.characterDevice, 0, 0))
    #expect((left.user, left.group) == (3, 4))
}
