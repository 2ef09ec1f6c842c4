// The replication record. A client writes it, the primary numbers it, and every member stores it.
// The record itself is the stored data, so data is written and synced only once.
// Invariants:
//  1. An extent lies within one block.
//  2. Set, epoch and number identify a record. Its content never changes once it is prepared.
//  3. The header has the length and the checksum of the payload, so a reader can verify it.

/// How the payload of an extent is stored.
package enum Codec: UInt8, Hashable, Sendable {
    /// Uncompressed.
    case raw = 0
    /// One LZ4 block.
    case lz4 = 1
    /// The bytes were damaged on every replica, and are given up. There is no payload, and a read
    /// of any of them fails (decision 0020).
    case lost = 2
}

/// A byte range of one block, with its stored bytes. It can cover the whole block or any part.
package struct Extent: Hashable, Sendable {
    package var chunk: ChunkID
    /// The block's index in the chunk, below `Limits.blocksPerChunk`.
    package var block: UInt16
    /// The offset within the block.
    package var start: UInt32
    /// Bytes of content, 1 to `Limits.block`; `start + length` ≤ `Limits.block`.
    package var length: UInt32
    package var codec: Codec
    /// CRC32C of `payload` as stored.
    package var stored: Checksum
    /// One CRC32C for the content in each 4 KiB page of the block that the extent touches. The
    /// first and the last may cover less than a page.
    package var pages: [UInt32]
    /// The file's end as the writer saw it, for recovery of the size.
    package var fileEnd: UInt64
    /// The file's mtime as the writer saw it.
    package var modified: Timestamp
    /// The stored bytes.
    package var payload: ArraySlice<UInt8>

    package init(
        chunk: ChunkID, block: UInt16, start: UInt32, length: UInt32, codec: Codec,
        stored: Checksum, pages: [UInt32], fileEnd: UInt64, modified: Timestamp,
        payload: ArraySlice<UInt8>
    ) {
        self.chunk = chunk
        self.block = block
        self.start = start
        self.length = length
        self.codec = codec
        self.stored = stored
        self.pages = pages
        self.fileEnd = fileEnd
        self.modified = modified
        self.payload = payload
    }

    /// A range of a block whose bytes are given up.
    package init(
        lost chunk: ChunkID, block: UInt16, start: UInt32, length: UInt32, fileEnd: UInt64 = 0,
        modified: Timestamp = .zero
    ) {
        self.init(
            chunk: chunk, block: block, start: start, length: length, codec: .lost,
            stored: Checksum(of: []),
            pages: Array(repeating: 0, count: Self.pageCount(start: start, length: length)),
            fileEnd: fileEnd, modified: modified, payload: [])
    }

    /// How many pages of a block the bytes `start ..< start + length` touch.
    package static func pageCount(start: UInt32, length: UInt32) -> Int {
        let page = UInt32(Limits.page)
        return Int((start + length + page - 1) / page - start / page)
    }

    /// Reduces a raw extent to `bytes`, which begin at `offset` of the block. Each of their ends
    /// must be a page boundary or an end of the extent, so that the page checksums stay valid.
    package mutating func narrow(to bytes: ArraySlice<UInt8>, at offset: Int) {
        payload = bytes
        guard bytes.count < length else { return }
        pages.removeFirst(offset / Limits.page - Int(start) / Limits.page)
        (start, length) = (UInt32(offset), UInt32(bytes.count))
        pages.removeLast(pages.count - Self.pageCount(start: start, length: length))
        stored = Checksum(of: bytes)
    }

    /// Encodes everything except the payload.
    package func encodeHeader(into writer: inout ByteWriter) {
        writer.write(chunk)
        writer.write(block)
        writer.write(codec.rawValue)
        writer.write(UInt8(pages.count))
        writer.write(start)
        writer.write(length)
        writer.write(UInt32(payload.count))
        writer.write(stored.value)
        writer.write(fileEnd)
        writer.write(modified)
        writer.write(pages)
    }
    /// Reads a header, and takes the payload from the front of `payload`.
    package init(
        from reader: inout ByteReader, payload bytes: inout ByteReader
    ) throws(DecodeError) {
        var length = 0
        try self.init(headerFrom: &reader, storedLength: &length)
        payload = try bytes.take(length)
    }
    /// Reads a header; the payload stays empty.
    package init(
        headerFrom reader: inout ByteReader, storedLength: inout Int
    ) throws(DecodeError) {
        chunk = try reader.readChunk()
        block = try reader.read()
        let code = try reader.read(UInt8.self)
        let pageCount = Int(try reader.read(UInt8.self))
        start = try reader.read()
        length = try reader.read()
        storedLength = try reader.readCount(bound: Limits.block)
        stored = Checksum(value: try reader.read())
        fileEnd = try reader.read()
        modified = try reader.readTimestamp()
        guard let codec = Codec(rawValue: code) else {
            throw .invalid(field: "codec", value: UInt64(code))
        }
        self.codec = codec
        payload = []
        pages = []
        guard Int(block) < Limits.blocksPerChunk else {
            throw .invalid(field: "block", value: UInt64(block))
        }
        guard length > 0, start < Limits.block, length <= UInt32(Limits.block) - start else {
            throw .invalid(field: "extent length", value: UInt64(length))
        }
        guard pageCount == Self.pageCount(start: start, length: length) else {
            throw .invalid(field: "page count", value: UInt64(pageCount))
        }
        let isPossible =
            switch codec {
            case .raw: storedLength == Int(length)
            case .lz4: storedLength > 0
            case .lost: storedLength == 0
            }
        guard isPossible else {
            throw .invalid(field: "stored length", value: UInt64(storedLength))
        }
        pages = try reader.readIntegers(pageCount)
    }
}

