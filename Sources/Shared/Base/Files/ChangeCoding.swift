// The encoding of changes, on the wire and in the masters' log: a tag, and then the fields. Every
// released encoding stays decodable, so new forms get new tags. The bounds here only protect the
// decoder. The state machine checks its own, tighter ones.

private enum Bound {
    static let bytes = 128 << 10
    static let list = 1 << 16
}

extension Change {
    package func encode(into writer: inout ByteWriter) {
        if let remover = prefixedRemover {
            writer.write(Self.removerTag)
            remover.encode(into: &writer)
        }
        switch self {
        case .create(let creation):
            creation.encode(into: &writer)
        case .link(let inode, let parent, let name):
            writer.write(2 as UInt8)
            writer.write(inode)
            writer.write(parent)
            writer.writeBytes(name)
        case .unlink(let parent, let name, let holders, _):
            writer.write(3 as UInt8)
            writer.write(parent)
            writer.writeBytes(name)
            writer.writeList(holders) { $0.write($1) }
        case .removeDirectory(let parent, let name, _):
            writer.write(4 as UInt8)
            writer.write(parent)
            writer.writeBytes(name)
        case .rename(
            let parent, let name, let newParent, let newName, let flags, let holders, let whiteout,
            _):
            writer.write(5 as UInt8)
            writer.write(parent)
            writer.writeBytes(name)
            writer.write(newParent)
            writer.writeBytes(newName)
            writer.write(flags.rawValue)
            writer.writeList(holders) { $0.write($1) }
            if flags.contains(.whiteout) {
                writer.write(whiteout?.user ?? 0)
                writer.write(whiteout?.group ?? 0)
                writer.writeOptional(whiteout?.inode) { $0.write($1) }
            }
        case .setAttributes(let inode, let changes):
            writer.write(6 as UInt8)
            writer.write(inode)
            changes.encode(into: &writer)
        case .setExtendedAttribute(let inode, let name, let value, let flags):
            writer.write(10 as UInt8)
            writer.write(inode)
            writer.writeBytes(name)
            writer.writeBytes(value)
            writer.write(flags.rawValue)
        case .removeExtendedAttribute(let inode, let name): writer.put(tag: 11, inode, name)
        case .truncate(let inode, let size):
            writer.write(7 as UInt8)
            writer.write(inode)
            writer.write(size)
        case .allocate(let inode, let first, let sets):
            writer.write(9 as UInt8)
            writer.write(inode)
            writer.write(first)
            writer.writeList(sets) { $0.write($1) }
        case .renewSession: writer.write(12 as UInt8)
        case .releaseOrphans(let inodes): writer.put(tag: 13, inodes)
        case .closeSession: writer.write(14 as UInt8)
        case .operate(let operation): writer.put(tag: 15, operation)
        case .extend(let files, let numbers):
            let hasAuthors = files.contains { $0.writer != nil }
            writer.write(hasAuthors ? Self.authoredExtendTag : 16)
            writer.writeList(files) { $1.encode(into: &$0) }
            writer.writeList(numbers) { $1.encode(into: &$0) }
            var authors = AuthorRun()
            for file in files where hasAuthors { authors.write(file.writer, into: &writer) }
        case .lock(let wish, let waits):
            writer.write(17 as UInt8)
            wish.encode(into: &writer)
            writer.write(waits)
        case .unlock(let ranges):
            writer.write(18 as UInt8)
            writer.writeList(ranges) { $1.encode(into: &$0) }
        case .openSession(let nonce, let label): writer.put(tag: 19, nonce, label)
        case .reserve(let count): writer.put(tag: 21, count)
        case .access(let accesses):
            writer.write(23 as UInt8)
            writer.writeList(accesses) {
                $0.write($1.inode)
                $0.write($1.time)
            }
        case .delegate(let directories, let names):
            writer.write(24 as UInt8)
            writer.writeList(directories) { $0.write($1) }
            writer.write(names)
        case .volume(let change): writer.put(tag: 25, change)
        case .succeed(let step): writer.put(tag: 27, step)
        case .publish(let request): writer.put(tag: 28, request)
        case .remove(let removal): writer.put(tag: 29, removal)
        case .reallocate(let place, let set): writer.put(tag: Self.reallocationTag, place, set)
        case .journal(let entries):
            let hasAuthors = entries.contains { $0.author != nil }
            writer.write(hasAuthors ? Self.authoredJournalTag : Self.journalTag)
            var authors = AuthorRun()
            writer.writeList(entries) {
                $0.write($1.time)
                $1.change.encode(into: &$0)
                if hasAuthors, $1.change.hasAuthor { authors.write($1.author, into: &$0) }
            }
        }
    }

    private static let journalTag: UInt8 = 22
    /// This tag and a remover precede the tag of a removal.
    package static let removerTag: UInt8 = 26
    package static let reallocationTag: UInt8 = 200
    private static let authoredJournalTag: UInt8 = 201
    private static let authoredExtendTag: UInt8 = 202

