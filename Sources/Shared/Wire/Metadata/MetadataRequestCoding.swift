// The coding of metadata requests: a tag per question, then its fields in order; changes are coded
// as in the masters' log.

package import Base

extension MetadataRequest {
    /// Above the tags of all questions.
    static let changeTag: UInt8 = 64
    /// An author follows the change.
    static let authoredTag: UInt8 = 66
    /// Where the tag is: behind session and numbers.
    static let tagOffset = 24
    /// This byte precedes the tag. Without it, a leader of protocol 8 does not park the request,
    /// and a client of that protocol omits it from a few queries.
    static let marker: UInt8 = 65

    package func encode(into writer: inout ByteWriter) {
        writer.write(session)
        writer.write(number)
        writer.write(firstIncomplete)
        writer.write(Self.marker)
        switch body {
        case .query(let query):
            query.encode(into: &writer)
        case .change(let change):
            writer.write(author == nil ? Self.changeTag : Self.authoredTag)
            change.encode(into: &writer)
            author?.encode(into: &writer)
        }
    }
    package init(from reader: inout ByteReader, payload: inout ByteReader) throws(DecodeError) {
        session = try reader.read()
        number = try reader.read()
        firstIncomplete = try reader.read()
        var tag = try reader.read(UInt8.self)
        if tag == Self.marker { tag = try reader.read() }
        body =
            if tag == Self.changeTag || tag == Self.authoredTag {
                .change(try Change(from: &reader))
            } else {
                .query(try MetadataQuery(tag: tag, from: &reader))
            }
        if tag == Self.authoredTag { author = try Author(from: &reader) }
    }
}

extension ByteReader {
    /// Reads a name in a directory; its rules are checked where it is used.
    mutating func readName() throws(DecodeError) -> [UInt8] {
        try readArray(bound: Limits.symlinkTarget)
    }

    mutating func readIdentifiers<ID: Identifier>(bound: Int) throws(DecodeError) -> [ID] {
        try readList(bound: bound) { (reader) throws(DecodeError) in try reader.read() }
    }
}

extension MetadataQuery {
    fileprivate func encode(into writer: inout ByteWriter) {
        switch self {
        case .read(let read): read.encode(into: &writer)
        case .session(let call): call.encode(into: &writer)
        case .admin(let query): query.encode(into: &writer)
        }
    }

    /// The three kinds of queries share one range of tags. 12, 26 and 45 are retired.
    fileprivate init(tag: UInt8, from reader: inout ByteReader) throws(DecodeError) {
        if let read = try Read(tag: tag, from: &reader) {
            self = .read(read)
        } else if let call = try SessionCall(tag: tag, from: &reader) {
            self = .session(call)
        } else if let query = try AdminQuery(tag: tag, from: &reader) {
            self = .admin(query)
        } else {
            throw .invalid(field: "metadata query", value: UInt64(tag))
        }
    }
}

extension Read {
    fileprivate func encode(into writer: inout ByteWriter) {
        switch self {
        case .lookup(let parent, let name):
            writer.write(1 as UInt8)
            writer.write(parent)
            writer.writeBytes(name)
        case .attributes(let inode):
            writer.write(2 as UInt8)
            writer.write(inode)
        case .readLink(let inode):
            writer.write(3 as UInt8)
            writer.write(inode)
        case .readDirectory(let inode, let cookie, let limit, let withAttributes):
            writer.write(4 as UInt8)
            writer.write(inode)
            writer.write(cookie)
            writer.write(limit)
            writer.write(withAttributes)
        case .extendedAttribute(let inode, let name):
            writer.write(5 as UInt8)
            writer.write(inode)
            writer.writeBytes(name)
        case .extendedAttributes(let inode): writer.put(tag: 6, inode)
        case .layout(let inode, let first, let count):
            writer.write(7 as UInt8)
            writer.write(inode)
            writer.write(first)
            writer.write(count)
        case .sets(let sets): writer.put(tag: 10, sets)
        case .statistics: writer.write(11 as UInt8)
        case .masters: writer.write(15 as UInt8)
        case .obstacle(let lock): writer.put(tag: 19, lock)
        case .look(let files):
            writer.write(22 as UInt8)
            writer.writeList(files) { $1.encode(into: &$0) }
        case .content(let inode, let cookie):
            writer.write(24 as UInt8)
            writer.write(inode)
            writer.write(cookie)
        case .keys: writer.write(30 as UInt8)
        case .format: writer.write(40 as UInt8)
        case .checksums(let inode, let cookie): writer.put(tag: 41, inode, cookie)
        case .entries(let inode, let name): writer.put(tag: 42, inode, name)
        case .volume(let query): writer.put(tag: 43, query)
        case .locks(let directory): writer.put(tag: 49, directory)
        }
    }

