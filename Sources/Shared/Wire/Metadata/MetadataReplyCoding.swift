// The coding of the masters' answers: a tag, then the fields in order.

package import Base

extension MetadataReply {
    /// Most other replies contain the addresses of a replica set, or a list.
    package var usualSize: Int {
        switch self {
        case .outcome(.entry), .outcome(.failed), .outcome(.done): 88
        default: 768
        }
    }

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .outcome(let outcome):
            writer.write(1 as UInt8)
            outcome.encode(into: &writer)
        case .notLeader(let leader, let masters): writer.put(tag: 2, leader, masters)
        case .bytes(let bytes):
            writer.write(12 as UInt8)
            writer.writeBytes(bytes)
        case .names(let names): writer.put(tag: 13, names)
        case .directory(let entries, let atEnd):
            writer.write(14 as UInt8)
            writer.writeList(entries) { $1.encode(into: &$0) }
            writer.write(atEnd)
        case .sets(let sets): writer.put(tag: 15, sets)
        case .statistics(let statistics):
            writer.put(tag: 16, statistics.capacity, statistics.free, statistics.files)
        case .map(let map): writer.put(tag: 20, map)
        case .operations(let operations): writer.put(tag: 21, operations)
        case .masters(let view): writer.put(tag: 23, view)
        case .checkpoint(let mark): writer.put(tag: 24, mark)
        case .part(let length, let bytes):
            writer.write(25 as UInt8)
            writer.write(length)
            writer.writeBytes(bytes)
        case .wanted(let inodes, let shared, let leader):
            writer.write(28 as UInt8)
            writer.writeList(inodes) { $0.write($1) }
            writer.writeList(shared) { $0.write($1) }
            writer.write(leader)
        case .clients(let clients) where clients.allSatisfy { $0.writesBack == nil }:
            writer.put(tag: 29, clients)
        case .clients(let clients): writer.put(tag: 49, clients.map(WithSupplement.init(_:)))
        case .content(let content):
            writer.write(30 as UInt8)
            content.encode(into: &writer)
        case .facts(let facts): writer.put(tag: 31, facts)
        case .events(let events): writer.put(tag: 32, events)
        case .keys(let keys): writer.put(tag: 33, keys)
        case .permits(let permits):
            writer.write(34 as UInt8)
            writer.writeList(permits) { $1.encode(into: &$0) }
        case .permitted(let permits, let reply):
            writer.write(35 as UInt8)
            writer.writeList(permits) { $1.encode(into: &$0) }
            reply.encode(into: &writer)
        case .cell(let reply): writer.put(tag: 36, reply)
        case .spaceReserved(let space) where space.nearlyFullDisks.isEmpty:
            writer.put(tag: 37, space)
        case .spaceReserved(let space): writer.put(tag: 50, WithSupplement(space))
        case .flush(let inodes): writer.put(tag: 38, inodes)
        case .delegated(let attributes):
            writer.write(39 as UInt8)
            attributes.encode(into: &writer)
        case .granted(let grants, let sets):
            writer.write(40 as UInt8)
            writer.writeList(grants) { $1.encode(into: &$0) }
            writer.writeList(sets) { $1.encode(into: &$0) }
        case .annotated(let outcome, let notes):
            writer.write(41 as UInt8)
            outcome.encode(into: &writer)
            notes.encode(into: &writer)
        case .format(let format): writer.put(tag: 42, format)
        case .checksums(let page): writer.put(tag: 43, page)
        case .locks(let locks): writer.put(tag: 51, locks)
        case .volume(let reply): writer.put(tag: 44, reply)
        case .abandoned(let files): writer.put(tag: 45, files)
        case .fenced(let version, let reply):
            writer.put(tag: 48, version)
            reply.encode(into: &writer)
        case .described(let reply):
            writer.write(47 as UInt8)
            reply.encode(into: &writer)
        }
    }

    package init(from reader: inout ByteReader, payload: inout ByteReader) throws(DecodeError) {
        var tag = try reader.read(UInt8.self)
        let fenceVersion = tag == 48 ? try reader.read(UInt64.self) : nil
        if fenceVersion != nil { tag = try reader.read() }
        if tag == 35 {
            let permits = try reader.readList(bound: Permit.most, Permit.init(from:))
            self = .permitted(permits, try Self(tag: try reader.read(), from: &reader))
        } else {
            self = try Self(tag: tag, from: &reader)
        }
        if let fenceVersion { self = .fenced(fenceVersion, self) }
    }
    private init(tag: UInt8, from reader: inout ByteReader) throws(DecodeError) {
        switch tag {
        case 1: self = .outcome(try Outcome(from: &reader))
        case 2: self = try .notLeader(reader.get(), reader.get())
        case 12:
            self = .bytes(Array(try reader.readBytes(bound: Limits.attributesPerInode)))
        case 13:
            self = .names(
                try reader.readList(bound: Limits.attributesPerInode) {
                    (reader) throws(DecodeError) in try reader.readName()
                })
        case 14:
            let entries = try reader.readList(
                bound: Limits.directoryPage, DirectoryEntry.init(from:))
            self = .directory(entries, atEnd: try reader.readBool())
        case 15: self = try .sets(reader.get(atMost: Limits.reportedSets))
        case 16:
            self = try .statistics(
                CellStatistics(capacity: reader.get(), free: reader.get(), files: reader.get()))
        case 20: self = try .map(reader.get())
        case 21: self = try .operations(reader.get())
        case 23: self = try .masters(reader.get())
        case 24: self = try .checkpoint(reader.get())
        case 25:
            self = .part(
                length: try reader.read(),
                Array(try reader.readBytes(bound: Limits.frameData)))
        case 28:
            self = .wanted(
                try reader.readIdentifiers(bound: Limits.unlocks),
                shared: try reader.readIdentifiers(bound: Limits.copies), leader: try reader.read())
        case 29: self = try .clients(reader.get(atMost: Limits.clientPage))
        case 30: self = .content(try DirectoryContent(from: &reader))
        case 31: self = try .facts(reader.get())
        case 32: self = try .events(reader.get(atMost: CellEvent.page))
        case 33: self = try .keys(reader.get(atMost: ClientKey.bound))
        case 34: self = .permits(try reader.readList(bound: Permit.most, Permit.init(from:)))
        case 36: self = try .cell(reader.get())
        case 37: self = try .spaceReserved(reader.get())
        case 38: self = try .flush(reader.get(atMost: Limits.openFiles))
        case 39: self = .delegated(try Attributes(from: &reader))
        case 40:
            self = try .granted(
                reader.readList(bound: Limits.grantedDirectories, DirectoryGrant.init(from:)),
                sets: reader.readList(bound: Limits.reportedSets, SetView.init(from:)))
        case 41: self = .annotated(try Outcome(from: &reader), try ReplyNotes(from: &reader))
        case 42: self = try .format(reader.get())
        case 43: self = try .checksums(reader.get())
        case 44: self = try .volume(reader.get())
        case 45: self = try .abandoned(reader.get())
        case 47: self = .described(try DescribeReply(from: &reader))
        case 49:
            let clients: [WithSupplement<ClientView>] = try reader.get(atMost: Limits.clientPage)
            self = .clients(clients.map(\.value))
        case 50: self = try .spaceReserved(WithSupplement<SpaceReservation>(from: &reader).value)
        case 51: self = try .locks(reader.get(atMost: Limits.locksPerFile))
        default: throw .invalid(field: "metadata reply", value: UInt64(tag))
        }
    }
}
