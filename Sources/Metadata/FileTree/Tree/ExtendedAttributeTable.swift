// The extended attributes of all inodes, including their ACLs.

import Base

/// Each list is sorted bytewise by name. An inode without attributes has no list.
struct ExtendedAttributeTable: Sendable {
    struct List: Keyed, Sendable {
        let inode: InodeID
        let items: [ExtendedAttribute]
        var key: InodeID { inode }
    }
    private(set) var lists = OrderedTable<List>()

    subscript(inode: InodeID) -> [ExtendedAttribute] { lists[inode]?.items ?? [] }

    mutating func replace(_ items: [ExtendedAttribute], of inode: InodeID) {
        if items.isEmpty {
            lists.remove(inode)
        } else {
            lists.insert(List(inode: inode, items: items))
        }
    }

    /// Sets an attribute. A nil value removes it.
    mutating func set(
        _ name: [UInt8], to value: [UInt8]?, of inode: InodeID, _ flags: ExtendedFlags
    ) throws(FileError) {
        replace(try items(of: inode, setting: name, to: value, flags), of: inode)
    }

    /// The list that `set` would store.
    func items(
        of inode: InodeID, setting name: [UInt8], to value: [UInt8]?, _ flags: ExtendedFlags = []
    ) throws(FileError) -> [ExtendedAttribute] {
        var items = self[inode]
        let index = items.firstIndex { !$0.name.lexicographicallyPrecedes(name) } ?? items.count
        let exists = index < items.count && items[index].name == name
        if flags.contains(.create), exists { throw .exists }
        if flags.contains(.replace), !exists { throw .noAttribute }
        if exists { items.remove(at: index) }
        if let value { items.insert(ExtendedAttribute(name: name, value: value), at: index) }
        let bytes = items.reduce(0) { $0 + $1.name.count + $1.value.count }
        guard bytes <= Limits.attributesPerInode else { throw .noSpace }
        return items
    }

    /// Returns false if the inode has no such attribute.
    mutating func remove(_ name: [UInt8], of inode: InodeID) -> Bool {
        guard self[inode].contains(where: { $0.name == name }) else { return false }
        replace(self[inode].filter { $0.name != name }, of: inode)
        return true
    }

    /// Adds a list from a checkpoint. Returns false if it is empty or out of order.
    mutating func restore(_ items: [ExtendedAttribute], of inode: InodeID) -> Bool {
        zip(items, items.dropFirst()).allSatisfy { $0.name.lexicographicallyPrecedes($1.name) }
            && !items.isEmpty && lists.append(List(inode: inode, items: items))
    }
}
