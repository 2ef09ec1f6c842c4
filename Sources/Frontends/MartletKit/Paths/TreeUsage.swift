// The total size of a directory tree.

import Base

/// A file with several hard links counts once.
package struct TreeUsage {
    package private(set) var bytes: UInt64 = 0
    package private(set) var files: UInt64 = 0
    package private(set) var directories: UInt64 = 0

    init(_ root: Attributes, _ caller: CallerContext) throws(FileError) {
        var pending: [Attributes] = []
        var seen: Set<InodeID> = []
        func add(_ attributes: Attributes) {
            if attributes.kind == .directory {
                directories += 1
                pending.append(attributes)
            } else if attributes.links <= 1 || seen.insert(attributes.inode).inserted {
                files += 1
                bytes += attributes.size
            }
        }
        add(root)
        while let next = pending.popLast() {
            do throws(FileError) {
                try caller.requireReading(next)
                try caller.fileSystem.forEachEntry(of: next.inode) { entry in
                    if let attributes = entry.attributes { add(attributes) }
                }
            } catch {
                // The directory may have been removed during the walk.
                if error != .notFound && error != .stale { throw error }
            }
        }
    }
}
