// Path resolution, for callers without a kernel in front of them.

package import Base
package import ClientSessions

extension FileSystem {
    /// The limit on symbolic links in one path, as in Linux.
    package static let linksPerPath = 40

    /// Resolves an absolute path. `willSearch` can refuse each directory in which a name is looked
    /// up. Errors: notFound, notDirectory, loop, nameTooLong.
    package func resolve(
        _ path: [UInt8], followLast: Bool, _ cancellation: Cancellation? = nil,
        willSearch: (Attributes) throws(FileError) -> Void = { _ in }
    ) throws(FileError) -> Attributes {
        var rest = Self.components(path)
        /// The inodes from the root to the current position.
        var trail = [try attributes(.root, cancellation)]
        var links = 0
        while let name = rest.popLast() {
            let directory = trail[trail.count - 1]
            guard directory.kind == .directory else { throw .notDirectory }
            if name.isEmpty { continue }
            try willSearch(directory)
            if name == [UInt8(ascii: ".")] { continue }
            if name == Array("..".utf8) {
                if trail.count > 1 { trail.removeLast() }
                continue
            }
            let found = try lookup(directory.inode, name, cancellation)
            guard found.kind == .symlink, !rest.isEmpty || followLast else {
                trail.append(found)
                continue
            }
            links += 1
            if links > Self.linksPerPath { throw .loop }
            let target = try readLink(found.inode, cancellation)
            if target.first == UInt8(ascii: "/") { trail.removeLast(trail.count - 1) }
            rest += Self.components(target)
        }
        return trail[trail.count - 1]
    }
    /// Resolves an absolute path given as a string.
    package func resolve(
        _ path: String, followLast: Bool, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> Attributes {
        try resolve(Array(path.utf8), followLast: followLast, cancellation)
    }

    /// The components of a path, last first. An empty one stands for a trailing slash, which
    /// requires a directory but no permission to search it.
    private static func components(_ path: [UInt8]) -> [[UInt8]] {
        let slash = UInt8(ascii: "/")
        return (path.last == slash ? [[]] : [])
            + path.split(separator: slash).reversed().map(Array.init)
    }
}