/// An extent in the reply to a read. The reader applies it on top of the preceding ones.
package struct Piece: Hashable, Sendable {
    package var extent: Extent
    /// The length of the extent's content that later truncations have left.
    package var visible: UInt32

    package init(extent: Extent, visible: UInt32) {
        self.extent = extent
        self.visible = visible
    }
}

/// What a record does to its set.
package enum RecordBody: Hashable, Sendable {
    case write(Extent)
    /// Discards the chunk's bytes from the offset `from` on. `truncation` is the file's truncation
    /// number that caused it.
    case trim(ChunkID, truncation: UInt32, from: UInt32)
    /// Deletes these chunks, as the masters' log has ordered (S6).
    case drop([ChunkID])
    /// A no-op, which takes the number of a record that must not take effect.
    case nothing
}

/// One numbered change of a replica set.
package struct Record: Hashable, Sendable {
    package var set: SetID
    /// The epoch in which the primary numbered the record. A retransmission keeps it.
    package var epoch: Epoch
    package var number: RecordNumber
    /// The writer; `.none` for a record that the masters have ordered.
    package var session: SessionID
    /// The writer's request number, for duplicate suppression (C15).
    package var sequence: RequestNumber
    /// The writer's oldest unacknowledged request. The set may forget older ones.
    package var firstUnacked: RequestNumber
    /// The file's truncation number that the writer knew.
    package var truncation: UInt32
    package var body: RecordBody

    package init(
        set: SetID, epoch: Epoch, number: RecordNumber, session: SessionID,
        sequence: RequestNumber, firstUnacked: RequestNumber, truncation: UInt32,
        body: RecordBody
    ) {
        self.set = set
        self.epoch = epoch
        self.number = number
        self.session = session
        self.sequence = sequence
        self.firstUnacked = firstUnacked
        self.truncation = truncation
        self.body = body
    }

    /// The stored bytes; empty unless it is a write.
    package var payload: ArraySlice<UInt8> {
        if case .write(let extent) = body { extent.payload } else { [] }
    }

    /// Encodes everything except the payload.
    package func encodeHeader(into writer: inout ByteWriter) {
        writer.write(set)
        writer.write(epoch)
        writer.write(number)
        writer.write(session)
        writer.write(sequence)
        writer.write(firstUnacked)
        writer.write(truncation)
        switch body {
        case .write(let extent):
            writer.write(1 as UInt32)
            extent.encodeHeader(into: &writer)
        case .trim(let chunk, let truncation, let from):
            writer.write(2 as UInt32)
            writer.write(chunk)
            writer.write(truncation)
            writer.write(from)
        case .drop(let chunks):
            writer.write(3 as UInt32)
            writer.writeList(chunks) { $0.write($1) }
        case .nothing:
            writer.write(4 as UInt32)
        }
    }

    /// How many chunks one drop record may name, so that its header stays within bounds.
    package static let chunksPerDrop = 128

    /// Reads a header and takes the payload from the front of `payload`.
    package init(
        from reader: inout ByteReader, payload: inout ByteReader
    ) throws(DecodeError) {
        var length = 0
        try self.init(headerFrom: &reader, storedLength: &length)
        if case .write(var extent) = body {
            extent.payload = try payload.take(length)
            body = .write(extent)
        }
    }
    /// Reads a header. The payload stays empty, and `storedLength` receives its size.
    package init(
        headerFrom reader: inout ByteReader, storedLength: inout Int
    ) throws(DecodeError) {
        set = try reader.read()
        epoch = try reader.read()
        number = try reader.read()
        session = try reader.read()
        sequence = try reader.read()
        firstUnacked = try reader.read()
        truncation = try reader.read()
        storedLength = 0
        switch try reader.read(UInt32.self) {
        case 1: body = .write(try Extent(headerFrom: &reader, storedLength: &storedLength))
        case 2:
            body = .trim(
                try reader.readChunk(), truncation: try reader.read(), from: try reader.read())
        case 3:
            body = .drop(
                try reader.get(atMost: Self.chunksPerDrop))
        case 4: body = .nothing
        case let other: throw .invalid(field: "record body", value: UInt64(other))
        }
    }
}

/// The start of an epoch of a set. A member makes it durable before it acknowledges anything in
/// that epoch.
package struct EpochStart: Hashable, Sendable {
    package var configuration: SetConfiguration
    /// Records of earlier epochs with a higher number are invalid.
    package var keepThrough: RecordNumber
    /// This replica started empty (C9). All its records of earlier epochs are invalid, and those
    /// that it has received since carry this epoch.
    package var startsOver: Bool

    package init(
        configuration: SetConfiguration, keepThrough: RecordNumber, startsOver: Bool = false
    ) {
        self.configuration = configuration
        self.keepThrough = keepThrough
        self.startsOver = startsOver
    }
    /// Whether this start invalidates a record.
    package func kills(_ epoch: Epoch, _ number: RecordNumber) -> Bool {
        configuration.epoch > epoch && (startsOver || keepThrough < number)
    }
    /// The start without `startsOver`, which applies only to this replica.
    package var shared: EpochStart {
        EpochStart(configuration: configuration, keepThrough: keepThrough)
    }
    package func encode(into writer: inout ByteWriter) {
        configuration.encode(into: &writer)
        writer.write(keepThrough)
        writer.write(startsOver)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        configuration = try SetConfiguration(from: &reader)
        keepThrough = try reader.read()
        startsOver = try reader.readBool()
    }
}
