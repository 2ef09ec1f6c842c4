// The coding of plain values, and `put` and `get`, which code one case of an enumeration.
//
// `put` is not specialized across modules. Messages that accompany every read, write or change of a
// name are therefore coded by hand.

extension ByteWriter {
    /// Writes the values in order.
    @_semantics("optimize.no.crossmodule")
    package mutating func put<each Value: Coded>(_ values: repeat each Value) {
        repeat (each values).encode(into: &self)
    }
    /// Writes the tag of a case, followed by its values.
    @_semantics("optimize.no.crossmodule")
    package mutating func put<each Value: Coded>(tag: UInt8, _ values: repeat each Value) {
        write(tag)
        repeat (each values).encode(into: &self)
    }
}

extension ByteReader {
    package mutating func get<Value: Coded>() throws(DecodeError) -> Value {
        try Value(from: &self)
    }
    /// Reads a list of at most `bound` elements.
    package mutating func get<Item: Coded>(atMost bound: Int) throws(DecodeError) -> [Item] {
        try readList(bound: bound, Item.init(from:))
    }
}

extension Coded where Self: FixedWidthInteger {
    package func encode(into writer: inout ByteWriter) { writer.write(self) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self = try reader.read(Self.self)
    }
}
extension Coded where Self: Identifier {
    package func encode(into writer: inout ByteWriter) { writer.write(rawValue) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self.init(rawValue: try reader.read(RawValue.self))
    }
}
extension Coded where Self: RawRepresentable & CaseIterable, RawValue == UInt8 {
    package func encode(into writer: inout ByteWriter) { writer.write(rawValue) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self = try reader.readCase("code")
    }
}

extension UInt8: Coded {}
extension UInt16: Coded {}
extension UInt32: Coded {}
extension UInt64: Coded {}
extension Attributes: Coded {}
extension FileEnd: Coded {}
extension Layout: Coded {}
extension SetNumber: Coded {}

extension Bool: Coded {
    package func encode(into writer: inout ByteWriter) { writer.write(self) }
    package init(from reader: inout ByteReader) throws(DecodeError) { self = try reader.readBool() }
}

extension String: Coded {
    package func encode(into writer: inout ByteWriter) { writer.write(self) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self = try reader.readString(bound: Limits.label)
    }
}

extension Interval: Coded {
    package func encode(into writer: inout ByteWriter) { writer.write(nanoseconds) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self.init(nanoseconds: try reader.read())
    }
}

extension ChunkID: Coded {
    package func encode(into writer: inout ByteWriter) { writer.write(self) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self = try reader.readChunk()
    }
}

extension ExtendedAttribute: Coded {
    package func encode(into writer: inout ByteWriter) { writer.put(name, value) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self.init(name: try reader.get(), value: try reader.get())
    }
}

extension Optional: Coded where Wrapped: Coded {
    package func encode(into writer: inout ByteWriter) {
        writer.writeOptional(self) { $1.encode(into: &$0) }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self = try reader.readOptional(Wrapped.init(from:))
    }
}

/// Every element takes at least one byte, so the remaining bytes bound the count.
extension Array: Coded where Element: Coded {
    package func encode(into writer: inout ByteWriter) {
        // In unspecialized code, `as?` would convert the array byte by byte.
        if Element.self == UInt8.self {
            return writer.writeBytes(unsafeBitCast(self, to: [UInt8].self))
        }
        writer.writeList(self) { $1.encode(into: &$0) }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        if Element.self == UInt8.self {
            let bytes = [UInt8](try reader.readBytes(bound: reader.remaining))
            self = unsafeBitCast(bytes, to: Self.self)
        } else {
            self = try reader.readList(bound: reader.remaining, Element.init(from:))
        }
    }
}
