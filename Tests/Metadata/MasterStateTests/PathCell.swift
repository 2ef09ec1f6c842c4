// A cell under test whose objects are named by paths.

import Base
import FileTree
import MasterState
import Testing

/// A cell with the volume `/v`. Paths are relative to the cell's root.
struct PathCell {
    var cell = Cell()
    var tree: FileTree { cell.metadata.tree }

    init(
        format: UInt16 = Release.current.format,
        _ configure: (inout VolumeSettings) -> Void = { _ in }
    ) {
        cell.expect(.done, .raise(format: format))
        addVolume("v", configure)
    }
    mutating func addVolume(_ name: String, _ configure: (inout VolumeSettings) -> Void) {
        let root = make(name, .directory, mode: 0o777)
        cell.succeeds(.volume(.create(root)))
        settle()
        var settings = VolumeSettings()
        configure(&settings)
        #expect(cell.change(.volume(.configure(tree.volume(of: root), settings))) == .done)
    }
    mutating func settle(isShortOfSpace: Bool = false) {
        while tree.hasSteps || cell.hasExpired(isShortOfSpace: isShortOfSpace) {
            cell.expect(.done, .maintainVolumes(isShortOfSpace: isShortOfSpace))
        }
        #expect((try? decode(encode(cell.metadata)))?.digest() == cell.metadata.digest())
    }

    func inode(_ path: some StringProtocol) -> InodeID {
        path.split(separator: "/").reduce(.root) {
            cell.find(String($1), in: $0) ?? InodeID(rawValue: 0)
        }
    }
    func place(_ path: String) -> (parent: InodeID, name: [UInt8]) {
        let names = path.split(separator: "/")
        return (inode(names.dropLast().joined(separator: "/")), Array(names[names.count - 1].utf8))
    }
    @discardableResult mutating func make(
        _ path: String, _ kind: FileKind = .file, mode: UInt16 = 0o755, user: UInt32 = 10,
        size: UInt64 = 0
    ) -> InodeID {
        let (parent, name) = place(path)
        cell.succeeds(
            .create(
                Creation(
                    parent: parent, name: name, kind: kind, mode: mode, user: user, group: user,
                    set: cell.sets[0])))
        if size > 0 { cell.extend(inode(path), to: size) }
        return inode(path)
    }
    mutating func remove(_ paths: String..., by user: UInt32 = 0, isCreator: Bool = false) {
        var remover = Remover(user: user, process: 7, removal: 1, program: [])
        remover.isCreator = isCreator
        for path in paths {
            let (parent, name) = place(path)
            cell.succeeds(
                cell.attributes(inode(path))?.kind == .directory
                    ? .removeDirectory(parent: parent, name: name, by: remover)
                    : .unlink(parent: parent, name: name, by: remover))
        }
    }
    mutating func move(_ path: String, to target: String) {
        let (old, new) = (place(path), place(target))
        cell.succeeds(
            .rename(
                parent: old.parent, name: old.name, newParent: new.parent, newName: new.name,
                flags: []))
    }
    @discardableResult mutating func set(_ path: String, mode: UInt16? = nil, user: UInt32? = nil)
        -> Outcome
    {
        var changes = AttributeChanges()
        (changes.mode, changes.user) = (mode, user)
        return cell.change(.setAttributes(inode(path), changes))
    }
    /// The tree as a user sees it in the current session.
    func access(as user: UInt32 = 0) -> TreeAccess {
        cell.metadata.access(in: UserScope(user: user, groups: [user]), for: cell.session)
    }
    /// Continues in a session with a root-squashed key.
    mutating func useKey(at path: String) {
        cell.expect(.done, .operate(.allow(ClientKey(id: 5, name: "k", root: inode(path)))))
        cell.keyID = 5
        cell.session = cell.open(nonce: 5)
    }
}
