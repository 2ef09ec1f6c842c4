// Lists and restores deleted files through a mount, with the permissions of this process.

import Base
import Glibc
import MartletKit
import Mount
import Platform
import VolumeTools
import Wire

final class MountedDeletedSource: DeletedSource {
    /// The outermost directory of the mount on the way to the path that the user can open.
    let prefix: PathNames
    private let file: Int32
    private let mount: MountEntry

    init(_ path: MountedPath) throws(MartletError) {
        let ways = (0...path.existing.count).reversed().map { Array(path.directory.dropLast($0)) }
        prefix =
            ways.first { RemotePath(names: $0).bytes.withPath { access($0, R_OK) } == 0 }
            ?? path.directory
        mount = path.mount
        let top = RemotePath(names: prefix)
        file = top.bytes.withPath { open($0, O_RDONLY | O_DIRECTORY | O_CLOEXEC) }
        guard file >= 0 else { throw MartletError(errno: errno, top.text) }
    }
    deinit { close(file) }

    /// The path relative to `prefix`.
    func resolve(_ argument: PathArgument) throws(MartletError) -> RemotePath {
        guard let path = MountedPath(argument.text), path.mount == mount,
            path.directory.starts(with: prefix)
        else {
            throw MartletError(
                .usage,
                "\(argument.text.pathBytes.name): without a key, the path must be below "
                    + RemotePath(names: prefix).text)
        }
        return RemotePath(names: path.directory.dropFirst(prefix.count) + path.rest)
    }

    func now() -> Timestamp { WallClock.now() }

    func directory(at path: [UInt8]) throws(FileError) -> InodeID {
        var status = stat()
        guard ([UInt8(ascii: ".")] + path).withPath({ fstatat(file, $0, &status, 0) }) == 0 else {
            throw Self.lastError
        }
        guard status.st_mode & S_IFMT == S_IFDIR else { throw .notDirectory }
        return InodeID(rawValue: UInt64(status.st_ino))
    }

    func ask(_ query: DeletedQuery) throws(FileError) -> VolumeReply { try send(.query(query)) }

    func restore(_ undeletion: Undeletion) throws(FileError) -> Attributes {
        try send(.restore(undeletion))
    }

    private func send<Reply: Coded>(_ request: DeletedRequest) throws(FileError) -> Reply {
        var writer = ByteWriter()
        writer.put(request)
        guard writer.count <= DeletedRequest.bufferSize else { throw .nameTooLong }
        writer.appendZeros(DeletedRequest.bufferSize - writer.count)
        var buffer = writer.bytes
        let result = buffer.withUnsafeMutableBytes {
            ioctl(file, UInt(DeletedRequest.ioctl), $0.baseAddress!)
        }
        guard result == 0 else { throw Self.lastError }
        var reader = ByteReader(buffer[...])
        do throws(DecodeError) { return try reader.get() } catch { throw .io }
    }

    private static var lastError: FileError {
        switch errno {
        case EBUSY: .inUse
        case let code: FileError.allCases.first { $0.errno == code } ?? .io
        }
    }
}
