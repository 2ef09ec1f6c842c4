// An open file of a cell.

import Base
import Client
import ClientData
import Glibc

/// An open regular file. It has no position: each read and write names its offset.
///
/// Permissions are checked when the file is opened. The file stays usable if it is renamed or
/// removed. Any number of threads may call at the same time.
public final class File: Sendable {
    /// How a file is opened. At least one of `read` and `write` is required.
    public struct Options: OptionSet, Sendable {
        public let rawValue: Int
        public init(rawValue: Int) { self.rawValue = rawValue }

        public static let read = Options(rawValue: 1)
        public static let write = Options(rawValue: 2)
        /// Creates the file if it does not exist.
        public static let create = Options(rawValue: 4)
        /// Fails with `alreadyExists` if the name exists. Requires `create`.
        public static let exclusive = Options(rawValue: 8)
        /// Empties the file. Requires `write`.
        public static let truncate = Options(rawValue: 16)
    }

    private let handle: OpenFile
    private let path: RemotePath
    private let isWritable: Bool
    private let caller: CallerContext
    private let connection: Connection
    private let state = CloseGuard("the file")

    init(
        _ handle: OpenFile, at path: RemotePath, isWritable: Bool, _ caller: CallerContext,
        _ connection: Connection
    ) {
        self.handle = handle
        self.path = path
        self.isWritable = isWritable
        self.caller = caller
        self.connection = connection
    }

    deinit {
        do throws(MartletError) { try close() } catch {
            // The connection has stored or reported the data when it was closed.
            if error.errno != EBADF { Warnings.report("an unreferenced file: \(error.message)") }
        }
    }

    /// The current attributes. `name` is the name under which the file was opened.
    public func stat() throws(MartletError) -> FileInfo {
        try use { (fileSystem) throws(FileError) in
            FileInfo(path.name, try fileSystem.attributes(handle.inode))
        }
    }

    /// Fills `buffer` and returns the byte count, which is smaller only at the end of the file.
    public func read(
        into buffer: UnsafeMutableRawBufferPointer, at offset: UInt64
    ) throws(MartletError) -> Int {
        try use { (fileSystem) throws(FileError) in
            var done = 0
            while done < buffer.count, offset < Limits.fileSize {
                let rest = UnsafeMutableRawBufferPointer(rebasing: buffer[done...].prefix(1 << 20))
                let count = try fileSystem.read(handle, at: offset + UInt64(done), into: rest)
                if count == 0 { break }
                done += count
            }
            return done
        }
    }

    /// Returns `count` bytes, or fewer at the end of the file. `Int.max` reads to the end.
    /// Fails with `ENOMEM` if the system refuses the memory for the result.
    public func read(count: Int, at offset: UInt64) throws(MartletError) -> [UInt8] {
        guard count >= 0 else { throw MartletError(file: .invalid, path.text) }
        let buffer = UnsafeMutableRawBufferPointer.allocate(
            byteCount: min(count, 1 << 20), alignment: 16)
        defer { buffer.deallocate() }
        var bytes: [UInt8] = []
        while true {
            let room = UnsafeMutableRawBufferPointer(rebasing: buffer.prefix(count - bytes.count))
            let done = try read(into: room, at: offset + UInt64(bytes.count))
            if bytes.count + done > max(bytes.capacity, buffer.count) {
                let size = try stat().size
                let expected = Int(clamping: size - min(size, offset))
                let capacity = max(expected, bytes.count + done, bytes.count + bytes.count / 8)
                try reserve(min(count, capacity), in: &bytes)
            }
            bytes += UnsafeRawBufferPointer(rebasing: room[..<done])
            if done < room.count || bytes.count == count { return bytes }
        }
    }

    /// Swift traps if an allocation fails, so this asks the kernel for the memory first.
    private func reserve(_ capacity: Int, in bytes: inout [UInt8]) throws(MartletError) {
        // The read cache grows while the array is filled.
        let size = capacity + min(capacity, 128 << 20)
        let probe = mmap(nil, size, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0)
        guard probe != MAP_FAILED else {
            throw MartletError(errno: ENOMEM, "\(path.text): cannot read \(capacity) bytes at once")
        }
        munmap(probe, size)
        bytes.reserveCapacity(capacity)
    }

    /// Writes all bytes. They are buffered, and durable only after `sync` or `close`. After an
    /// error, some of them may have been written.
    public func write(_ bytes: UnsafeRawBufferPointer, at offset: UInt64) throws(MartletError) {
        try use { (fileSystem) throws(FileError) in
            guard isWritable else { throw .badHandle }
            if bytes.isEmpty { return }
            try caller.dropPrivileges(of: handle.inode)
            try fileSystem.write(handle, at: offset, bytes)
        }
    }

    /// Writes all bytes of an array, under the same rules.
    public func write(_ bytes: [UInt8], at offset: UInt64) throws(MartletError) {
        try bytes.withUnsafeBytes { bytes in
            Result { () throws(MartletError) in try write(bytes, at: offset) }
        }.get()
    }

    /// Makes the written data and the size durable, like fsync(2).
    public func sync() throws(MartletError) {
        try use { (fileSystem) throws(FileError) in try fileSystem.sync(handle) }
    }

    /// Makes the written data durable and visible to other clients, and closes the file.
    ///
    /// The file is closed even if the call throws. Closing twice does nothing. A file that is no
    /// longer referenced closes itself in the same way, and logs an error.
    public func close() throws(MartletError) {
        guard state.close() else { return }
        try connection.use { () throws(MartletError) in
            defer { caller.fileSystem.release(handle) }
            guard isWritable else { return }
            try attempt(path.text) { () throws(FileError) in try caller.fileSystem.flush(handle) }
        }
    }

    private func use<Value>(
        _ body: (FileSystem) throws(FileError) -> Value
    ) throws(MartletError) -> Value {
        try state.use { () throws(MartletError) in
            try connection.use { () throws(MartletError) in
                try attempt(path.text) { () throws(FileError) in try body(caller.fileSystem) }
            }
        }
    }
}
