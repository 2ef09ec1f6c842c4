// The totals of a directory tree (Q5), and the pages in which a client reads them.

/// A directory and everything below it. The arithmetic wraps, so a value can also be a difference.
///
/// A file with links in several directories counts in the one with the lowest number.
package struct DirectoryTotals: Hashable, Coded {
    /// The lengths of all inodes but directories.
    package var bytes: UInt64
    package var files: UInt64
    package var directories: UInt64
    /// For each file, the directories that have a link of it but do not count it.
    package var links: UInt64
    /// No inode has a later ctime.
    package var changed: Timestamp

    package init(
        bytes: UInt64 = 0, files: UInt64 = 0, directories: UInt64 = 0, links: UInt64 = 0,
        changed: Timestamp = .zero
    ) {
        (self.bytes, self.files, self.directories) = (bytes, files, directories)
        (self.links, self.changed) = (links, changed)
    }
    /// One inode without its entries.
    package init(_ object: Attributes) {
        if object.kind == .directory {
            self.init(directories: 1, changed: object.changed)
        } else {
            self.init(bytes: object.size, files: 1, changed: object.changed)
        }
    }

    /// The difference that takes this value away. It leaves the newest change alone.
    package var negated: DirectoryTotals {
        DirectoryTotals(
            bytes: 0 &- bytes, files: 0 &- files, directories: 0 &- directories, links: 0 &- links)
    }
    package static func + (left: Self, right: Self) -> Self {
        DirectoryTotals(
            bytes: left.bytes &+ right.bytes, files: left.files &+ right.files,
            directories: left.directories &+ right.directories, links: left.links &+ right.links,
            changed: max(left.changed, right.changed))
    }
    package static func += (left: inout Self, right: Self) { left = left + right }

    package func encode(into writer: inout ByteWriter) {
        for count in [bytes, files, directories, links] { writer.writeVarint(count) }
        writer.write(changed)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            bytes: reader.readVarint(), files: reader.readVarint(),
            directories: reader.readVarint(), links: reader.readVarint(),
            changed: reader.readTimestamp())
    }
}

/// The totals of a directory, and a page of the entries that lead to further totals.
package struct TotalsPage: Hashable, Listed {
    package struct Subdirectory: Hashable, Listed {
        package var name: [UInt8]
        package var inode: InodeID
        /// Nil if the caller may not read it, and in a snapshot.
        package var totals: DirectoryTotals?

        package init(name: [UInt8], inode: InodeID, totals: DirectoryTotals?) {
            (self.name, self.inode, self.totals) = (name, inode, totals)
        }
        package static let fields = Fields(
            Self.init, Field(\.name), Field(\.inode), Field(\.totals))
    }
    /// A file that has a link in the directory, but counts elsewhere.
    package struct Link: Hashable, Listed {
        package var inode: InodeID
        package var totals: DirectoryTotals
        /// The innermost directory above the link whose totals include the file, if there is one.
        package var countedIn: InodeID?

        package init(inode: InodeID, totals: DirectoryTotals, countedIn: InodeID?) {
            (self.inode, self.totals, self.countedIn) = (inode, totals, countedIn)
        }
        package static let fields = Fields(
            Self.init, Field(\.inode), Field(\.totals), Field(\.countedIn))
    }

    /// A snapshot keeps no totals. There, this is the sum of the page's files with one link, and
    /// on the first page also of the directory itself.
    package var totals: DirectoryTotals
    package var subdirectories: [Subdirectory]
    package var links: [Link]
    package var next: UInt64?

    package init(
        totals: DirectoryTotals, subdirectories: [Subdirectory] = [], links: [Link] = [],
        next: UInt64? = nil
    ) {
        (self.totals, self.subdirectories) = (totals, subdirectories)
        (self.links, self.next) = (links, next)
    }
    /// Adds an entry of a directory that keeps no totals.
    package mutating func add(_ entry: DirectoryEntry) {
        guard let object = entry.attributes else { return }
        if object.kind == .directory {
            subdirectories.append(Subdirectory(name: entry.name, inode: entry.inode, totals: nil))
        } else if object.links > 1 {
            links.append(Link(inode: entry.inode, totals: DirectoryTotals(object), countedIn: nil))
        } else {
            totals += DirectoryTotals(object)
        }
    }
    package static let fields = Fields(
        Self.init, Field(\.totals), Field(\.subdirectories), Field(\.links), Field(\.next))
}