    /// The first tag of a change that has several encodings.
    package static func plainTag(_ tag: UInt8) -> UInt8 {
        switch tag {
        case Creation.longTag: 1
        case authoredJournalTag: journalTag
        case authoredExtendTag: 16
        default: tag
        }
    }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        let tag = try reader.read(UInt8.self)
        guard Self.plainTag(tag) == Self.journalTag else {
            try self.init(tag, from: &reader)
            return
        }
        var authors = AuthorRun()
        self = .journal(
            try reader.readList(bound: Limits.journalBatch) { (reader) throws(DecodeError) in
                // Journals cannot be nested, which bounds the recursion.
                var entry = JournalEntry(
                    time: try reader.readTimestamp(),
                    change: try Change(try reader.read(UInt8.self), from: &reader))
                if tag != Self.journalTag, entry.change.hasAuthor {
                    entry.author = try authors.read(from: &reader)
                }
                return entry
            })
    }

    private init(_ tag: UInt8, from reader: inout ByteReader) throws(DecodeError) {
        let remover = tag == Self.removerTag ? try Remover(from: &reader) : nil
        let tag = remover == nil ? tag : try reader.read(UInt8.self)
        guard remover == nil || (3...5).contains(tag) else {
            throw .invalid(field: "removal", value: UInt64(tag))
        }
        switch tag {
        case 1, Creation.longTag: self = .create(try Creation(tag, from: &reader))
        case 2:
            self = .link(
                try reader.read(), parent: try reader.read(), name: try reader.readField())
        case 3:
            self = .unlink(
                parent: try reader.read(), name: try reader.readField(),
                holders: try reader.readNames(), by: remover)
        case 4:
            self = .removeDirectory(
                parent: try reader.read(), name: try reader.readField(), by: remover)
        case 5:
            let (parent, name) = (try reader.read(InodeID.self), try reader.readField())
            let (newParent, newName) = (try reader.read(InodeID.self), try reader.readField())
            let flags = RenameFlags(rawValue: try reader.read())
            self = .rename(
                parent: parent, name: name, newParent: newParent, newName: newName, flags: flags,
                holders: try reader.readNames(),
                whiteout: flags.contains(.whiteout)
                    ? Whiteout(
                        user: try reader.read(), group: try reader.read(),
                        inode: try reader.get()) : nil, by: remover)
        case 6: self = .setAttributes(try reader.read(), try AttributeChanges(from: &reader))
        case 10:
            self = .setExtendedAttribute(
                try reader.read(), name: try reader.readField(), value: try reader.readField(),
                flags: ExtendedFlags(rawValue: try reader.read()))
        case 11: self = try .removeExtendedAttribute(reader.get(), name: reader.readField())
        case 7: self = .truncate(try reader.read(), size: try reader.read())
        case 9:
            self = .allocate(
                try reader.read(), first: try reader.read(), sets: try reader.readNames())
        case 12: self = .renewSession
        case 13: self = try .releaseOrphans(reader.readNames())
        case 14: self = .closeSession
        case 15: self = try .operate(reader.get())
        case 16, Self.authoredExtendTag:
            var files = try reader.readList(bound: Bound.list, FileEnd.init(from:))
            let numbers = try reader.readList(bound: Limits.setNumbers, SetNumber.init(from:))
            var authors = AuthorRun()
            for index in files.indices where tag != 16 {
                files[index].writer = try authors.read(from: &reader)
            }
            self = .extend(files, numbers: numbers)
        case 17: self = .lock(try FileLock(from: &reader), waits: try reader.readBool())
        case 18: self = try .unlock(reader.readList(bound: Bound.list, FileLock.init(from:)))
        case 19:
            self = try .openSession(
                nonce: reader.get(), label: reader.readString(bound: Limits.label))
        case 21: self = try .reserve(reader.get())
        case 23:
            self = .access(
                try reader.readList(bound: Bound.list) { (reader) throws(DecodeError) in
                    Access(inode: try reader.read(), time: try reader.readTimestamp())
                })
        case 24: self = .delegate(try reader.readNames(), names: try reader.read())
        case 25: self = try .volume(reader.get())
        case 27: self = try .succeed(reader.get())
        case 28: self = try .publish(reader.get())
        case 29: self = try .remove(reader.get())
        case Self.reallocationTag: self = try .reallocate(reader.get(), to: reader.get())
        default: throw .invalid(field: "change", value: UInt64(tag))
        }
    }
}

extension Creation {
    /// The tag of a creation with flags, a umask or a reserved inode.
    fileprivate static let longTag: UInt8 = 20

    fileprivate func encode(into writer: inout ByteWriter) {
        let flags = (isOpen ? 1 : 0 as UInt8) | (isHeld ? 2 : 0) | (umask == 0 ? 0 : 4)
        let isLong = flags != 0 || inode != nil
        writer.write(isLong ? Self.longTag : 1)
        writer.write(parent)
        writer.writeBytes(name)
        writer.write(kind.rawValue)
        writer.write(mode)
        writer.write(user)
        writer.write(group)
        writer.write(device)
        writer.writeBytes(target)
        writer.writeOptional(set) { $0.write($1) }
        guard isLong else { return }
        writer.write(flags)
        writer.writeOptional(inode) { $0.write($1) }
        if umask != 0 { writer.write(umask) }
    }
    fileprivate init(_ tag: UInt8, from reader: inout ByteReader) throws(DecodeError) {
        parent = try reader.read()
        name = try reader.readField()
        kind = try FileKind(from: &reader)
        mode = try reader.read()
        user = try reader.read()
        group = try reader.read()
        device = try reader.read()
        target = try reader.readField()
        set = try reader.readBool() ? reader.read(SetID.self) : nil
        let flags = tag == Self.longTag ? try reader.read(UInt8.self) : 0
        guard flags < 8 else { throw .invalid(field: "flags of a creation", value: UInt64(flags)) }
        isOpen = flags & 1 != 0
        isHeld = flags & 2 != 0
        inode = nil
        if tag == Self.longTag, try reader.readBool() { inode = try reader.read(InodeID.self) }
        umask = flags & 4 != 0 ? try reader.read() : 0
    }
}

extension ByteReader {
    fileprivate mutating func readField() throws(DecodeError) -> [UInt8] {
        try readArray(bound: Bound.bytes)
    }
    fileprivate mutating func readNames<Name: Identifier>() throws(DecodeError) -> [Name] {
        try get(atMost: Bound.list)
    }
}
