// The codec and the checks of snapshot streams, with damaged and malformed input.

import Base
import Testing
import VolumeTools

private func id(_ number: UInt64) -> InodeID { InodeID(rawValue: number) }

private func place(_ parent: UInt64, _ name: String) -> NamePlace {
    NamePlace(parent: id(parent), name: Array(name.utf8))
}

private func inode(_ number: UInt64, _ kind: FileKind, size: UInt64 = 0, rewritten: Bool = false)
    -> StreamRecord
{
    let image = InodeImage(
        attributes: Attributes(inode: id(number), kind: kind, mode: 0o755, size: size),
        extended: [ExtendedAttribute(name: Array("user.a".utf8), value: [1])],
        target: kind == .symlink ? Array("/etc".utf8) : [])
    return .inode(image, hasNewContent: rewritten)
}

private func name(_ parent: UInt64, _ name: String, old: UInt64? = nil, new: UInt64? = nil)
    -> StreamRecord
{
    .name(NameChange(place(parent, name), old: old.map(id), new: new.map(id)))
}

/// Moves the directory /a into a new one, rewrites its file, and adds a file and a link.
private let metadata: [StreamRecord] = [
    .header(StreamHeader(identity: 7, base: 6, name: "b", root: id(1), start: .start)),
    .location(id(2), place(1, "a")), .location(id(3), place(2, "f")),
    inode(1, .directory), inode(2, .directory), inode(3, .file, size: 90, rewritten: true),
    inode(4, .directory), inode(5, .file, size: 1 << 27), inode(6, .symlink),
    name(1, "a", old: 2, new: 4), name(4, "a", new: 2), name(4, "g", new: 5), name(4, "l", new: 6),
]
private let sample =
    metadata + [
        .data(id(3), offset: 0, [1, 2, 3]), .hole(id(3), offset: 10, length: 80),
        .data(id(5), offset: 1 << 26, [4]),
    ]

private func encode(_ records: [StreamRecord]) -> [UInt8] {
    var encoder = StreamEncoder()
    for record in records { encoder.append(record) }
    encoder.finish()
    return encoder.take()
}

/// Reads a stream with all checks of a receiver. A catalog that spills must give the same result.
@discardableResult private func accept(_ bytes: [UInt8]) throws -> [StreamRecord] {
    func outcome(_ space: SpillSpace) throws -> Result<[StreamRecord], StreamError> {
        do {
            return .success(try accept(bytes, space))
        } catch let error as StreamError {
            return .failure(error)
        }
    }
    let result = try outcome(.standard)
    #expect(try outcome(SpillSpace(memory: 0)) == result)
    return try result.get()
}

private func accept(_ bytes: [UInt8], _ space: SpillSpace) throws -> [StreamRecord] {
    var rest = bytes[...]
    var decoder = StreamDecoder { count in
        #expect(count <= StreamFormat.largestRecord)
        defer { rest = rest.dropFirst(count) }
        return Array(rest.prefix(count))
    }
    let catalog = try StreamCatalog(try decoder.next(), space)
    var records = [StreamRecord.header(catalog.header)]
    var record = try decoder.next()
    while let next = record, try catalog.add(next) {
        records.append(next)
        record = try decoder.next()
    }
    try catalog.seal()
    while let next = record {
        _ = try catalog.position(of: next)
        records.append(next)
        record = try decoder.next()
    }
    return records
}

@Test("A stream decodes to its records, and its format is stable")
func streamRoundTrip() throws {
    var bytes = encode(sample)
    #expect(try accept(bytes) == sample && bytes[8] == 2)
    // A header without a time is that of version 1.
    bytes[8] = 1
    #expect(try accept(bytes) == sample)
    #expect(Checksum(of: bytes).value == 2_603_217_743)
}

@Test("Every truncation and every changed byte of a stream is refused")
func damagedStreams() {
    let bytes = encode(sample)
    for index in bytes.indices {
        #expect(throws: StreamError.truncated(at: UInt64(index))) {
            try accept(Array(bytes[..<index]))
        }
        var damaged = bytes
        damaged[index] ^= 1 << (index % 8)
        #expect(throws: StreamError.self) { try accept(damaged) }
    }
    #expect(throws: StreamError.foreign) { try accept(Array("a text file".utf8)) }
    #expect(throws: StreamError.version(3)) { try accept(StreamFormat.magic + [3, 0, 0, 0]) }
    #expect(throws: StreamError.self) { try accept(bytes + bytes) }
}

