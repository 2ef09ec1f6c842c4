// The attributes of an inode together with one of its extended attributes.

package struct Description: Hashable, Coded {
    package var attributes: Attributes
    /// Nil if the inode lacks the extended attribute, or if the client's key may not read it.
    package var value: [UInt8]?

    package init(attributes: Attributes, value: [UInt8]?) {
        (self.attributes, self.value) = (attributes, value)
    }

    /// Whether this is a directory without entries.
    package var isEmpty: Bool { attributes.kind == .directory && attributes.size == 0 }

    package func encode(into writer: inout ByteWriter) {
        attributes.encode(into: &writer)
        writer.writeOptional(value) { $0.writeBytes($1) }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        attributes = try Attributes(from: &reader)
        value = try reader.readOptional { (reader) throws(DecodeError) in
            Array(try reader.readBytes(bound: Limits.attributeValue))
        }
    }
}
