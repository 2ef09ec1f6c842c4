// Declarative coding. A type lists its fields once. Its encoder, its decoder, its row in FORMATS.md
// and the random samples of the tests all derive from that list.
//
// Each field costs a call through a closure. Messages that accompany every read, write or change of
// a name are therefore coded by hand.

package protocol Coded: Sendable {
    func encode(into writer: inout ByteWriter)
    init(from reader: inout ByteReader) throws(DecodeError)
}

/// A type whose coding derives from the list of its fields.
package protocol Listed: Coded {
    static var fields: Fields<Self> { get }
}
extension Listed {
    package func encode(into writer: inout ByteWriter) { Self.fields.write(&writer, self) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self = try Self.fields.read(&reader)
    }
}

/// The binary layout of a value. Its description uses the notation of FORMATS.md.
package indirect enum Shape: Hashable, Sendable, CustomStringConvertible {
    /// Little endian.
    case integer(bits: Int)
    /// 0 or 1.
    case flag
    /// One byte with one of these values.
    case code([UInt8])
    case text(atMost: Int)
    case list(Shape, atMost: Int)
    case optional(Shape)
    /// A sequence of fields. FORMATS.md has a row with this name.
    case row(String, [Part])
    /// Coded by hand, and described by this name.
    case other(String)

    package struct Part: Hashable, Sendable {
        package var name: String
        package var shape: Shape
    }

    package var description: String {
        switch self {
        case .integer(let bits): "\(bits)"
        case .flag: "flag"
        case .code: "8"
        case .text: "text"
        case .list(let item, _): "list of \(item)"
        case .optional(.list(let item, _)): "(list of \(item))?"
        case .optional(let value): "\(value)?"
        case .row(let name, _), .other(let name): name
        }
    }
    /// The fields of a row.
    package var parts: String {
        guard case .row(_, let parts) = self else { return description }
        return parts.map { part in
            let shape = "\(part.shape)"
            return shape == part.name ? shape : "\(part.name) (\(shape))"
        }.joined(separator: ", ")
    }
}

package struct Coder<Value>: Sendable {
    package let shape: Shape
    let write: @Sendable (inout ByteWriter, Value) -> Void
    let read: @Sendable (inout ByteReader) throws(DecodeError) -> Value
}
extension Coder where Value: FixedWidthInteger & Sendable {
    package static var integer: Coder {
        Coder(
            shape: .integer(bits: Value.bitWidth), write: { $0.write($1) },
            read: { (reader) throws(DecodeError) in try reader.read(Value.self) })
    }
}
extension Coder where Value: Identifier {
    /// The raw value of an identifier.
    package static var id: Coder { itself(.integer(bits: Value.RawValue.bitWidth)) }
}
extension Coder where Value: RawRepresentable & CaseIterable & Sendable, Value.RawValue == UInt8 {
    /// The raw value of an enumeration.
    package static var code: Coder {
        Coder(
            shape: .code(Value.allCases.map(\.rawValue)), write: { $0.write($1.rawValue) },
            read: { (reader) throws(DecodeError) in try reader.readCase("code") })
    }
}
extension Coder<CellID> {
    package static var cell: Coder {
        Coder(
            shape: .integer(bits: 128), write: { $0.write($1) },
            read: { (reader) throws(DecodeError) in try reader.readCell() })
    }
}
extension Coder<Instant> {
    package static var instant: Coder {
        Coder(
            shape: .integer(bits: 64), write: { $0.write($1.nanoseconds) },
            read: { (reader) throws(DecodeError) in Instant(nanoseconds: try reader.read()) })
    }
}
extension Timestamp: Coded {
    package func encode(into writer: inout ByteWriter) { writer.write(self) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self = try reader.readTimestamp()
    }
}
extension Coder<Bool> {
    package static var flag: Coder { itself(.flag) }
}
extension Coder<String> {
    /// `bound` counts bytes of UTF-8.
    package static func text(atMost bound: Int) -> Coder {
        Coder(
            shape: .text(atMost: bound), write: { $0.write($1) },
            read: { (reader) throws(DecodeError) in try reader.readString(bound: bound) })
    }
}
extension Coder where Value: Coded {
    /// `name` is the entry of FORMATS.md that describes the value.
    package static func other(_ name: String) -> Coder { itself(.other(name)) }
    fileprivate static func itself(_ shape: Shape) -> Coder {
        Coder(
            shape: shape, write: { $1.encode(into: &$0) },
            read: { (reader) throws(DecodeError) in try Value(from: &reader) })
    }
}
extension Coder where Value: Listed {
    package static var row: Coder { itself(Value.fields.shape) }
}
extension Coder {
    package static func list<Item>(
        _ item: Coder<Item>, atMost bound: Int
    ) -> Coder where Value == [Item] {
        Coder(
            shape: .list(item.shape, atMost: bound), write: { $0.writeList($1, item.write) },
            read: { (reader) throws(DecodeError) in
                try reader.readList(bound: bound, item.read)
            })
    }
    package static func optional<Wrapped>(
        _ value: Coder<Wrapped>
    ) -> Coder where Value == Wrapped? {
        Coder(
            shape: .optional(value.shape), write: { $0.writeOptional($1, value.write) },
            read: { (reader) throws(DecodeError) in try reader.readOptional(value.read) })
    }
}