@Test("A lost record is detected at the next one")
func lostRecord() {
    func length(_ count: Int) -> Int { encode(Array(sample.prefix(count))).count - 41 }
    var bytes = encode(sample)
    let lost = length(metadata.count)..<length(metadata.count + 1)
    bytes.removeSubrange(lost)
    #expect(throws: StreamError.damaged(at: UInt64(lost.lowerBound))) { try accept(bytes) }
}

@Test("Names that would leave the volume or break its tree are refused")
func invalidStreams() {
    let names = [
        "..", ".", "", "x/y", "/x", "x\0", ".martlet-receive", String(repeating: "x", count: 256),
    ]
    let additions: [[StreamRecord]] =
        names.map { [name(1, $0, new: 5)] } + [
            [name(6, "through a link", new: 5)], [name(99, "unknown parent", new: 5)],
            [name(4, "root", new: 1)], [name(1, "second", new: 4)], [name(4, "g", new: 6)],
            [name(1, "unknown", old: 99)], [inode(7, .file)],
            [
                inode(7, .directory), inode(8, .directory), name(7, "x", new: 8),
                name(8, "y", new: 7),
            ],
            [.data(id(6), offset: 0, [1])], [.data(id(3), offset: 90, [1])],
            [.hole(id(3), offset: .max, length: 2)], [.hole(id(5), offset: 1 << 26 - 1, length: 2)],
            [.data(id(5), offset: 0, [1]), .data(id(3), offset: 0, [1])],
            [.data(id(3), offset: 0, [1]), name(1, "late", new: 5)],
        ]
    for records in additions {
        #expect(throws: StreamError.self, "\(records)") { try accept(encode(metadata + records)) }
    }
    var outside = metadata
    outside[1] = .location(id(2), place(1, ".."))
    #expect(throws: StreamError.self) { try accept(encode(outside)) }
}

@Test("Mutated records with valid checksums are refused or describe a tree", arguments: 0..<4)
func fuzzStreams(seed: UInt64) throws {
    var random = SeededRandom(seed: seed)
    var accepted = 0
    for _ in 0..<500 {
        var records = sample
        for _ in 0...random.below(3) {
            let index = random.below(records.count)
            switch random.below(5) {
            case 0: records.remove(at: index)
            case 1: records.insert(records[index], at: random.below(records.count))
            default:
                var writer = ByteWriter()
                records[index].encode(into: &writer)
                var bytes = writer.bytes
                let value = random.chance(1, of: 2) ? random.below(8) : random.below(256)
                bytes[random.below(bytes.count)] = UInt8(value)
                var reader = ByteReader(bytes)
                if let record = try? StreamRecord(from: &reader) { records[index] = record }
            }
        }
        do {
            for case .name(let change) in try accept(encode(records)) {
                #expect(!change.place.name.contains(UInt8(ascii: "/")))
            }
            accepted += 1
        } catch is StreamError {}
    }
    #expect((20..<480).contains(accepted))
}

@Test("Format 2 carries a valid time and kind")
func streamWithTimes() throws {
    func roundTrip(_ kind: VolumeSnapshot.Kind, _ time: Int64) throws {
        var header = try StreamCatalog(sample[0], .standard).header
        header.origin = VolumeSnapshot.Origin(kind, time: Timestamp(nanoseconds: time))
        let records = [.header(header)] + sample.dropFirst()
        var encoder = StreamEncoder()
        for record in records { encoder.append(record) }
        encoder.finish()
        let accepted = try accept(encoder.take())
        #expect(accepted == records)
    }
    try roundTrip(.monthly, 5)
    #expect(throws: StreamError.self) { try roundTrip(.temporary, 5) }
    #expect(throws: StreamError.self) { try roundTrip(.daily, .max) }
}

@Test("The error for a long name gives only its length")
func longName() {
    let long = name(1, String(repeating: "x", count: 1_000_000), new: 5)
    #expect(throws: StreamError.invalid("a name has 1000000 bytes; the limit is 255")) {
        try accept(encode(metadata + [long]))
    }
}

@Test("The fingerprint follows the sender's inode numbers, but not the order of records")
func fingerprints() throws {
    func fingerprint(_ names: StreamRecord...) throws -> [UInt8] {
        let catalog = try StreamCatalog(metadata[0], .standard)
        for record in names { _ = try catalog.add(record) }
        return catalog.fingerprint
    }
    let first = try fingerprint(name(1, "a", new: 2), name(1, "b", new: 3))
    #expect(try fingerprint(name(1, "b", new: 3), name(1, "a", new: 2)) == first)
    #expect(try fingerprint(name(1, "a", new: 3), name(1, "b", new: 2)) != first)
}
