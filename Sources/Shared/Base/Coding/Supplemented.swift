// Fields that were added to a type after its encoding was released.

/// A type whose own encoding omits `supplement`, so that stored records keep their bytes.
package protocol Supplemented: Hashable, Coded {
    associatedtype Supplement: Coded
    var supplement: Supplement { get set }
}

/// Encodes a value and then its supplement.
package struct WithSupplement<Value: Supplemented>: Hashable, Coded {
    package var value: Value

    package init(_ value: Value) { self.value = value }

    package func encode(into writer: inout ByteWriter) { writer.put(value, value.supplement) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        value = try reader.get()
        value.supplement = try reader.get()
    }
}
