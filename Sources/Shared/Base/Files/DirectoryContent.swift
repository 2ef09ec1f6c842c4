// The content of an existing directory, which a client receives with its delegation (K1).

/// A directory entry with all metadata of its inode.
package struct KnownName: Hashable, Sendable {
    /// It includes the attributes.
    package var entry: DirectoryEntry
    /// For a file, its truncation number and the location of its first chunk.
    package var layout: Layout?
    /// The target of a symbolic link.
    package var target: [UInt8]
    package var extended: [ExtendedAttribute]

    package init(
        entry: DirectoryEntry, layout: Layout?, target: [UInt8], extended: [ExtendedAttribute]
    ) {
        self.entry = entry
        self.layout = layout
        self.target = target
        self.extended = extended
    }
    /// The approximate encoded size.
    package var weight: Int {
        200 + entry.name.count + target.count
            + extended.reduce(0) { $0 + 8 + $1.name.count + $1.value.count }
    }
    fileprivate func encode(into writer: inout ByteWriter) {
        entry.encode(into: &writer)
        writer.writeOptional(layout) { $1.encode(into: &$0) }
        writer.writeBytes(target)
        writer.write(extended)
    }
    fileprivate init(from reader: inout ByteReader) throws(DecodeError) {
        entry = try DirectoryEntry(from: &reader)
        layout = try reader.readOptional(Layout.init(from:))
        target = Array(try reader.readBytes(bound: Limits.symlinkTarget))
        extended = try reader.readAttributes()
    }
}

package struct ExtendedAttribute: Hashable, Sendable {
    package var name: [UInt8]
    package var value: [UInt8]
    /// The name of the attribute that holds a program's capabilities.
    package static let capability = Array("security.capability".utf8)
    /// The name of the attribute that describes an S3 object, and the first bytes of its value.
    package static let object = Array("user.martlet.s3".utf8)
    package static let (objectTag, rewrittenObjectTag): (UInt8, UInt8) = (2, 6)
    /// The names of an S3 bucket's public policy and lifecycle rules begin with this.
    package static let bucketRulePrefix = Array("security.martlet.s3.".utf8)

    package init(name: [UInt8], value: [UInt8]) {
        self.name = name
        self.value = value
    }

    /// The attribute for a copy of its file. A copy keeps the size and the mtime, but not the flag
    /// `rewritten`. The attribute of an S3 object therefore records that flag (G15).
    package func forCopy(of file: Attributes) -> ExtendedAttribute {
        guard file.flags.contains(.rewritten), name == Self.object, value.first == Self.objectTag
        else { return self }
        return ExtendedAttribute(name: name, value: [Self.rewrittenObjectTag] + value.dropFirst())
    }
}

extension ByteWriter {
    fileprivate mutating func write(_ attributes: [ExtendedAttribute]) {
        writeList(attributes) {
            $0.writeBytes($1.name)
            $0.writeBytes($1.value)
        }
    }
}
extension ByteReader {
    package mutating func readAttributes() throws(DecodeError) -> [ExtendedAttribute] {
        try readList(bound: Limits.attributesPerInode) { (reader) throws(DecodeError) in
            ExtendedAttribute(
                name: Array(try reader.readBytes(bound: Limits.attributeName)),
                value: Array(try reader.readBytes(bound: Limits.attributeValue)))
        }
    }
}

/// A page of a directory's names.
package struct DirectoryContent: Hashable, Sendable {
    package var names: [KnownName]
    /// This is the last page.
    package var atEnd: Bool
    /// The cookie for the directory's next new entry.
    package var nextCookie: UInt64
    /// The directory's own extended attributes.
    package var extended: [ExtendedAttribute]

    package init(
        names: [KnownName], atEnd: Bool, nextCookie: UInt64, extended: [ExtendedAttribute]
    ) {
        self.names = names
        self.atEnd = atEnd
        self.nextCookie = nextCookie
        self.extended = extended
    }
    /// An upper bound of its encoded size.
    package var weight: Int {
        names.reduce(extended.reduce(0) { $0 + 8 + $1.name.count + $1.value.count }) {
            $0 + $1.weight
        }
    }

    package func encode(into writer: inout ByteWriter) {
        writer.writeList(names) { $1.encode(into: &$0) }
        writer.write(atEnd)
        writer.write(nextCookie)
        writer.write(extended)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        names = try reader.readList(bound: Limits.directoryPage, KnownName.init(from:))
        atEnd = try reader.readBool()
        nextCookie = try reader.read()
        extended = try reader.readAttributes()
    }
}
