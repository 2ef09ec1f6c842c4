// Reads the descriptions that a client requests, within the rights of its key (K39, S12).

import Base
import FileTree
import MasterState
import Wire

extension DescribeRequest {
    /// The regular file that the query would open now, and its name.
    func openedFile(in tree: FileTree) -> (inode: InodeID, place: NamePlace)? {
        guard scope == .openedPath, let name = names.last else { return nil }
        var parent = directory
        for name in names.dropLast() {
            guard let child = tree.child(parent, name) else { return nil }
            parent = child
        }
        guard let file = tree.child(parent, name), (try? tree.attributes(of: file))?.kind == .file
        else { return nil }
        return (file, NamePlace(parent: parent, name: name))
    }
}

extension MasterState {
    /// The limit on the extended attributes in one reply.
    private static let describedBytes = Limits.frameHead / 2

    /// The caller has checked the key's access to the first directory. A malformed name counts as
    /// missing. Throws stale, notDirectory, or accessDenied for a directory in a path.
    func describe(_ request: DescribeRequest, with key: ClientKey?, by session: SessionID)
        throws(FileError) -> DescribeReply
    {
        var directory = try tree.attributes(of: request.directory)
        let isPath = request.scope != .entries
        guard isPath || directory.kind == .directory else { throw .notDirectory }
        var reply = DescribeReply(items: [], isComplete: true)
        if isPath { reply.items = [description(of: directory, request.attribute, with: key)] }
        var room = Self.describedBytes
        for name in request.names where directory.kind == .directory {
            guard room > 0 else {
                reply.isComplete = false
                break
            }
            if isPath, let key, !tree.rights(of: key, on: directory).contains(.search) {
                throw .accessDenied
            }
            let found = entry(name, in: directory.inode, with: key, by: session)
            if isPath {
                guard let found else { break }
                directory = found
            }
            let item = found.map { description(of: $0, request.attribute, with: key) }
            room -= item?.value?.count ?? 0
            reply.items.append(item)
        }
        return reply
    }

    private func entry(
        _ name: [UInt8], in directory: InodeID, with key: ClientKey?, by session: SessionID
    ) -> Attributes? {
        guard name != [0x2E, 0x2E], let found = try? tree.lookup(directory, name) else {
            return nil
        }
        // In a snapshot, a directory may have been outside the key's tree.
        guard let key, found.inode.isHistorical else { return found }
        return tree.reaches(found.inode, with: key, by: session) ? found : nil
    }

    private func description(of inode: Attributes, _ name: [UInt8], with key: ClientKey?)
        -> Description
    {
        let isHidden = key.map { tree.hides(name, of: inode, from: $0) } ?? false
        return Description(
            attributes: inode,
            value: isHidden ? nil : try? tree.extendedAttribute(inode.inode, name),
            contentVersion: tree.contentVersion(of: inode.inode))
    }
}
