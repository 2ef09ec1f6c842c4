// Makes the kernel take a larger size of a file, without a change of its pages (K24).
//
// `fuse_notify_store` extends the file before it copies the data, but ignores an empty range. The
// mount therefore stores the last byte from a null pointer, so that the copy fails. The kernel does
// not promise that order, so each mount probes it.

import Base
import CFuse
import Glibc
import Platform

package enum SizeExtension {
    static func send(_ inode: InodeID, size: UInt64, to device: Int32) {
        let (length, notifyStore): (UInt32, UInt32) = (41, 4)
        // A fuse_out_header and a fuse_notify_store_out. libfuse would log the expected EFAULT.
        var head = ByteWriter()
        for word in [length, notifyStore] { head.write(word) }
        for word in [0, inode.rawValue, size - 1, 1] { head.write(word) }
        var bytes = head.bytes
        bytes.withUnsafeMutableBytes { head in
            let parts = [
                iovec(iov_base: head.baseAddress, iov_len: head.count),
                iovec(iov_base: nil, iov_len: 1),
            ]
            _ = writev(device, parts, 2)
        }
    }

    /// Whether the kernel extends the root of a private, detached mount that is a regular file.
    /// Returns nil if the process may not create one.
    package static func probe() -> Bool? {
        let flags = O_RDWR | O_CLOEXEC | O_NONBLOCK
        guard let device = try? Descriptor(open("/dev/fuse", flags), from: "open"),
            let file = try? Descriptor(martlet_file_mount(device.number), from: "fsmount")
        else { return nil }
        defer { withExtendedLifetime(device) {} }
        guard initialize(device.number), file.size(as: .root) == 0 else { return nil }
        send(.root, size: 1, to: device.number)
        return file.size(as: .root) == 1
    }

    /// Answers FUSE_INIT with protocol 7.26 and no features.
    private static func initialize(_ device: Int32) -> Bool {
        // A fuse_in_header has the request's id in its third and fourth words.
        var request = [UInt32](repeating: 0, count: 4_096)
        guard read(device, &request, 4 * request.count) > 0 else { return false }
        let reply = [80, 0, request[2], request[3], 7, 26] + [UInt32](repeating: 0, count: 14)
        return write(device, reply, 80) == 80
    }
}
