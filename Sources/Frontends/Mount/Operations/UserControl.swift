// The ioctl with which a user without a key reads accounts, and lists and restores deleted files.
// The kernel checks no permissions for it, so the masters check them for the caller (V15, Q7).

import Base
import CFuse
import Client
import ClientSessions
import Glibc
import Wire

struct UserControl {
    private let request: FuseRequest
    private let fileSystem: FileSystem
    private let scope: UserScope

    /// The request reaches only what is below `directory`, so a bind mount confines it.
    init(_ request: FuseRequest, on directory: InodeID, _ operations: FuseOperations) {
        (self.request, fileSystem) = (request, operations.fileSystem)
        scope = operations.scope(of: request, below: directory)
    }

    func serve(_ input: UnsafeRawBufferPointer) {
        let answer = request.attempt { (cancellation) throws(FileError) -> [UInt8] in
            var (reader, writer) = (ByteReader(Array(input)[...]), ByteWriter())
            switch try? UserRequest(from: &reader) {
            case nil: throw .invalid
            case .query(let query): writer.put(try reply(to: query, cancellation))
            case .account(let query):
                // The mount's own key may allow more than its users may ask.
                guard query.isForUsers else { throw .notPermitted }
                let bytes = UInt32(UserRequest.bufferSize)
                writer.put(try fileSystem.ask(query, in: scope, bytes: bytes, cancellation))
            case .restore(var undeletion):
                guard !isReadOnly else { throw .readOnly }
                undeletion.scope = scope
                writer.put(try fileSystem.restore(undeletion, cancellation))
            }
            guard writer.count <= UserRequest.bufferSize else { throw .nameTooLong }
            return writer.bytes
        }
        answer?.withUnsafeBytes { _ = fuse_reply_ioctl(request.raw, 0, $0.baseAddress, $0.count) }
    }

    private func reply(to query: DeletedQuery, _ cancellation: Cancellation) throws(FileError)
        -> VolumeReply
    {
        var query = query
        if case .entries(let path, let first, _) = query {
            query = .entries(path: path, from: first, bytes: UInt32(UserRequest.bufferSize))
        }
        let reply = try fileSystem.ask(query, in: scope, cancellation)
        guard case .probe(var probe) = reply, isReadOnly else { return reply }
        probe.obstacle = .readOnly
        return .probe(probe)
    }

    /// The kernel passes an ioctl on from a read-only bind mount too, and does not name the mount.
    /// The mount is therefore looked up in /proc. A caller that is not visible there cannot write.
    private var isReadOnly: Bool {
        let thread = request.thread
        let mounts = MountEntry.all(of: "\(thread)").filter(\.isMartlet)
        guard mounts.contains(where: { $0.options.contains("ro") }) else {
            return mounts.isEmpty
        }
        // The first argument of the call is its file descriptor.
        var call = readProcessFile("syscall", of: thread)
        for _ in 0..<1_000 where call == "running\n" {
            usleep(1_000)
            call = readProcessFile("syscall", of: thread)
        }
        let file = call?.split(separator: " ").dropFirst().first.flatMap {
            Int($0.dropFirst(2), radix: 16)
        }
        let id = file.flatMap { readProcessField("mnt_id", in: "fdinfo/\($0)", of: thread) }
        return mounts.first { "\($0.id)" == id }?.options.contains("ro") ?? true
    }
}
