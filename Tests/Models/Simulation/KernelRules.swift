// What Linux lets one unprivileged user do with a tree: path_resolution(7), acl(5), and the manual
// pages of the calls. It shares no permission check with the masters.
//
// An owner has all rights, because an owner can change the mode.

import Base
import FileTree
import MasterState
import Wire

struct KernelRules {
    struct Node {
        var attributes: Attributes
        var list: [AccessList.Entry]?
        var names: [[UInt8]: InodeID] = [:]
        /// A delegation or a hold is like a descriptor, which outlasts the path.
        var isOpen = false
    }
    static let (read, write, search): (UInt16, UInt16, UInt16) = (4, 2, 1)

    private let account: ClientKey.Account
    var nodes: [InodeID: Node] = [:]

    init(_ state: MasterState, _ account: ClientKey.Account) throws {
        self.account = account
        let tree = state.tree
        let held = state.clients(after: .none).flatMap { state.orphans(of: $0.session) }
        var pending = [InodeID.root]
        while let inode = pending.popLast() {
            var node = Node(attributes: try tree.attributes(of: inode))
            let list = try? tree.extendedAttribute(inode, AccessList.access)
            node.list = list.flatMap(AccessList.init)?.entries
            node.isOpen = held.contains(inode) || tree.delegation(over: inode) != nil
            if node.attributes.kind == .directory {
                let page = try tree.readDirectory(
                    inode, after: 0, limit: 999, withAttributes: false)
                for entry in page.entries { node.names[entry.name] = entry.inode }
                pending += page.entries.map(\.inode)
            }
            nodes[inode] = node
        }
    }

    func inodes(of kind: FileKind? = nil) -> [InodeID] {
        nodes.filter { kind ?? $1.attributes.kind == $1.attributes.kind }.keys.sorted()
    }

    func owns(_ inode: InodeID) -> Bool { nodes[inode]?.attributes.user == account.user }

    private func grants(_ wanted: UInt16, on inode: InodeID) -> Bool {
        guard let node = nodes[inode] else { return false }
        if owns(inode) { return true }
        let (mode, isInGroup) = (
            node.attributes.mode, account.groups.contains(node.attributes.group)
        )
        func has(_ bits: UInt16) -> Bool { bits & wanted == wanted }
        guard let list = node.list, mode & 0o070 != 0 else {
            return has(isInGroup ? mode >> 3 : mode)
        }
        if let own = list.first(where: { $0.tag == .user && $0.id == account.user }) {
            return has(own.rights & mode >> 3)
        }
        let groups = list.filter {
            $0.tag == .group && isInGroup || $0.tag == .namedGroup && account.groups.contains($0.id)
        }
        return groups.isEmpty ? has(mode) : groups.contains { has($0.rights & mode >> 3) }
    }

    private func reaches(_ inode: InodeID) -> Bool {
        inode == .root || nodes[inode]?.isOpen == true
            || nodes.contains { parent, node in
                node.names.values.contains(inode) && allows(Self.search, on: parent)
            }
    }

    /// Whether a path leads to the inode, and its permissions have all of these bits.
    func allows(_ wanted: UInt16, on inode: InodeID) -> Bool {
        grants(wanted, on: inode) && reaches(inode)
    }

    // MARK: Changes

    private func mayRemove(_ name: [UInt8], from parent: InodeID) -> Bool {
        guard allows(Self.write | Self.search, on: parent) else { return false }
        guard let node = nodes[parent], let entry = node.names[name] else { return true }
        return node.attributes.mode & 0o1000 == 0 || owns(parent) || owns(entry)
    }

    private func mayMove(_ name: [UInt8], from parent: InodeID) -> Bool {
        guard let entry = nodes[parent]?.names[name] else { return true }
        return nodes[entry]?.attributes.kind != .directory || grants(Self.write, on: entry)
    }

    private func allows(_ changes: AttributeChanges, of inode: InodeID) -> Bool {
        if changes.isTouch { return allows(Self.write, on: inode) }
        // A write clears set-gid.
        if let old = nodes[inode]?.attributes, old.kind == .file, old.mode & 0o2000 != 0,
            changes.mode == old.mode & ~0o2000, allows(Self.write, on: inode)
        {
            return true
        }
        let groups = account.groups + [nodes[inode]?.attributes.group]
        return owns(inode) && reaches(inode) && changes.user ?? account.user == account.user
            && (changes.group == nil || groups.contains(changes.group))
    }

    func allows(_ change: Change) -> Bool {
        let names = Self.write | Self.search
        switch change {
        case .create(let creation):
            return allows(names, on: creation.parent) && creation.user == account.user
        case .link(let inode, let parent, _):
            return allows(names, on: parent) && allowsEach(Self.read | Self.write, on: inode)
        case .unlink(let parent, let name, _, _), .removeDirectory(let parent, let name, _):
            return mayRemove(name, from: parent)
        case .rename(let parent, let name, let target, let newName, let flags, _, _, _):
            guard mayRemove(name, from: parent), mayRemove(newName, from: target) else {
                return false
            }
            return parent == target
                || mayMove(name, from: parent)
                    && (!flags.contains(.exchange) || mayMove(newName, from: target))
        case .setAttributes(let inode, let changes): return allows(changes, of: inode)
        case .truncate(let inode, _), .allocate(let inode, _, _):
            return allows(Self.write, on: inode)
        case .setExtendedAttribute(let inode, AccessList.access, _, _):
            return owns(inode) && reaches(inode)
        case .setExtendedAttribute(let inode, _, _, _):
            let node = nodes[inode]?.attributes
            let isSticky = node?.kind == .directory && (node?.mode ?? 0) & 0o1000 != 0
            return allows(Self.write, on: inode) && (!isSticky || owns(inode))
        case .volume(.undelete(_, let parent, _)): return allows(names, on: parent)
        default: preconditionFailure("no rule for \(change)")
        }
    }

    // MARK: Queries

    /// The bits that a reply needs on an inode.
    static func needs(_ reply: MetadataReply, to read: Read) -> UInt16 {
        switch (read, reply) {
        case (.lookup, _): search
        case (.readDirectory, .directory(let entries, _)):
            entries.contains { $0.attributes != nil } ? Self.read | search : Self.read
        case (.content, _), (.volume(.listings), _): Self.read | search
        case (.extendedAttribute, _): Self.read
        default: 0
        }
    }

    /// Whether a path leads to the inode, and it has each of these bits.
    func allowsEach(_ wanted: UInt16, on inode: InodeID) -> Bool {
        [Self.read, Self.write, Self.search].allSatisfy { allows(wanted & $0, on: inode) }
    }
}
