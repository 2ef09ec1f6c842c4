// The attributes of an inode together with one of its extended attributes.

package struct Description: Hashable, Coded {
    package var attributes: Attributes
    /// Nil if the inode lacks the extended attribute, or if the client's key may not read it.
    package var value: [UInt8]?
    /// With the size, it identifies the content of a file.
    package var contentVersion: UInt32

    package init(attributes: Attributes, value: [UInt8]?, contentVersion: UInt32 = 0) {
        (self.attributes, self.value, self.contentVersion) = (attributes, value, contentVersion)
    }

    /// Whether this is a directory without entries.
    package var isEmpty: Bool { attributes.kind == .directory && attributes.size == 0 }

    package func encode(into writer: inout ByteWriter) {
        attributes.encode(into: &writer)
        writer.write((value == nil ? 0 : 1 as UInt8) | (contentVersion == 0 ? 0 : 2))
        if let value { writer.writeBytes(value) }
        if contentVersion != 0 { writer.write(contentVersion) }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        attributes = try Attributes(from: &reader)
        let fields = try reader.read(UInt8.self)
        guard fields < 4 else { throw .invalid(field: "description", value: UInt64(fields)) }
        value = fields & 1 == 0 ? nil : Array(try reader.readBytes(bound: Limits.attributeValue))
        contentVersion = fields & 2 == 0 ? 0 : try reader.read()
    }
}
