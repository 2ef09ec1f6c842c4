// Paths in the cell: validation and resolution.

package import Base
package import Client
package import ClientSessions
import Glibc

/// An absolute path in the cell.
package struct RemotePath: Sendable {
    /// The bytes as the caller gave them.
    package let given: [UInt8]
    /// For messages, tables and JSON.
    package var text: String { given.name }
    /// In the form that `Cell` takes.
    package var argument: String { given.text }
    /// The components, without empty ones and ".".
    package let names: [[UInt8]]
    /// The path ends in a slash, so it must name a directory.
    package let meansDirectory: Bool

    /// Validates a path.
    package init(_ argument: String) throws(MartletError) {
        let bytes = argument.pathBytes
        given = bytes
        guard bytes.first == UInt8(ascii: "/") else {
            throw MartletError(
                .usage,
                "'\(bytes.name)' is not an absolute path; paths in the cell begin with '/'")
        }
        guard !bytes.contains(0) else {
            throw MartletError(.usage, "'\(bytes.name)': a path must not contain a zero byte")
        }
        names = bytes.pathNames.filter { $0 != [UInt8(ascii: ".")] }
        guard !names.contains([UInt8(ascii: "."), UInt8(ascii: ".")]) else {
            throw MartletError(
                .usage, "'\(bytes.name)': '..' is not allowed in a path in the cell")
        }
        if let long = names.first(where: { $0.count > Limits.nameLength }) {
            throw MartletError(
                .failed,
                "'\(long.name)': the name is too long; the limit is \(Limits.nameLength) bytes, "
                    + "it has \(long.count)", errno: FileError.nameTooLong.errno)
        }
        meansDirectory = bytes.last == UInt8(ascii: "/") || names.isEmpty
    }
    /// The path with these components.
    package init(names: [[UInt8]]) {
        self.names = names
        given = Self.path(names)
        meansDirectory = names.isEmpty
    }

    package var name: [UInt8] { names.last ?? [] }
    /// Refuses to remove or to rename a directory through its entry ".", as POSIX does.
    package func requireOwnName() throws(MartletError) {
        guard given.endsInDot else { return }
        throw MartletError(
            .usage, "\(text): cannot remove or move '.'; name the directory", errno: EINVAL)
    }
    /// The path of an entry of this directory.
    package func appending(_ name: [UInt8]) -> RemotePath { RemotePath(names: names + [name]) }

    /// The normalized path. It keeps a final slash.
    package var bytes: [UInt8] {
        let path = Self.path(names)
        return meansDirectory ? path.appending([]) : path
    }
    private static func path(_ names: some Collection<[UInt8]>) -> [UInt8] {
        [UInt8(ascii: "/")] + names.joined(separator: [UInt8(ascii: "/")])
    }

    /// The object at this path. A symbolic link in the last component is followed if `followLast`.
    func resolve(
        as caller: CallerContext, followLast: Bool = true
    ) throws(MartletError) -> Attributes {
        try attempt(text) { () throws(FileError) in
            try caller.resolve(bytes, followLast: followLast)
        }
    }

    /// Like `resolve`, but nil if the path does not exist.
    func resolveIfPresent(
        as caller: CallerContext, followLast: Bool = true
    ) throws(MartletError) -> Attributes? {
        do throws(FileError) {
            return try caller.resolve(bytes, followLast: followLast)
        } catch {
            if error == .notFound { return nil }
            throw MartletError(file: error, text)
        }
    }

    /// The parent directory. Fails for the root.
    func resolveParent(as caller: CallerContext) throws(MartletError) -> Attributes {
        guard !names.isEmpty else {
            throw MartletError(.refusedAsUnsafe, "'/' cannot be created, moved or removed")
        }
        let parent = try attempt("the parent directory of \(text)") { () throws(FileError) in
            try caller.resolve(Self.path(names.dropLast()), followLast: true)
        }
        guard parent.kind == .directory else {
            throw MartletError(file: .notDirectory, "the parent directory of \(text)")
        }
        return parent
    }

    /// The object that the last component names, not following a symbolic link, and its parent.
    /// With a final slash the object must be a directory.
    func entry(
        as caller: CallerContext
    ) throws(MartletError) -> (parent: InodeID, found: Attributes) {
        try requireOwnName()
        let parent = try resolveParent(as: caller).inode
        let found = try attempt(text) { () throws(FileError) in
            guard let found = try caller.find(name, in: parent) else { throw .notFound }
            if meansDirectory, found.kind != .directory { throw .notDirectory }
            return found
        }
        return (parent, found)
    }

    /// The directory entry that a write to this path uses; it need not exist. With `followLast`, a
    /// symbolic link in the last component is followed. `parent` saves a lookup.
    func place(
        as caller: CallerContext, below parent: InodeID? = nil, followLast: Bool
    ) throws(MartletError) -> RemotePlace {
        var path = self
        var parent = if let parent { parent } else { try resolveParent(as: caller).inode }
        for _ in 0..<FileSystem.linksPerPath {
            let found = try attempt(text) { () throws(FileError) in
                try caller.find(path.name, in: parent)
            }
            guard let found, found.kind == .symlink, followLast else {
                return RemotePlace(parent: parent, name: path.name, existing: found)
            }
            let target = try attempt(text) { () throws(FileError) in
                try caller.fileSystem.readLink(found.inode)
            }
            // The parent is resolved by the cell, because ".." in the target cannot be removed
            // textually.
            let isAbsolute = target.first == UInt8(ascii: "/")
            let way = isAbsolute ? target : Self.path(path.names.dropLast()).appending(target)
            parent = try attempt("the parent directory of \(text)") { () throws(FileError) in
                try caller.resolve(way.directoryPart, followLast: true).inode
            }
            path = RemotePath(names: way.pathNames)
            if ["", ".", ".."].contains(path.name.text) {
                throw MartletError(file: .isDirectory, text)
            }
        }
        throw MartletError(file: .loop, text)
    }
}

/// A name in a directory of the cell.
struct RemotePlace: Sendable {
    var parent: InodeID
    var name: [UInt8]
    /// The object that currently has the name.
    var existing: Attributes?
}

extension FileSystem {
    /// Calls `body` with each entry of a directory, page by page. It also fetches the attributes
    /// of directories that are delegated to another client, which recalls them.
    package func forEachEntry(
        of directory: InodeID, atMost most: Int = .max, _ cancellation: Cancellation? = nil,
        _ body: (DirectoryEntry) throws(FileError) -> Void
    ) throws(FileError) {
        var cookie: UInt64 = 0
        var count = 0
        while true {
            let page = try readDirectory(
                directory, after: cookie, limit: Limits.directoryPage,
                withAttributes: true, cancellation)
            for var entry in page.entries {
                if count == most { return }
                count += 1
                if entry.attributes == nil {
                    do throws(FileError) {
                        entry.attributes = try attributes(entry.inode, cancellation)
                    } catch {
                        // The entry has been removed since the page was read.
                        guard error == .stale else { throw error }
                        continue
                    }
                }
                try body(entry)
            }
            guard !page.atEnd, let last = page.entries.last else { return }
            cookie = last.cookie
        }
    }
}
