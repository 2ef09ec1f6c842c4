// The records of the recovery log (FORMATS.md). Every later release must read them.

package import Base

/// One fact that the successor of a mount process needs.
package enum RecoveryRecord: Equatable {
    /// A session that may be live.
    case session(SessionID, nonce: UInt64)
    /// The process has stored all its changes, and makes no more.
    case settled
    case handle(HandleRecord)
    /// An owner may hold locks through a handle.
    case hold(handle: UInt64, SessionID, FileLock)
    /// A lock change with this number in the journal is not committed.
    case lockChange(UInt64, LockChange)
    /// A crash would lose a change of this inode.
    case unsynced(InodeID, NamePlace?)
    /// The number of a file's errors, the number that some handle has reported, and the last one.
    case failures(InodeID, count: UInt64, reported: UInt64, FileError)
    /// The number of files with lost changes, and the syncs that have yet to report the error.
    case losses(count: UInt64, FileError, failsSync: Bool, failsNameSync: Bool)
    /// A loss is unreported, but its refusal of destructive calls has run out.
    case removalsResumed
    case lostPath(InodeID, String)
    /// A file or directory whose next `fsync` must fail in a successor; 0 stands for all.
    case lostIn(InodeID)
    /// A removed file that the kernel still refers to.
    case retained(InodeID)
    /// The kernel knows a directory under a second node number.
    case alias(node: UInt64, parent: UInt64)
    /// While an open file has this truncation number, the kernel does not overestimate its size.
    case sized(InodeID, truncation: UInt32)
    /// The name of a directory, for the paths in messages.
    case directory(InodeID, NamePlace)
    /// A hard link of this process is not committed, or is lost.
    case linker(UInt64)

    /// Names and paths are cut to this length. They serve only in messages.
    private static let nameLength = 96
}

/// A handle that the kernel has, or is about to receive.
package struct HandleRecord: Equatable {
    package let number: UInt64
    package let inode: InodeID
    package let options: OpenOptions
    package let isDirect: Bool
    /// The kernel's number of the request that opened it.
    package let request: UInt64
    /// The number of the file's errors that a flush and a write have returned.
    package var flushReported: UInt64
    package var writeReported: UInt64

    package init(
        number: UInt64, inode: InodeID, options: OpenOptions, isDirect: Bool, request: UInt64,
        flushReported: UInt64, writeReported: UInt64
    ) {
        (self.number, self.inode, self.options) = (number, inode, options)
        (self.isDirect, self.request) = (isDirect, request)
        (self.flushReported, self.writeReported) = (flushReported, writeReported)
    }
}

extension RecoveryRecord {
    /// The first byte is the tag, which is never 0.
    func encode(into writer: inout ByteWriter) {
        func write(_ place: NamePlace) {
            writer.write(place.parent)
            writer.writeBytes(place.name.prefix(Self.nameLength))
        }
        switch self {
        case .session(let id, let nonce): writer.put(tag: 1, id, nonce)
        case .settled: writer.write(2 as UInt8)
        case .handle(let handle):
            writer.write(3 as UInt8)
            handle.encode(into: &writer)
        case .hold(let handle, let session, let lock): writer.put(tag: 4, handle, session, lock)
        case .lockChange(let number, let change): writer.put(tag: 5, number, change)
        case .unsynced(let inode, let place):
            writer.write(6 as UInt8)
            writer.write(inode)
            writer.write(place != nil)
            if let place { write(place) }
        case .failures(let inode, let count, let reported, let error):
            writer.put(tag: 7, inode, count, reported, error.rawValue)
        case .losses(let count, let error, let failsSync, let failsNameSync):
            writer.put(tag: 8, count, error.rawValue, failsSync, failsNameSync)
        case .lostPath(let inode, let path):
            writer.put(tag: 9, inode)
            writer.writeBytes(path.utf8.suffix(Self.nameLength))
        case .removalsResumed: writer.write(15 as UInt8)
        case .linker(let process): writer.put(tag: 16, process)
        case .lostIn(let inode): writer.put(tag: 10, inode)
        case .retained(let inode):
            writer.write(11 as UInt8)
            writer.write(inode)
        case .alias(let node, let parent): writer.put(tag: 12, node, parent)
        case .sized(let inode, let truncation):
            writer.write(14 as UInt8)
            writer.write(inode)
            writer.write(truncation)
        case .directory(let inode, let place):
            writer.write(13 as UInt8)
            writer.write(inode)
            write(place)
        }
    }

    init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = try .session(reader.get(), nonce: reader.get())
        case 2: self = .settled
        case 3: self = .handle(try HandleRecord(from: &reader))
        case 4: self = try .hold(handle: reader.get(), reader.get(), reader.get())
        case 5: self = try .lockChange(reader.get(), reader.get())
        case 6: self = try .unsynced(reader.get(), reader.readOptional(Self.readPlace))
        case 7:
            self = try .failures(
                reader.get(), count: reader.get(), reported: reader.get(), FileError(from: &reader))
        case 8:
            self = try .losses(
                count: reader.get(), FileError(from: &reader), failsSync: reader.get(),
                failsNameSync: reader.get())
        case 9:
            let inode: InodeID = try reader.get()
            let bytes = try reader.readBytes(bound: Self.nameLength)
            let cut = bytes.count == Self.nameLength ? "…" : ""
            self = .lostPath(inode, cut + String(decoding: bytes, as: UTF8.self))
        case 10: self = .lostIn(try reader.get())
        case 11: self = .retained(try reader.get())
        case 12: self = try .alias(node: reader.get(), parent: reader.get())
        case 13: self = try .directory(reader.get(), Self.readPlace(&reader))
        case 14: self = try .sized(reader.get(), truncation: reader.get())
        case 15: self = .removalsResumed
        case 16: self = .linker(try reader.get())
        case let tag: throw .invalid(field: "recovery record", value: UInt64(tag))
        }
    }

    private static func readPlace(_ reader: inout ByteReader) throws(DecodeError) -> NamePlace {
        try NamePlace(parent: reader.get(), name: Array(reader.readBytes(bound: nameLength)))
    }
}

extension HandleRecord {
    fileprivate func encode(into writer: inout ByteWriter) {
        writer.write(number)
        writer.write(inode)
        writer.write(options.read)
        writer.write(options.write)
        writer.write(options.append)
        writer.write(isDirect)
        writer.write(request)
        writer.write(flushReported)
        writer.write(writeReported)
    }

    fileprivate init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            number: reader.get(), inode: reader.get(),
            options: OpenOptions(read: reader.get(), write: reader.get(), append: reader.get()),
            isDirect: reader.get(), request: reader.get(), flushReported: reader.get(),
            writeReported: reader.get())
    }
}
