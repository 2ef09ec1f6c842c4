// The connection to the kernel: a libfuse session on a descriptor of /dev/fuse. The mount reads the
// requests itself, and libfuse decodes them and encodes the replies.

import CFuse
import Glibc
import Logging
import Platform
import Synchronization

/// Threads can share it, because libfuse has its own locking.
struct FuseConnection: @unchecked Sendable {
    /// What becomes of the next reply. A process has only one connection.
    private enum Reply: UInt8, AtomicRepresentable {
        case ordinary
        /// It answers INIT, and gets the capabilities that libfuse does not know.
        case first
        /// It answers an INIT that a predecessor has answered.
        case repeated
    }
    private static let nextReply = Atomic(Reply.ordinary)

    let session: OpaquePointer
    /// It stays open until the process ends.
    let descriptor: Descriptor
    var device: Int32 { descriptor.number }

    /// A buffer for the largest request.
    static func makeBuffer() -> UnsafeMutableRawBufferPointer {
        .allocate(byteCount: FuseOperations.maxTransfer + 4_096, alignment: 16)
    }

    /// Mounts the file system, after removing any stale mount at the mount point.
    init(
        mounting settings: MountSettings, _ operations: FuseOperations, _ memory: MountMemory,
        log: Logger
    ) throws(MountError) {
        let (point, options) = (settings.point, operations.options)
        try point.makeFree()
        var answer = stat()
        guard stat(point.path, &answer) == 0, answer.st_mode & S_IFMT == S_IFDIR else {
            throw .notDirectory(point.path)
        }
        let session = try Self.makeSession(operations, source: settings.source)
        let seal = MountPointSeal(of: point)
        let descriptor: Descriptor
        do throws(SystemCallError) {
            descriptor = try BlockMount.mount(settings.source, on: point, options)
        } catch {
            log.info("the kernel will not pass sync and umount to this mount: \(error)")
            descriptor = try Self.mountPlainly(session, on: point, options)
        }
        self.init(session, descriptor)
        do throws(MountError) {
            try negotiate(memory.initSlot, options)
        } catch {
            // No thread would answer the request of the unmount.
            point.abort()
            _ = point.unmount(.lazily)
            throw error
        }
        do throws(SystemCallError) { try seal?.remove() } catch {
            log.warning("the mount point stays immutable: \(error)")
        }
    }

    private static func mountPlainly(
        _ session: OpaquePointer, on point: MountPoint, _ options: SystemOptions
    ) throws(MountError) -> Descriptor {
        let (result, said) = hearingErrors { fuse_session_mount(session, point.path) }
        guard result == 0 else {
            fuse_session_destroy(session)
            throw .fuse(reasonNotToMount(on: point.path, said))
        }
        if options.needMore, case let code = point.complete(options), code != 0,
            options.refusesLinks
        {
            _ = point.unmount(.lazily)
            throw .system("nosymfollow on \(point.path)", code)
        }
        return Descriptor(owning: fuse_session_fd(session))
    }

    /// Continues the connection of a predecessor. libfuse learns the kernel's capabilities from the
    /// INIT request that the first process has kept.
    init(inheriting descriptor: Descriptor, _ operations: FuseOperations, _ memory: MountMemory)
        throws(MountError)
    {
        self.init(try Self.makeSession(operations, source: "martlet"), descriptor)
        let buffer = Self.makeBuffer()
        defer { buffer.deallocate() }
        memory.initSlot.copy(to: buffer)
        if operations.options.allowsIDMaps { NewerCapabilities.requestIDMaps() }
        Self.nextReply.store(.repeated, ordering: .relaxed)
        process(buffer, count: memory.initSlot.length)
    }

    private init(_ session: OpaquePointer, _ descriptor: Descriptor) {
        (self.session, self.descriptor) = (session, descriptor)
        var io = martlet_io()
        io.read = { file, buffer, size, _ in Glibc.read(file, buffer, size) }
        io.writev = { file, parts, count, _ in FuseConnection.send(parts!, count, to: file) }
        martlet_set_io(session, &io, descriptor.number)
    }

    private static func send(_ parts: UnsafeMutablePointer<iovec>, _ count: Int32, to file: Int32)
        -> Int
    {
        if nextReply.load(ordering: .relaxed) != .ordinary {
            if nextReply.exchange(.ordinary, ordering: .relaxed) == .repeated { return 0 }
            if count > 1 { NewerCapabilities.accept(in: parts[1].iov_base!) }
        }
        return writev(file, parts, count)
    }

    /// Answers INIT, which the kernel sends first.
    private func negotiate(_ slot: RequestSlot, _ options: SystemOptions) throws(MountError) {
        let buffer = Self.makeBuffer()
        defer { buffer.deallocate() }
        let code = slot.receive(from: device, into: buffer)
        guard code == 0 else { throw .system("reading the kernel's first request", code) }
        if options.allowsIDMaps { NewerCapabilities.requestIDMaps() }
        Self.nextReply.store(.first, ordering: .relaxed)
        process(buffer, count: slot.length)
        guard options.allowsIDMaps, !NewerCapabilities.offersIDMaps else { return }
        throw .fuse("the option idmap needs Linux 6.12 or later; mount without it")
    }

    /// Serves the request in a buffer.
    func process(_ buffer: UnsafeMutableRawBufferPointer, count: Int) {
        var request = fuse_buf()
        (request.mem, request.size) = (buffer.baseAddress, count)
        FuseOpcode.translate(request)
        fuse_session_process_buf(session, &request)
    }

    private static func makeSession(_ operations: FuseOperations, source: String)
        throws(MountError) -> OpaquePointer
    {
        var options = [
            "fsname=\(source.escapedForLibrary)", "subtype=martlet", "default_permissions",
        ]
        if geteuid() == 0 { options.append("allow_other") }
        options += operations.options.forLibrary
        let words = ["martlet", "-o", options.joined(separator: ",")]
        var arguments = words.map { strdup($0) } + [nil]
        defer { for argument in arguments { free(argument) } }
        var table = FuseOperations.table
        let made = arguments.withUnsafeMutableBufferPointer { pointers in
            var parsed = fuse_args(
                argc: Int32(pointers.count - 1), argv: pointers.baseAddress, allocated: 0)
            defer { fuse_opt_free_args(&parsed) }
            return martlet_session_new(
                &parsed, &table, Unmanaged.passUnretained(operations).toOpaque())
        }
        guard let made else {
            throw .fuse("libfuse refuses the options \(options.joined(separator: ","))")
        }
        return made
    }
}
