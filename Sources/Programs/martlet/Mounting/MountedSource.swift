// Sends the requests of a user without a key through a mount, with the permissions of this process.

import Base
import Glibc
import MartletKit
import Mount
import Platform
import VolumeTools
import Wire

final class MountedSource: DeletedSource {
    /// The outermost directory of the mount on the way to the path that the user can open.
    let prefix: PathNames
    private let file: Int32
    private let mount: MountEntry

    init(_ path: MountedPath) throws(MartletError) {
        let ways = (0...path.existing.count).reversed().lazy.map {
            Array(path.directory.dropLast($0))
        }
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

    func object(at path: [UInt8], followLast: Bool) throws(FileError) -> FoundObject {
        let (path, flags) = ([UInt8(ascii: ".")] + path, followLast ? 0 : AT_SYMLINK_NOFOLLOW)
        guard let status = stat(of: path, in: file, flags: flags) else { throw Self.lastError }
        let own = DirectoryTotals(bytes: UInt64(status.st_size), files: 1, changed: status.changed)
        return (status.inode, status.st_mode & S_IFMT == S_IFDIR ? nil : own)
    }

    /// A mount does not walk a tree for its caller.
    func list(_ directory: InodeID) throws(FileError) -> TotalsPage { throw .notSupported }

    func owners(ofVolumeAt path: [UInt8]) -> [OwnerUsage]? { nil }

    func ask(_ query: AccountQuery) throws(FileError) -> AccountReply { try send(.account(query)) }

    func ask(_ query: DeletedQuery) throws(FileError) -> VolumeReply { try send(.query(query)) }

    /// The mount takes one name with each call. Concurrent calls share their commits.
    func restore(_ undeletions: [Undeletion]) -> [Result<Attributes, FileError>] {
        inParallel(undeletions, threads: 16) { [self] undeletion in
            Result { () throws(FileError) -> Attributes in try send(.restore(undeletion)) }
        }
    }

    private func send<Reply: Coded>(_ request: UserRequest) throws(FileError) -> Reply {
        var writer = ByteWriter()
        writer.put(request)
        guard writer.count <= UserRequest.bufferSize else { throw .nameTooLong }
        writer.appendZeros(UserRequest.bufferSize - writer.count)
        var buffer = writer.bytes
        let result = buffer.withUnsafeMutableBytes {
            ioctl(file, UInt(UserRequest.ioctl), $0.baseAddress!)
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
