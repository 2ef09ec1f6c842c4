// Path resolution, for callers without a kernel in front of them.

package import Base

extension FileSystem {
    /// The limit on symbolic links in one path, as in Linux.
    private static let linksPerPath = 40

    /// Resolves an absolute path. Errors: notFound, notDirectory, loop, nameTooLong.
    package func resolve(
        _ path: [UInt8], followLast: Bool, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> Attributes {
        var rest = Self.components(path)
        /// The inodes from the root to the current position.
        var trail = [try attributes(.root, cancellation)]
        var links = 0
        while let name = rest.popLast() {
            guard trail[trail.count - 1].kind == .directory else { throw .notDirectory }
            if name == [UInt8(ascii: ".")] { continue }
            if name == Array("..".utf8) {
                if trail.count > 1 { trail.removeLast() }
                continue
            }
            let found = try lookup(trail[trail.count - 1].inode, name, cancellation)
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

    /// The components of a path, last first. A trailing slash requires a directory.
    private static func components(_ path: [UInt8]) -> [[UInt8]] {
        let slash = UInt8(ascii: "/")
        let names = path.split(separator: slash).map(Array.init)
        let mustBeDirectory = path.last == slash && !names.isEmpty
        return (mustBeDirectory ? names + [[UInt8(ascii: ".")]] : names).reversed()
    }
}
