// Answers the queries that need only the replicated state.

import Base
import FileTree
import MasterState
import Wire

extension MasterState {
    /// The number of entries returned for a cache miss in a partly cached directory.
    private static let loadedEntries = 64

    func answer(_ query: Read, by session: SessionID) throws(FileError) -> MetadataReply {
        switch query {
        case .attributes(let inode): return .outcome(.entry(try tree.attributes(of: inode)))
        case .readLink(let inode): return .bytes(try tree.readLink(inode))
        case .readDirectory(let inode, let cookie, let limit, let withAttributes):
            let page = try tree.readDirectory(
                inode, after: cookie, limit: limit, withAttributes: withAttributes)
            // Omit the attributes of inodes delegated to other sessions. The client queries those.
            var entries = page.entries
            for (index, entry) in page.entries.enumerated()
            where entry.attributes != nil
                && tree.foreignDelegation(over: [entry.inode], of: session) != nil
            {
                entries[index].attributes = nil
            }
            return .directory(entries, atEnd: page.atEnd)
        case .extendedAttribute(let inode, let name):
            return .bytes(try tree.extendedAttribute(inode, name))
        case .extendedAttributes(let inode): return .names(try tree.extendedAttributes(inode))
        case .content(let inode, let cookie):
            return .content(try tree.content(of: inode, after: cookie))
        case .entries(let inode, let name):
            return .content(try tree.content(of: inode, from: name, limit: Self.loadedEntries))
        case .checksums(let inode, let cookie):
            let page = try tree.checksums(of: inode, after: cookie, limit: NameChecksums.pageLength)
            return .checksums(NameChecksums(checksums: page.checksums, next: page.next))
        case .obstacle(let lock):
            return .outcome(
                tree.obstacle(to: lock, of: session).map { .held($0.session, $0.lock) } ?? .done)
        case .locks(let directory):
            let locks = tree.locks(in: directory, of: session)
            guard locks.count <= Limits.locksPerFile else { throw .noLocks }
            return .locks(locks)
        case .format: return .format(format)
        default: throw .invalid
        }
    }
}
