// Who makes a change, for the history of changes (H1).

/// What a client states about the origin of a change. It requires log format 6.
///
/// Every change carries an author, and few are ever read, so the value is its own encoding.
package struct Author: Hashable, Coded {
    package typealias Source = @Sendable () -> Author

    package struct Parts: Hashable, Sendable {
        package var user: UInt32?
        package var program: [UInt8]
        package var host: [UInt8]
        /// The access key for which a gateway acts in its own session, or 0.
        package var key: UInt64

        package init(user: UInt32?, program: [UInt8], host: [UInt8], key: UInt64 = 0) {
            (self.user, self.program, self.host, self.key) = (user, program, host, key)
        }
    }
    private static let nameLength = 64

    private let encoding: [UInt8]
    /// As in `Parts`.
    package let key: UInt64

    package init(_ parts: Parts) {
        var writer = ByteWriter(capacity: 64)
        writer.writeOptional(parts.user) { $0.write($1) }
        writer.writeVarint(parts.key)
        writer.writeBytes(parts.program.prefix(Self.nameLength))
        writer.writeBytes(parts.host.prefix(Self.nameLength))
        (encoding, key) = (writer.bytes, parts.key)
    }

    package var parts: Parts {
        var reader = ByteReader(encoding)
        guard let (user, key, program, host) = try? Self.read(&reader) else {
            preconditionFailure("an author is encoded from its parts")
        }
        return Parts(user: user, program: Array(program), host: Array(host), key: key)
    }
    private static func read(_ reader: inout ByteReader) throws(DecodeError)
        -> (user: UInt32?, key: UInt64, program: ArraySlice<UInt8>, host: ArraySlice<UInt8>)
    {
        try (
            reader.get(), reader.readVarint(), reader.readBytes(bound: nameLength),
            reader.readBytes(bound: nameLength)
        )
    }

    package var encodedSize: Int { encoding.count }
    package func encode(into writer: inout ByteWriter) { writer.append(encoding) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        var start = reader
        key = try Self.read(&reader).key
        encoding = Array(try start.take(start.remaining - reader.remaining))
    }
}

/// Codes the authors of a list of changes. One that repeats the previous author takes one byte.
struct AuthorRun {
    private var last: Author?

    mutating func write(_ author: Author?, into writer: inout ByteWriter) {
        writer.write(author != last)
        guard author != last else { return }
        writer.writeOptional(author) { $1.encode(into: &$0) }
        last = author
    }
    mutating func read(from reader: inout ByteReader) throws(DecodeError) -> Author? {
        if try reader.readBool() { last = try reader.readOptional(Author.init(from:)) }
        return last
    }
}

extension Change {
    /// Whether the change can appear in a history of changes, and so needs an author.
    package var hasAuthor: Bool {
        switch self {
        case .create, .link, .unlink, .removeDirectory, .rename, .setAttributes, .truncate, .extend,
            .setExtendedAttribute, .removeExtendedAttribute, .journal, .publish, .remove,
            .volume(.clone), .volume(.share), .volume(.undelete), .volume(.restoreDeleted):
            true
        default: false
        }
    }

    /// The change as the previous release decodes it.
    package var withoutAuthors: Change {
        switch self {
        case .journal(let entries):
            return .journal(entries.map { JournalEntry(time: $0.time, change: $0.change) })
        case .extend(var files, let numbers):
            for index in files.indices { files[index].writer = nil }
            return .extend(files, numbers: numbers)
        default: return self
        }
    }
}