    fileprivate init?(tag: UInt8, from reader: inout ByteReader) throws(DecodeError) {
        switch tag {
        case 1: self = .lookup(parent: try reader.read(), name: try reader.readName())
        case 2: self = .attributes(try reader.read())
        case 3: self = .readLink(try reader.read())
        case 4:
            self = .readDirectory(
                try reader.read(), after: try reader.read(), limit: try reader.read(),
                withAttributes: try reader.readBool())
        case 5: self = .extendedAttribute(try reader.read(), name: try reader.readName())
        case 6: self = try .extendedAttributes(reader.get())
        case 7:
            self = .layout(
                try reader.read(), first: try reader.read(), count: try reader.read())
        case 10: self = try .sets(reader.get(atMost: Limits.reportedSets))
        case 11: self = .statistics
        case 15: self = .masters
        case 19: self = try .obstacle(to: reader.get())
        case 22: self = try .look(reader.readList(bound: Limits.extendedFiles, FileEnd.init(from:)))
        case 24: self = .content(try reader.read(), after: try reader.read())
        case 30: self = .keys
        case 40: self = .format
        case 41: self = try .checksums(reader.get(), after: reader.get())
        case 42: self = try .entries(reader.get(), from: reader.readName())
        case 43: self = try .volume(reader.get())
        case 49: self = try .locks(in: reader.get())
        default: return nil
        }
    }
}

extension SessionCall {
    fileprivate func encode(into writer: inout ByteWriter) {
        switch self {
        case .open(let inode):
            writer.write(8 as UInt8)
            writer.write(inode)
        case .close(let inode):
            writer.write(9 as UInt8)
            writer.write(inode)
        case .awaitLock(let lock, let interval): writer.put(tag: 20, lock, interval)
        case .wanted(let backlog, let leader): writer.put(tag: 21, backlog, leader)
        case .opened(let inodes, let isAll): writer.put(tag: 25, inodes, isAll)
        case .registered(let leader): writer.put(tag: 48, leader)
        case .unshare(let inodes, let number): writer.put(tag: 27, inodes, number)
        case .permits(let chunks): writer.put(tag: 31, chunks)
        case .report(let report) where report.writesBack == nil: writer.put(tag: 33, report)
        case .report(let report): writer.put(tag: 47, WithSupplement(report))
        case .openForWriting(let inode):
            writer.write(34 as UInt8)
            writer.write(inode)
        case .writing(let inodes): writer.put(tag: 35, inodes)
        case .flushed(let inodes): writer.put(tag: 36, inodes)
        case .lease(let request):
            writer.write(37 as UInt8)
            request.encode(into: &writer)
        case .downgrade(let leases, let leader): writer.put(tag: 38, leases, leader)
        case .withdraw(let number): writer.put(tag: 39, number)
        case .abandoned(let version): writer.put(tag: 44, version)
        case .describe(let request):
            writer.write(46 as UInt8)
            request.encode(into: &writer)
        }
    }

    fileprivate init?(tag: UInt8, from reader: inout ByteReader) throws(DecodeError) {
        switch tag {
        case 8: self = .open(try reader.read())
        case 9: self = .close(try reader.read())
        case 20: self = try .awaitLock(reader.get(), atMost: reader.get())
        case 21: self = try .wanted(reader.get(), leader: reader.get())
        case 25: self = try .opened(reader.get(atMost: Limits.openFiles), isAll: reader.get())
        case 27: self = try .unshare(reader.get(atMost: Limits.copies), through: reader.get())
        case 31: self = try .permits(reader.get(atMost: Permit.most))
        case 33: self = try .report(reader.get())
        case 34: self = .openForWriting(try reader.read())
        case 35: self = try .writing(reader.get(atMost: Limits.openFiles))
        case 36: self = try .flushed(reader.get(atMost: Limits.openFiles))
        case 37: self = .lease(try LeaseRequest(from: &reader))
        case 38: self = try .downgrade(reader.get(atMost: Limits.unlocks), leader: reader.get())
        case 39: self = try .withdraw(reader.get())
        case 44: self = try .abandoned(since: reader.get())
        case 46: self = .describe(try DescribeRequest(from: &reader))
        case 47: self = try .report(WithSupplement<ClientReport>(from: &reader).value)
        case 48: self = try .registered(leader: reader.get())
        default: return nil
        }
    }
}

extension AdminQuery {
    fileprivate func encode(into writer: inout ByteWriter) {
        switch self {
        case .map(let after): writer.put(tag: 13, after)
        case .operations: writer.write(14 as UInt8)
        case .order(let order): writer.put(tag: 16, order)
        case .checkpoint(let slot): writer.put(tag: 17, slot)
        case .part(let mark, let part, let offset): writer.put(tag: 18, mark, part.rawValue, offset)
        case .clients(let last): writer.put(tag: 23, last)
        case .facts: writer.write(28 as UInt8)
        case .events(let last): writer.put(tag: 29, last)
        case .cell(let query): writer.put(tag: 32, query)
        }
    }

    fileprivate init?(tag: UInt8, from reader: inout ByteReader) throws(DecodeError) {
        switch tag {
        case 13: self = try .map(after: reader.get())
        case 14: self = .operations
        case 16: self = try .order(reader.get())
        case 17: self = try .checkpoint(since: reader.get())
        case 18:
            self = try .part(
                reader.get(), CheckpointPart(rawValue: reader.get()), offset: reader.get())
        case 23: self = try .clients(after: reader.get())
        case 28: self = .facts
        case 29: self = try .events(after: reader.get())
        case 32: self = try .cell(reader.get())
        default: return nil
        }
    }
}
