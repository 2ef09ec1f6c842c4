// The values that lists and tables can move to a temporary file, and how they are read back.

package import Base

package protocol Spillable: Coded {
    /// An estimate of the memory that the value's arrays occupy.
    var heapBytes: Int { get }
}

extension Spillable {
    package var heapBytes: Int { 0 }
    /// Includes the spare capacity of a growing collection.
    var footprint: Int { 2 * MemoryLayout<Self>.stride + heapBytes }
}

extension Bool: Spillable {}
extension InodeID: Spillable {}
extension VolumeID: Spillable {}
extension UInt64: Spillable {}
extension Attributes: Spillable {}
extension [UInt8]: Spillable {
    /// The real capacity depends on the allocator, and would make batch sizes differ between runs.
    package var heapBytes: Int { isEmpty ? 0 : 48 + count }
}
extension NamePlace: Spillable {
    package var heapBytes: Int { name.heapBytes }
}
extension NameChange: Spillable {
    package var heapBytes: Int { place.heapBytes }
}
extension CloneItem: Spillable {
    package var heapBytes: Int { name.heapBytes }
}

/// A value that belongs to an inode.
package struct InodeValue<Value: Spillable>: Spillable {
    package let id: InodeID
    package let value: Value

    package init(_ id: InodeID, _ value: Value) { (self.id, self.value) = (id, value) }

    package var heapBytes: Int { value.heapBytes }
    package func encode(into writer: inout ByteWriter) {
        writer.write(id)
        value.encode(into: &writer)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(reader.read(InodeID.self), Value(from: &reader))
    }
}

/// A list or a table. It must not change while it is read, and is unusable after an I/O error.
package protocol SpillSequence {
    associatedtype Element: Spillable

    var space: SpillSpace { get }
    /// A function that returns the elements in order, and then always nil.
    func reader() -> () throws -> Element?
}

extension SpillSequence {
    package func scan(_ body: (Element) throws -> Void) throws {
        let next = reader()
        while let element = try next() { try body(element) }
    }

    /// Passes the elements in batches that are large enough for parallel requests.
    package func scanBatches(_ body: ([Element]) throws -> Void) throws {
        try scanBatches(bytes: space.memory / 2, count: 8_192, body)
    }

    func scanBatches(bytes: Int, count: Int = .max, _ body: ([Element]) throws -> Void) throws {
        var (batch, used) = ([Element](), 0)
        try scan { element in
            batch.append(element)
            used += element.footprint
            guard used >= bytes || batch.count == count else { return }
            try body(batch)
            (batch, used) = ([], 0)
        }
        if !batch.isEmpty { try body(batch) }
    }

    /// A reader of the results of `transform` that are not nil.
    func reader<Value>(of transform: @escaping (Element) -> Value?) -> () throws -> Value? {
        let next = reader()
        return {
            while let element = try next() {
                if let value = transform(element) { return value }
            }
            return nil
        }
    }
}
