// The reader and the writer on which all binary formats are built. Integers are little endian.
// Invariants:
//  1. A reader never reads beyond its input, even if that is corrupt.
//  2. A decoded length is checked against a bound before anything is allocated.

/// Why bytes could not be decoded.
package enum DecodeError: Error, Hashable, Sendable {
    /// The bytes end before the value does.
    case truncated
    /// A count or length is above its bound.
    case oversize(count: Int, bound: Int)
    /// A field has a value that its format does not define.
    case invalid(field: StaticName, value: UInt64)
    /// Bytes are left over after the value.
    case trailing(count: Int)
    /// A checksum does not match.
    case checksum(StaticName)
    /// This release does not support the format's magic number or version.
    case version(StaticName, found: UInt64)
}

/// The name of a field or a format in an error. It must be a literal.
package struct StaticName: Hashable, Sendable, ExpressibleByStringLiteral, CustomStringConvertible {
    private let text: StaticString
    package init(stringLiteral value: StaticString) { text = value }
    package var description: String { text.description }
    package static func == (left: Self, right: Self) -> Bool {
        left.description == right.description
    }
    package func hash(into hasher: inout Hasher) { hasher.combine(description) }
}

/// Appends values to a byte array.
package struct ByteWriter: Sendable {
    private static var largestRoom: Int { 1_024 }

    /// The written bytes, followed by spare room. Storing into that is cheaper than appending.
    private var storage: [UInt8]
    /// How many bytes were written.
    package private(set) var count = 0

    package init(capacity: Int = 0) {
        // `Array(repeating:count:)` would look up the type of its storage each time.
        storage = Array(repeatElement(0, count: capacity <= Self.largestRoom ? capacity : 0))
        if capacity > Self.largestRoom { storage.reserveCapacity(capacity) }
    }
    /// The written bytes, without a copy.
    package var bytes: [UInt8] {
        mutating get {
            trim()
            return storage
        }
    }
    /// Lends the written bytes to `body`. Unlike `bytes`, this keeps the room for further writes.
    package func withBytes<Result>(_ body: (UnsafeRawBufferPointer) -> Result) -> Result {
        storage.withUnsafeBytes { body(UnsafeRawBufferPointer(rebasing: $0[..<count])) }
    }
    /// Empties the writer, and keeps its memory.
    package mutating func reset() { count = 0 }

    private mutating func trim() {
        if storage.count > count { storage.removeSubrange(count..<storage.count) }
    }
    /// Appends bytes that exceed the room, and makes room for some more values.
    @inline(never) private mutating func grow(by raw: UnsafeRawBufferPointer) {
        trim()
        count += raw.count
        if count > storage.capacity { storage.reserveCapacity(max(count, 2 * storage.count, 480)) }
        storage.append(contentsOf: raw)
        storage.append(
            contentsOf: repeatElement(0, count: min(storage.capacity - count, Self.largestRoom)))
    }

    /// Writes an integer, little endian.
    package mutating func write<Value: FixedWidthInteger>(_ value: Value) {
        withUnsafeBytes(of: value.littleEndian) { appendRaw($0) }
    }
    // Unoptimized modules specialize nothing, so the usual widths have functions of their own.
    // Inlining them into hundreds of coders would slow the build.
    @inline(never) package mutating func write(_ value: UInt8) { append(integer: value) }
    @inline(never) package mutating func write(_ value: UInt16) { append(integer: value) }
    @inline(never) package mutating func write(_ value: UInt32) { append(integer: value) }
    @inline(never) package mutating func write(_ value: UInt64) { append(integer: value) }
    package mutating func write(_ value: Int64) { write(UInt64(bitPattern: value)) }
    @inline(__always) private mutating func append<Value: FixedWidthInteger & BitwiseCopyable>(
        integer value: Value
    ) {
        let (start, end) = (count, count &+ MemoryLayout<Value>.size)
        guard end <= storage.count else {
            return grow(by: UInt64(truncatingIfNeeded: value), size: end &- start)
        }
        count = end
        storage.withUnsafeMutableBytes {
            $0.storeBytes(of: value.littleEndian, toByteOffset: start, as: Value.self)
        }
    }
    @inline(never) private mutating func grow(by value: UInt64, size: Int) {
        withUnsafeBytes(of: value.littleEndian) { grow(by: .init(rebasing: $0[..<size])) }
    }
    /// Writes an integer as LEB128, in 1 to 10 bytes. Each byte holds 7 bits, the lowest first. Its
    /// top bit is set if more bytes follow.
    package mutating func writeVarint(_ value: UInt64) {
        var rest = value
        while rest >= 0x80 {
            write(UInt8(truncatingIfNeeded: rest) | 0x80)
            rest >>= 7
        }
        write(UInt8(rest))
    }
    /// Writes integers, little endian, without a count.
    package mutating func write(_ values: [UInt32]) {
        #if _endian(little)
            values.withUnsafeBytes { appendRaw($0) }
        #else
            for value in values { write(value) }
        #endif
    }
    package mutating func write<Value: Identifier>(_ value: Value) where Value.RawValue == UInt64 {
        write(value.rawValue)
    }
    package mutating func write(_ value: some Identifier) { write(value.rawValue) }
    /// Writes 0 or 1 as one byte.
    package mutating func write(_ value: Bool) { write(value ? 1 as UInt8 : 0) }
    package mutating func write(_ value: CellID) {
        write(value.high)
        write(value.low)
    }
    /// Writes 16 bytes.
    package mutating func write(_ value: ChunkID) {
        write(value.inode)
        write(value.index)
        write(value.version)
    }
    /// Writes nanoseconds since 1970.
    package mutating func write(_ value: Timestamp) { write(value.nanoseconds) }
    /// Writes bytes as they are, without a length.
    package mutating func append(_ raw: [UInt8]) { raw.withUnsafeBytes { appendRaw($0) } }
    /// Writes bytes as they are, without a length.
    package mutating func append(_ raw: ArraySlice<UInt8>) { raw.withUnsafeBytes { appendRaw($0) } }
    /// Writes bytes as they are, without a length.
    package mutating func append(_ raw: some Collection<UInt8>) { append(Array(raw)) }
    /// Writes a length (32 bit) and bytes.
    package mutating func writeBytes(_ value: [UInt8]) {
        write(UInt32(value.count))
        append(value)
    }
    /// Writes a length (32 bit) and bytes.
    package mutating func writeBytes(_ value: ArraySlice<UInt8>) {
        write(UInt32(value.count))
        append(value)
    }
    /// Writes a length (32 bit) and bytes.
    package mutating func writeBytes(_ value: some Collection<UInt8>) {
        writeBytes(Array(value))
    }
    /// Writes a length (32 bit) and the UTF-8 of a text.
    package mutating func write(_ value: String) {
        var text = value
        text.withUTF8 {
            write(UInt32($0.count))
            appendRaw(UnsafeRawBufferPointer($0))
        }
    }
    /// Writes a count (32 bit) and each element.
    package mutating func writeList<Items: Collection>(
        _ items: Items, _ each: (inout ByteWriter, Items.Element) -> Void
    ) {
        write(UInt32(items.count))
        for item in items { each(&self, item) }
    }
    /// Writes whether there is a value, and the value.
    package mutating func writeOptional<Value>(
        _ value: Value?, _ each: (inout ByteWriter, Value) -> Void
    ) {
        write(value != nil)
        if let value { each(&self, value) }
    }
    package mutating func appendZeros(_ count: Int) {
        trim()
        storage.append(contentsOf: repeatElement(0, count: count))
        self.count += count
    }
    /// Writes zeros up to a multiple of `alignment`.
    package mutating func pad(to alignment: Int) {
        let rest = count % alignment
        if rest != 0 { appendZeros(alignment - rest) }
    }
    /// Overwrites four bytes at `offset`.
    package mutating func patch(_ value: UInt32, at offset: Int) {
        precondition(offset + 4 <= count, "a patch beyond the written bytes")
        withUnsafeBytes(of: value.littleEndian) { raw in
            for (index, byte) in raw.enumerated() { storage[offset + index] = byte }
        }
    }
    /// Writes bytes without a length. One call for several small values saves their bounds checks.
    @inline(never) package mutating func appendRaw(_ raw: UnsafeRawBufferPointer) {
        guard let source = raw.baseAddress, !raw.isEmpty else { return }
        guard raw.count <= storage.count - count else { return grow(by: raw) }
        let start = exchange(&count, with: count + raw.count)
        storage.withUnsafeMutableBytes {
            $0.baseAddress?.advanced(by: start).copyMemory(from: source, byteCount: raw.count)
        }
    }
}

