// The byte format of a snapshot stream (FORMATS.md). This file does no I/O.
//
// Invariants:
//  1. The CRC of a record covers all earlier records, so a lost or moved one is detected at once.
//  2. The decoder allocates at most `StreamFormat.largestRecord` bytes for a record.

package import Base

package struct StreamHeader: Hashable, Sendable {
    /// The identity of the snapshot, and that of its base; 0 in a full stream.
    package var identity: UInt64
    package var base: UInt64
    package var name: String
    /// The root of the sending volume.
    package var root: InodeID
    /// The stream omits the data before this position.
    package var start: StreamPosition
    /// The snapshot's kind and time. Only format 2 has them.
    package var origin: VolumeSnapshot.Origin?

    package init(
        identity: UInt64, base: UInt64, name: String, root: InodeID, start: StreamPosition
    ) {
        (self.identity, self.base, self.name) = (identity, base, name)
        (self.root, self.start) = (root, start)
    }
}

/// All inode numbers are those of the sending cell.
package enum StreamRecord: Hashable, Coded {
    case header(StreamHeader)
    /// One name of an object in the base.
    case location(InodeID, NamePlace)
    /// The new metadata of an object. It is a new object unless it has a location.
    case inode(InodeImage, hasNewContent: Bool)
    case name(NameChange)
    case data(InodeID, offset: UInt64, [UInt8])
    /// A range that reads as zeros.
    case hole(InodeID, offset: UInt64, length: UInt32)

    /// The bytes of file data in the record.
    var dataCount: Int { if case .data(_, _, let bytes) = self { bytes.count } else { 0 } }

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .header(let header):
            writer.put(tag: header.origin == nil ? 1 : 7, header.identity, header.base, header.name)
            writer.put(header.root, header.start)
            if let origin = header.origin { writer.put(origin) }
        case .location(let inode, let place): writer.put(tag: 2, inode, place)
        case .inode(let image, let hasNewContent): writer.put(tag: 3, image, hasNewContent)
        case .name(let change): writer.put(tag: 4, change)
        case .data(let inode, let offset, let bytes): writer.put(tag: 5, inode, offset, bytes)
        case .hole(let inode, let offset, let length): writer.put(tag: 6, inode, offset, length)
        }
    }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case let tag where tag == 1 || tag == 7:
            var header = try StreamHeader(
                identity: reader.get(), base: reader.get(), name: reader.get(), root: reader.get(),
                start: reader.get())
            if tag == 7 { header.origin = try VolumeSnapshot.Origin(from: &reader) }
            self = .header(header)
        case 2: self = try .location(reader.get(), reader.get())
        case 3: self = try .inode(reader.get(), hasNewContent: reader.get())
        case 4: self = try .name(reader.get())
        case 5: self = try .data(reader.get(), offset: reader.get(), reader.get())
        case 6: self = try .hole(reader.get(), offset: reader.get(), length: reader.get())
        case let tag: throw .invalid(field: "stream record", value: UInt64(tag))
        }
    }
}

package enum StreamError: Error, Hashable, CustomStringConvertible {
    case foreign
    case version(UInt32)
    case truncated(at: UInt64)
    case damaged(at: UInt64)
    /// The records are intact, but do not describe a change of a tree.
    case invalid(String)

    package var description: String {
        switch self {
        case .foreign: "the input is not a stream of martlet snapshot send"
        case .version(let number):
            "the stream has format \(number), which this release cannot read; upgrade it"
        case .truncated(0): "the input is empty; check the errors of martlet snapshot send"
        case .truncated(let offset): "the stream is truncated after \(offset) bytes"
        case .damaged(let offset): "the stream is damaged at byte \(offset)"
        case .invalid(let reason): "the stream is invalid: \(reason)"
        }
    }
}

package enum StreamFormat {
    package static let magic = Array("MRTLSEND".utf8)
    /// A stream has the lowest format that can express its header.
    fileprivate static let versions: ClosedRange<UInt32> = 1...2
    /// The most bytes of file data in one record.
    package static let largestData = 1 << 20
    /// The many short extended attributes that one inode may have take more than their data.
    package static let largestRecord = 4 << 20
    fileprivate static let endTag: UInt8 = 0
}

/// The running CRC and hash of the records.
private struct StreamSums {
    private(set) var checksum = Checksum(value: 0)
    private(set) var hash = [UInt8](repeating: 0, count: 32)