package struct Field<Owner, Value>: Sendable {
    let name: String
    let value: @Sendable (Owner) -> Value
    let coder: Coder<Value>

    /// `name` is the field's name in FORMATS.md.
    package init(
        _ name: String, _ value: @escaping @Sendable (Owner) -> Value, _ coder: Coder<Value>
    ) {
        self.name = name
        self.value = value
        self.coder = coder
    }
}
/// Fields without a name, for a type that has no row of its own in FORMATS.md.
extension Field where Value: Coded {
    package init(_ value: @escaping @Sendable (Owner) -> Value, _ coder: Coder<Value>? = nil) {
        self.init("", value, coder ?? .other(""))
    }
    package init<Item: Coded>(_ value: @escaping @Sendable (Owner) -> Value, atMost bound: Int)
    where Value == [Item] { self.init("", value, .list(.other(""), atMost: bound)) }
}

/// The fields of a type, in the order in which they are written.
package struct Fields<Owner>: Sendable {
    package let shape: Shape
    fileprivate let write: @Sendable (inout ByteWriter, Owner) -> Void
    fileprivate let read: @Sendable (inout ByteReader) throws(DecodeError) -> Owner

    /// The fields of a type that has no row of its own in FORMATS.md.
    @_semantics("optimize.no.crossmodule")
    package init<each Value>(
        _ make: @escaping @Sendable (repeat each Value) -> Owner,
        _ fields: repeat Field<Owner, each Value>
    ) { self.init("", make, repeat each fields) }

    /// `make` gets the values in the same order.
    @_semantics("optimize.no.crossmodule")
    package init<each Value>(
        _ name: String, _ make: @escaping @Sendable (repeat each Value) -> Owner,
        _ fields: repeat Field<Owner, each Value>
    ) {
        // The closures capture only functions. Using a `Field` or a `Coder` in them would look up
        // its type metadata on every call, which takes ten times as long as the coding.
        func writer<Item>(
            of field: Field<Owner, Item>
        ) -> @Sendable (inout ByteWriter, Owner) -> Void {
            { [value = field.value, write = field.coder.write] in write(&$0, value($1)) }
        }
        func reader<each Item>(
            _ make: @escaping @Sendable (repeat each Item) -> Owner,
            _ reads: repeat @escaping @Sendable (inout ByteReader) throws(DecodeError) -> each Item
        ) -> @Sendable (inout ByteReader) throws(DecodeError) -> Owner {
            { (reader) throws(DecodeError) in make(repeat try (each reads)(&reader)) }
        }
        var writers: [@Sendable (inout ByteWriter, Owner) -> Void] = []
        repeat writers.append(writer(of: each fields))
        write = { [writers] writer, owner in for write in writers { write(&writer, owner) } }
        read = reader(make, repeat (each fields).coder.read)
        var parts: [Shape.Part] = []
        repeat parts.append(
            Shape.Part(name: (each fields).name, shape: (each fields).coder.shape))
        shape = .row(name, parts)
    }
}