/// Decodes values from bytes, in order.
package struct ByteReader {
    let bytes: ArraySlice<UInt8>
    /// The index of the next byte in `bytes`, whose indices need not start at 0.
    var position: Int

    package init(_ bytes: ArraySlice<UInt8>) {
        self.bytes = bytes
        position = bytes.startIndex
    }
    package init(_ bytes: [UInt8]) { self.init(bytes[...]) }

    package var remaining: Int { bytes.endIndex - position }

    /// Reads an integer, little endian.
    package mutating func read<Value: FixedWidthInteger>(
        _ type: Value.Type = Value.self
    ) throws(DecodeError) -> Value { try take(integer: type) }
    package mutating func read(_ type: UInt8.Type = UInt8.self) throws(DecodeError) -> UInt8 {
        try take(integer: type)
    }
    package mutating func read(_ type: UInt16.Type = UInt16.self) throws(DecodeError) -> UInt16 {
        try take(integer: type)
    }
    package mutating func read(_ type: UInt32.Type = UInt32.self) throws(DecodeError) -> UInt32 {
        try take(integer: type)
    }
    package mutating func read(_ type: UInt64.Type = UInt64.self) throws(DecodeError) -> UInt64 {
        try take(integer: type)
    }
    package mutating func read(_ type: Int64.Type = Int64.self) throws(DecodeError) -> Int64 {
        try take(integer: type)
    }
    /// Reads a LEB128 integer. An encoding with more bytes than necessary is an error.
    package mutating func readVarint() throws(DecodeError) -> UInt64 {
        var value: UInt64 = 0
        var shift: UInt64 = 0
        while position < bytes.endIndex {
            let byte = bytes[position]
            position += 1
            // The tenth byte holds only one bit.
            guard shift < 63 || byte <= 1, byte != 0 || shift == 0 else {
                throw .invalid(field: "varint", value: UInt64(byte))
            }
            value |= UInt64(byte & 0x7F) << shift
            if byte < 0x80 { return value }
            shift += 7
        }
        throw .truncated
    }
    /// Reads `count` integers, little endian.
    package mutating func readIntegers(_ count: Int) throws(DecodeError) -> [UInt32] {
        let size = MemoryLayout<UInt32>.size
        guard count >= 0, remaining / size >= count else { throw .truncated }
        let start = position - bytes.startIndex
        position += count * size
        return bytes.withUnsafeBytes { raw in
            [UInt32](unsafeUninitializedCapacity: count) { integers, filled in
                for index in 0..<count {
                    let value = raw.loadUnaligned(
                        fromByteOffset: start + index * size, as: UInt32.self)
                    integers.initializeElement(at: index, to: UInt32(littleEndian: value))
                }
                filled = count
            }
        }
    }
    mutating func take<Value: FixedWidthInteger>(
        integer type: Value.Type
    ) throws(DecodeError) -> Value {
        let size = MemoryLayout<Value>.size
        guard remaining >= size else { throw .truncated }
        let start = position - bytes.startIndex
        position += size
        return bytes.withUnsafeBytes {
            Value(littleEndian: $0.loadUnaligned(fromByteOffset: start, as: Value.self))
        }
    }
    package mutating func read<Value: Identifier>(
        _ type: Value.Type = Value.self
    ) throws(DecodeError) -> Value where Value.RawValue == UInt64 {
        Value(rawValue: try take(integer: UInt64.self))
    }
    package mutating func read<Value: Identifier>(
        _ type: Value.Type = Value.self
    ) throws(DecodeError) -> Value { Value(rawValue: try read(Value.RawValue.self)) }
    /// Reads one byte that must be 0 or 1.
    package mutating func readBool() throws(DecodeError) -> Bool {
        let value = try read(UInt8.self)
        guard value <= 1 else { throw .invalid(field: "bool", value: UInt64(value)) }
        return value == 1
    }
    /// Reads the raw value of an enumeration. The error for an unknown value names `field`.
    package mutating func readCase<Value: RawRepresentable>(_ field: StaticName)
        throws(DecodeError) -> Value where Value.RawValue: FixedWidthInteger & UnsignedInteger
    {
        let raw = try take(integer: Value.RawValue.self)
        if let value = Value(rawValue: raw) { return value }
        throw .invalid(field: field, value: UInt64(raw))
    }
    package mutating func readCell() throws(DecodeError) -> CellID {
        CellID(high: try read(), low: try read())
    }
    package mutating func readChunk() throws(DecodeError) -> ChunkID {
        ChunkID(inode: try read(), index: try read(), version: try read())
    }
    package mutating func readTimestamp() throws(DecodeError) -> Timestamp {
        Timestamp(nanoseconds: try read())
    }
    /// Returns the next `count` bytes, without a copy.
    package mutating func take(_ count: Int) throws(DecodeError) -> ArraySlice<UInt8> {
        guard count >= 0, remaining >= count else { throw .truncated }
        defer { position += count }
        return bytes[position..<position + count]
    }
    /// Reads a length (32 bit) of at most `bound`, and returns that many bytes without a copy.
    package mutating func readBytes(bound: Int) throws(DecodeError) -> ArraySlice<UInt8> {
        try take(try readCount(bound: bound))
    }
    /// Like `readBytes`, but copies the bytes.
    package mutating func readArray(bound: Int) throws(DecodeError) -> [UInt8] {
        let count = try readCount(bound: bound)
        guard count > 0 else { return [] }
        guard remaining >= count else { throw .truncated }
        let start = exchange(&position, with: position + count) - bytes.startIndex
        return bytes.withUnsafeBufferPointer {
            Array(UnsafeBufferPointer(rebasing: $0[start..<start + count]))
        }
    }
    /// Reads a text of at most `bound` bytes. Invalid UTF-8 is an error.
    package mutating func readString(bound: Int) throws(DecodeError) -> String {
        let raw = try readBytes(bound: bound)
        guard let text = String(validating: raw, as: UTF8.self) else {
            throw .invalid(field: "UTF-8", value: UInt64(raw.count))
        }
        return text
    }
    /// Reads a count (32 bit) of at most `bound`.
    package mutating func readCount(bound: Int) throws(DecodeError) -> Int {
        let count = Int(try read(UInt32.self))
        guard count <= bound else { throw .oversize(count: count, bound: bound) }
        return count
    }
    /// Reads a count of at most `bound`, and then the elements.
    package mutating func readList<Item>(
        bound: Int, _ each: (inout ByteReader) throws(DecodeError) -> Item
    ) throws(DecodeError) -> [Item] {
        let count = try readCount(bound: bound)
        var items: [Item] = []
        items.reserveCapacity(min(count, remaining))
        for _ in 0..<count { items.append(try each(&self)) }
        return items
    }
    /// Reads whether there is a value, and the value.
    package mutating func readOptional<Value>(
        _ each: (inout ByteReader) throws(DecodeError) -> Value
    ) throws(DecodeError) -> Value? { try readBool() ? try each(&self) : nil }
    /// Throws if any bytes are left.
    package func finish() throws(DecodeError) {
        guard remaining == 0 else { throw .trailing(count: remaining) }
    }
}
