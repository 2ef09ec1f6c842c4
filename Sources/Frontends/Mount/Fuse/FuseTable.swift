// The callback table for libfuse, and the negotiation of capabilities with the kernel.

import CFuse
import Glibc

extension FuseOperations {
    /// The callbacks. The session's user data must be a `FuseOperations`.
    static var table: fuse_lowlevel_ops {
        var table = fuse_lowlevel_ops()
        table.`init` = { operations, connection in
            agree(
                connection!,
                Unmanaged<FuseOperations>.fromOpaque(operations!).takeUnretainedValue())
        }
        table.destroy = {
            Unmanaged<FuseOperations>.fromOpaque($0!).takeUnretainedValue().destroy()
        }
        // This receives syncfs requests; see NewerRequests.swift.
        table.access = { request, _, _ in of(request).syncfs(FuseRequest(raw: request!)) }
        addNames(to: &table)
        addFiles(to: &table)
        addAttributes(to: &table)
        addLocks(to: &table)
        return table
    }

    private static func addNames(to table: inout fuse_lowlevel_ops) {
        table.lookup = { request, parent, name in
            if let relative = RelativeName(name!) {
                of(request).look(FuseRequest(raw: request!), parent, relative)
            } else {
                of(request).lookup(FuseRequest(raw: request!), parent, name!)
            }
        }
        table.forget = { request, node, count in
            of(request).forget(node, count: count)
            FuseRequest(raw: request!).replyNone()
        }
        table.forget_multi = { request, count, items in
            for item in UnsafeBufferPointer(start: items, count: count) {
                of(request).forget(item.ino, count: item.nlookup)
            }
            FuseRequest(raw: request!).replyNone()
        }
        table.readlink = { of($0).readlink(FuseRequest(raw: $0!), $1) }
        table.mknod = { request, parent, name, mode, device in
            of(request).makeNode(
                FuseRequest(raw: request!), parent, name!, mode: mode, device: device)
        }
        table.mkdir = { request, parent, name, mode in
            of(request).makeNode(
                FuseRequest(raw: request!), parent, name!, mode: mode & 0o7777 | S_IFDIR, device: 0)
        }
        table.unlink = { of($0).unlink(FuseRequest(raw: $0!), $1, $2!) }
        table.rmdir = { of($0).rmdir(FuseRequest(raw: $0!), $1, $2!) }
        table.symlink = { of($0).symlink(FuseRequest(raw: $0!), $1!, $2, $3!) }
        table.rename = { request, parent, name, newParent, newName, flags in
            of(request).rename(
                FuseRequest(raw: request!), parent, name!, newParent, newName!, flags: flags)
        }
        table.link = { of($0).link(FuseRequest(raw: $0!), $1, $2, $3!) }
        table.opendir = { of($0).opendir(FuseRequest(raw: $0!), $1, $2!) }
        table.readdir = { of($0).readdir(FuseRequest(raw: $0!), $1, $2, $3, $4!) }
        table.readdirplus = { request, number, size, offset, info in
            of(request).readdirplus(FuseRequest(raw: request!), number, size, offset, info!)
        }
        table.releasedir = { request, _, info in
            of(request).releasedir(FuseRequest(raw: request!), info!)
        }
    }

    private static func addFiles(to table: inout fuse_lowlevel_ops) {
        table.open = { of($0).open(FuseRequest(raw: $0!), $1, $2!) }
        table.create = { of($0).create(FuseRequest(raw: $0!), $1, $2!, $3, $4!) }
        table.read = { request, _, size, offset, info in
            of(request).read(FuseRequest(raw: request!), size, offset, info!)
        }
        table.write = { request, _, bytes, size, offset, info in
            of(request).write(
                FuseRequest(raw: request!), UnsafeRawBufferPointer(start: bytes, count: size),
                offset, info!)
        }
        table.flush = { request, _, info in of(request).flush(FuseRequest(raw: request!), info!) }
        table.fsync = { request, _, _, info in
            of(request).fsync(FuseRequest(raw: request!), info!)
        }
        table.fsyncdir = { request, number, _, _ in
            of(request).fsyncdir(FuseRequest(raw: request!), number)
        }
        table.fallocate = { request, _, mode, offset, length, info in
            of(request).fallocate(FuseRequest(raw: request!), mode, offset, length, info!)
        }
        table.copy_file_range = {
            request, _, offset, source, _, start, target, count, flags in
            of(request).copy(
                FuseRequest(raw: request!), source!, offset, target!, start, count, flags)
        }
        table.lseek = { request, _, offset, whence, info in
            of(request).seek(FuseRequest(raw: request!), offset, whence, info!)
        }
        table.release = { request, _, info in
            of(request).release(FuseRequest(raw: request!), info!)
        }
    }

    private static func addAttributes(to table: inout fuse_lowlevel_ops) {
        table.getattr = { request, number, _ in
            of(request).getattr(FuseRequest(raw: request!), number)
        }
        table.setattr = { request, number, wanted, set, _ in
            of(request).setattr(FuseRequest(raw: request!), number, wanted!, set)
        }
        table.statfs = { of($0).statfs(FuseRequest(raw: $0!), $1) }
        table.getxattr = { of($0).getxattr(FuseRequest(raw: $0!), $1, $2!, $3) }
        table.listxattr = { of($0).listxattr(FuseRequest(raw: $0!), $1, $2) }
        table.setxattr = { request, number, name, value, size, flags in
            of(request).setxattr(
                FuseRequest(raw: request!), number, name!,
                UnsafeRawBufferPointer(start: value, count: size), flags)
        }
        // This receives statx requests; see NewerRequests.swift.
        table.bmap = { request, number, _, _ in
            of(request).statx(FuseRequest(raw: request!), number)
        }
        table.ioctl = { request, number, command, _, _, _, input, inputSize, room in
            of(request).ioctl(
                FuseRequest(raw: request!), number, UInt32(truncatingIfNeeded: command),
                UnsafeRawBufferPointer(start: input, count: inputSize), room: room)
        }
        table.removexattr = { of($0).removexattr(FuseRequest(raw: $0!), $1, $2!) }
    }
}

/// The `FuseOperations` that serves a request.
func of(_ request: fuse_req_t?) -> FuseOperations {
    Unmanaged<FuseOperations>.fromOpaque(fuse_req_userdata(request)!).takeUnretainedValue()
}

/// Requests capabilities from the kernel. These are left out on purpose:
/// - splice, because checksums need the bytes in this process;
/// - the writeback cache, because the client controls sizes and times;
/// - HANDLE_KILLPRIV, so that the kernel clears set-uid bits;
/// - AUTO_INVAL_DATA, which fetches attributes before each read. The mount invalidates instead.
private func agree(
    _ connection: UnsafeMutablePointer<fuse_conn_info>, _ operations: FuseOperations
) {
    var bits = martlet_capabilities()
    if operations.options.hasAccessLists { bits |= martlet_acl_capabilities() }
    connection.pointee.want = connection.pointee.capable & bits
    connection.pointee.max_write = UInt32(FuseOperations.maxTransfer)
    connection.pointee.max_background = 64
    connection.pointee.congestion_threshold = 48
    connection.pointee.time_gran = 1
}
