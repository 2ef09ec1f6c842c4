// The calls that fetch files before they are read.

package import Base
package import ClientData
import ClientPure
import Platform

extension FileSystem {
    private static let prefetchedFiles = 128

    /// Starts to fetch the first `count` bytes of a file, for a `read` that follows soon.
    package func prefetch(_ file: OpenFile, count: Int) {
        data.reader.fetch(FileBlock.spans(at: 0, count: count).map(\.block), of: file.node)
    }
    /// Starts to fetch a file that its first `read` would fetch whole. The reply stays in memory
    /// until it is read, so a client with many open files does not prefetch.
    package func prefetchIfSmall(_ file: OpenFile) {
        guard table.count <= Self.prefetchedFiles else { return }
        let size = file.node.size
        if size > 0, size <= Limits.smallFile { prefetch(file, count: Int(size)) }
    }

    /// The same just before an open for reading, so that the fetch runs beside its query.
    package func prefetchIfSmall(beforeOpening inode: InodeID) {
        if table.count <= Self.prefetchedFiles { prefetcher.fetch(beforeOpening: inode) }
    }

    /// Starts to fetch small files that the caller has listed and will open next.
    package func prefetch(files inodes: [InodeID]) { prefetcher.fetch(inodes) }

    /// Follows an open for reading. If the caller walks a tree, starts to fetch its next files.
    /// `isCached` means that the kernel keeps the pages of this file.
    package func readAhead(after file: OpenFile, isCached: Bool) {
        guard file.node.size > 0 else { return }
        prefetcher.fetch(prefetcher.predict(after: file.inode, isCached: isCached))
    }
}
