// Paths in the cell as commands get them.

package import Base
package import Client

/// An absolute path in the cell.
package struct RemotePath {
    /// As it was given.
    package let given: [UInt8]
    /// For messages, tables and JSON.
    package var text: String { given.name }
    /// Its components, without empty ones and ".".
    package let names: [[UInt8]]
    /// It ends in a slash: a directory is meant.
    package let meansDirectory: Bool

    /// A path as it was given.
    package init(_ argument: String) throws(MartletError) {
        let bytes = argument.pathBytes
        given = bytes
        guard bytes.first == UInt8(ascii: "/") else {
            throw MartletError(
                .usage,
                "'\(bytes.name)' is not an absolute path of the cell (it must begin with '/')")
        }
        names = bytes.split(separator: UInt8(ascii: "/")).map(Array.init)
            .filter { $0 != [UInt8(ascii: ".")] }
        guard !names.contains([UInt8(ascii: "."), UInt8(ascii: ".")]) else {
            throw MartletError(
                .usage, "'\(bytes.name)': '..' is not allowed in a path of the cell")
        }
        if let long = names.first(where: { $0.count > Limits.nameLength }) {
            throw MartletError(
                .failed,
                "'\(long.name)': a name has at most \(Limits.nameLength) bytes, not "
                    + "\(long.count)")
        }
        meansDirectory = bytes.last == UInt8(ascii: "/") || names.isEmpty
    }
    /// The path of these names.
    package init(names: [[UInt8]]) {
        self.names = names
        given = Self.path(names)
        meansDirectory = names.isEmpty
    }

    package var name: [UInt8] { names.last ?? [] }
    /// What is below this directory.
    package func appending(_ name: [UInt8]) -> RemotePath { RemotePath(names: names + [name]) }

    /// A slash at the end asks for a directory.
    private var bytes: [UInt8] {
        let path = Self.path(names)
        return meansDirectory ? path.appending([]) : path
    }
    private static func path(_ names: some Collection<[UInt8]>) -> [UInt8] {
        names.isEmpty ? [UInt8(ascii: "/")] : names.reduce(into: []) { $0 = $0.appending($1) }
    }

    /// The object itself; symbolic links on the way are followed, the last one if `followLast`.
    package func resolve(
        in fileSystem: FileSystem, followLast: Bool = true
    ) throws(MartletError) -> Attributes {
        try attempt(text) { () throws(FileError) in
            try fileSystem.resolve(bytes, followLast: followLast)
        }
    }

    /// The same, or nil if it is not there.
    package func resolveIfThere(
        in fileSystem: FileSystem, followLast: Bool = true
    ) throws(MartletError) -> Attributes? {
        do throws(FileError) {
            return try fileSystem.resolve(bytes, followLast: followLast)
        } catch {
            if error == .notFound { return nil }
            throw MartletError(file: error, text)
        }
    }

    /// The directory that holds the last name, which the root has not.
    package func resolveParent(in fileSystem: FileSystem) throws(MartletError) -> Attributes {
        guard !names.isEmpty else {
            throw MartletError(.refusedAsUnsafe, "'/' can't be made, moved or removed")
        }
        let parent = try attempt("the directory of \(text)") { () throws(FileError) in
            try fileSystem.resolve(Self.path(names.dropLast()), followLast: true)
        }
        guard parent.kind == .directory else {
            throw MartletError(file: .notDirectory, "the directory of \(text)")
        }
        return parent
    }

    /// What has the last name, a symbolic link too, and the directory that holds it: for commands
    /// that move or remove names. With a slash at the end it must be a directory.
    package func entry(
        in fileSystem: FileSystem
    ) throws(MartletError) -> (parent: InodeID, found: Attributes) {
        let parent = try resolveParent(in: fileSystem).inode
        let found = try attempt(text) { () throws(FileError) in
            let found = try fileSystem.lookup(parent, name)
            if meansDirectory, found.kind != .directory { throw .notDirectory }
            return found
        }
        return (parent, found)
    }

    /// Where an object written to this path belongs: if the last name is a symbolic link, with
    /// `followLast` where that leads. It need not be there. `parent`: its directory, if known.
    package func place(
        in fileSystem: FileSystem, below parent: InodeID? = nil, followLast: Bool
    ) throws(MartletError) -> RemotePlace {
        var path = self
        var parent = if let parent { parent } else { try resolveParent(in: fileSystem).inode }
        for _ in 0..<Self.linksPerPath {
            let found = try attempt(text) { () throws(FileError) -> Attributes? in
                do throws(FileError) {
                    return try fileSystem.lookup(parent, path.name)
                } catch {
                    if error == .notFound { return nil }
                    throw error
                }
            }
            guard let found, found.kind == .symlink, followLast else {
                return RemotePlace(parent: parent, name: path.name, existing: found)
            }
            let target = try attempt(text) { () throws(FileError) in
                try fileSystem.readLink(found.inode)
            }
            // ".." is where the directory is, which only its inode tells.
            let isAbsolute = target.first == UInt8(ascii: "/")
            let way = isAbsolute ? target : Self.path(path.names.dropLast()).appending(target)
            parent = try attempt("the directory of \(text)") { () throws(FileError) in
                try fileSystem.resolve(way.directoryPart, followLast: true).inode
            }
            path = RemotePath(names: way.split(separator: UInt8(ascii: "/")).map(Array.init))
        }
        throw MartletError(file: .loop, text)
    }
    /// Symbolic links on the way of one path, as Linux has it.
    private static let linksPerPath = 40
}

/// A name in a directory of the cell.
package struct RemotePlace: Sendable {
    package var parent: InodeID
    package var name: [UInt8]
    /// What has the name now.
    package var existing: Attributes?

    package init(parent: InodeID, name: [UInt8], existing: Attributes? = nil) {
        (self.parent, self.name, self.existing) = (parent, name, existing)
    }
}

extension FileSystem {
    /// Calls `body` with each name of a directory, in pages. With attributes, of those too that
    /// another client has for itself and has to give back first.
    package func forEachEntry(
        of directory: InodeID, withAttributes: Bool = true, atMost most: Int = .max,
        _ cancellation: Cancellation? = nil,
        _ body: (DirectoryEntry) throws(FileError) -> Void
    ) throws(FileError) {
        var cookie: UInt64 = 0
        var count = 0
        while true {
            let page = try readDirectory(
                directory, after: cookie, limit: Limits.directoryPage,
                withAttributes: withAttributes, cancellation)
            for var entry in page.entries {
                if count == most { return }
                count += 1
                if withAttributes, entry.attributes == nil {
                    do throws(FileError) {
                        entry.attributes = try attributes(entry.inode, cancellation)
                    } catch {
                        // Removed meanwhile.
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
