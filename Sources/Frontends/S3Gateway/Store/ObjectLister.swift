// Lists the keys of a bucket in byte order.
//
// Names are visited in their own order. A directory waits on a stack until the names have passed
// its key, which ends in a slash. Kinds come from `describe`, so the cached names need none.

import Base
import MartletKit
package import S3Protocol

extension ObjectStore {
    /// Fills a page. It omits the directories below the prefix that the caller may not list. A file
    /// that the caller may not read has no digests, and an anonymous caller does not see it.
    package func list(_ bucket: [UInt8], _ page: ListingPage<ObjectInfo>) throws
        -> ListingPage<ObjectInfo>
    {
        var key = Array(page.prefix[..<((page.prefix.lastIndex(of: .slash) ?? -1) + 1)])
        if let own = scope.keyPrefix, own.starts(with: page.prefix) {
            key = own
        } else if key.isEmpty, scope.prefix != nil {
            throw Self.outsideKey
        }
        guard let path = try? ObjectPath(ObjectAddress(bucket: bucket, key: key)) else {
            // No key has this prefix, but the bucket must exist.
            _ = try self.bucket(bucket)
            return page
        }
        guard let directory = try locate(path).target, directory.attributes.kind == .directory
        else { return page }
        try require([.read, .search], on: directory, isInBucket: !path.names.isEmpty)
        var lister = ObjectLister(store: self, page: page)
        try lister.visit(directory, key: key)
        return lister.page
    }
}

private struct ObjectLister {
    /// The first batch of a directory, and the batch after a common prefix has skipped names.
    private static let (firstBatch, batchAfterSkip) = (128, 4)

    let store: ObjectStore
    var page: ListingPage<ObjectInfo>

    /// `key` ends in a slash, or is empty for the bucket.
    mutating func visit(_ directory: Description, key: [UInt8]) throws {
        guard page.wants(keysBelow: key), key.count <= S3Limits.key,
            !(directory.isEmpty && directory.isImplicitDirectory)
        else { return }
        if page.commonPrefix(of: key) != nil { return page.add(key, nil) }
        if !key.isEmpty, let object = ObjectInfo(directory) { page.add(key, object) }
        guard !directory.isEmpty, !page.isDone else { return }
        do {
            try visitEntries(of: directory.attributes.inode, key: key)
        } catch FileError.stale, FileError.notFound {
            // The directory has been removed meanwhile.
        } catch FileError.accessDenied where key.count > page.prefix.count {
            // The keys of this directory do not exist for the caller.
        }
    }

    private mutating func visitEntries(of directory: InodeID, key path: [UInt8]) throws {
        let prefix = Array(page.prefix.dropFirst(path.count))
        var waiting: [(key: [UInt8], directory: Description)] = []
        var sorted: SortedNames?
        /// All names before this one have been visited.
        var position: [UInt8] = []
        var batch = Self.firstBatch
        while page.wants(keysBelow: path) {
            var (names, first) = page.names(in: path)
            names.removeAll { $0.lexicographicallyPrecedes(position) || !$0.starts(with: prefix) }
            if !position.lexicographicallyPrecedes(first) {
                first = position
            } else if !position.isEmpty {
                batch = Self.batchAfterSkip
            }
            if sorted?.covers(first) != true {
                sorted = try store.names.names(of: directory, from: first, in: store)
            }
            let found = sorted?.names(from: first, prefix: prefix, count: batch) ?? []
            names = (names + found).filter(ObjectPath.isVisible)
            let descriptions = try store.describe(names, in: directory)
            store.names.noteMissing(descriptions.count { $0 == nil }, in: directory, of: store)
            let closed = try store.closed(among: names, descriptions, in: directory)
            for case (let name, let entry?) in zip(names, descriptions) where !page.isDone {
                let (key, isClosed) = (path + name, closed.contains(name))
                while let next = waiting.last, next.key.lexicographicallyPrecedes(key) {
                    try visit(waiting.removeLast().directory, key: next.key)
                }
                if entry.attributes.kind == .directory {
                    if !isClosed { waiting.append((key + [.slash], entry)) }
                } else if key.count <= S3Limits.key, let object = ObjectInfo(entry),
                    !(isClosed && store.isAnonymous)
                {
                    page.add(key, isClosed ? object.withoutDigests : object)
                }
            }
            if found.count == batch, let last = found.last {
                position = last + [0]
            } else if let end = sorted?.end, end.starts(with: prefix) {
                position = end
            } else {
                break
            }
            batch = min(2 * batch, max(page.room, Self.firstBatch), S3Limits.page)
        }
        for next in waiting.reversed() { try visit(next.directory, key: next.key) }
    }
}