    mutating func add(_ body: [UInt8]) {
        checksum = body.withUnsafeBytes { Checksum(of: $0, after: checksum) }
        hash = Digest(sha256: hash + Digest(sha256: body).bytes).bytes
    }
}

package struct StreamEncoder {
    private var output = ByteWriter()
    private var sums = StreamSums()

    package init() {
        output.append(StreamFormat.magic)
        output.write(StreamFormat.versions.upperBound)
    }

    /// The number of bytes that `take` would return.
    package var count: Int { output.count }

    package mutating func append(_ record: StreamRecord) {
        var body = ByteWriter()
        record.encode(into: &body)
        frame(body.bytes)
    }

    /// Appends the last record.
    package mutating func finish() { frame([StreamFormat.endTag] + sums.hash) }

    /// Returns the bytes that were appended since the last call.
    package mutating func take() -> [UInt8] {
        defer { output = ByteWriter() }
        return output.bytes
    }

    private mutating func frame(_ body: [UInt8]) {
        sums.add(body)
        output.write(UInt32(body.count))
        output.write(sums.checksum.value)
        output.append(body)
    }
}

/// The records of one stream, in their order.
protocol RecordSource {
    /// Nil at the end.
    mutating func next() throws -> StreamRecord?
    /// Allows the source to omit the data before a position.
    mutating func skip(to position: StreamPosition)
}

package struct StreamDecoder: RecordSource {
    /// Returns the given number of bytes, or fewer at the end of the input.
    package typealias Input = (Int) throws -> [UInt8]

    private let input: Input
    private var offset: UInt64 = 0
    private var sums = StreamSums()

    package init(_ input: @escaping Input) { self.input = input }

    /// The next record; nil once, after the final hash is verified. Errors: `StreamError`, and
    /// those of the input.
    package mutating func next() throws -> StreamRecord? {
        if offset == 0 { try readPreamble() }
        let start = offset
        var head = ByteReader(try read(8))
        let (length, checksum) = (Int(try head.read(UInt32.self)), try head.read(UInt32.self))
        guard (1...StreamFormat.largestRecord).contains(length) else {
            throw StreamError.damaged(at: start)
        }
        let (body, hash) = (try read(length), sums.hash)
        sums.add(body)
        guard sums.checksum.value == checksum else { throw StreamError.damaged(at: start) }
        if body[0] == StreamFormat.endTag {
            guard body.dropFirst().elementsEqual(hash) else { throw StreamError.damaged(at: start) }
            guard try input(1).isEmpty else {
                throw StreamError.invalid(
                    "more input follows its end; receive one stream at a time")
            }
            return nil
        }
        do throws(DecodeError) {
            var reader = ByteReader(body)
            let record = try StreamRecord(from: &reader)
            try reader.finish()
            return record
        } catch {
            throw StreamError.invalid("the record at byte \(start) is malformed (\(error))")
        }
    }

    /// The final hash needs every record, so none is omitted.
    func skip(to position: StreamPosition) {}

    private mutating func readPreamble() throws {
        let magic = try input(StreamFormat.magic.count)
        offset = UInt64(magic.count)
        guard StreamFormat.magic.starts(with: magic) else { throw StreamError.foreign }
        guard magic == StreamFormat.magic else { throw StreamError.truncated(at: offset) }
        var reader = ByteReader(try read(4))
        let version = try reader.read(UInt32.self)
        guard StreamFormat.versions.contains(version) else { throw StreamError.version(version) }
    }

    private mutating func read(_ count: Int) throws -> [UInt8] {
        let bytes = try input(count)
        offset += UInt64(bytes.count)
        guard bytes.count == count else { throw StreamError.truncated(at: offset) }
        return bytes
    }
}

extension StreamPosition {
    init(_ inode: InodeID, offset: UInt64) {
        self.init(inode: inode, chunk: UInt32(clamping: offset / UInt64(Limits.chunk)))
    }

    /// The value of `snapshot send --resume`.
    package var token: String { self == .end ? "end" : "\(inode)-\(chunk)" }

    package init?(token: String) {
        let parts = token.split(separator: "-", omittingEmptySubsequences: false)
        if token == "end" {
            self = .end
        } else if parts.count == 2, let inode = UInt64(parts[0]), let chunk = UInt32(parts[1]) {
            self.init(inode: InodeID(rawValue: inode), chunk: chunk)
        } else {
            return nil
        }
    }
}
