// The calls that fetch files before they are opened, and the open of a cached file in a snapshot.

package import Base
import Caching
import Platform

extension FileSystem {
    /// Starts to fetch small files that the caller has listed and will open next.
    package func prefetch(files inodes: [InodeID]) { prefetcher.fetch(inodes) }

    /// Follows an open for reading. If the caller walks a tree, starts to fetch its next files.
    /// `isCached` means that the kernel keeps the pages of this file.
    package func readAhead(after file: OpenFile, isCached: Bool) {
        guard file.node.state.withLock({ $0.size > 0 }) else { return }
        prefetcher.fetch(prefetcher.predict(after: file.inode, isCached: isCached))
    }

    /// Returns nil if the open needs a request. An open file does not keep its snapshot, so the
    /// leader need not know of it.
    func openInSnapshot(_ inode: InodeID, _ options: OpenOptions, _ deadline: Deadline)
        throws(FileError) -> (OpenFile, Attributes)?
    {
        guard let entry = try metadata.snapshots.entry(of: inode, deadline),
            entry.attributes.kind == .file, let session = masters.liveSession
        else { return nil }
        let version = FileVersion(
            attributes: entry.attributes, layout: entry.layout, session: session,
            epoch: metadata.writeLeases.epoch)
        let confirmed = metadata.snapshots.confirmation(of: inode)
        let (node, _) = table.open(inode) {
            let node = prefetcher.node(for: version)
            node.state.withLock { $0.validity.renew(at: confirmed) }
            return node
        }
        return (table.makeHandle(node, options, isLocal: false), entry.attributes)
    }
}
