// The ioctls of chattr and lsattr: FS_IOC_GETFLAGS, FS_IOC_FSGETXATTR and their setters. The kernel
// has already checked that the caller may change the flags.

import Base
import CFuse
import Client
import Glibc
import Wire

/// Each flag, with its bit in the two ioctl formats.
private let flags: [(flag: InodeFlags, bit: UInt32, extendedBit: UInt32)] = [
    (.immutable, 0x10, 0x8), (.appendOnly, 0x20, 0x10),
]

/// The ioctl numbers, without their size fields.
private enum Wish: UInt32 {
    case get = 0x8000_6601
    case set = 0x4000_6602
    /// These use struct fsxattr, whose first word holds the flags.
    case getExtended = 0x8000_581F
    case setExtended = 0x4000_5820

    init?(_ command: UInt32) { self.init(rawValue: command & ~0x3FFF_0000) }
}

extension FuseOperations {
    func ioctl(
        _ request: FuseRequest, _ number: fuse_ino_t, _ command: UInt32,
        _ input: UnsafeRawBufferPointer, room: Int
    ) {
        if command == UserRequest.ioctl {
            return UserControl(request, on: inode(number), self).serve(input)
        }
        if command == SyncControl.ioctl { return syncAll(request) }
        guard let wish = Wish(command) else { return request.fail(.notImplemented) }
        let isExtended = wish == .getExtended || wish == .setExtended
        let answer = request.attempt { (cancellation) throws(FileError) -> [UInt8] in
            guard wish == .set || wish == .setExtended else {
                let found = try fileSystem.attributes(inode(number), cancellation).flags
                let bits = flags.reduce(0 as UInt32) {
                    found.contains($1.flag) ? $0 | (isExtended ? $1.extendedBit : $1.bit) : $0
                }
                var writer = ByteWriter()
                writer.write(bits)
                writer.appendZeros(max(0, room - writer.count))
                return writer.bytes
            }
            guard input.count >= 4 else { throw .invalid }
            var bits = input.loadUnaligned(as: UInt32.self)
            var changes = AttributeChanges()
            changes.flags = []
            for (flag, bit, extendedBit) in flags {
                let bit = isExtended ? extendedBit : bit
                if bits & bit != 0 { changes.flags?.insert(flag) }
                bits &= ~bit
            }
            // Other flags, project ids and extent sizes are not supported.
            guard bits == 0, input.dropFirst(4).allSatisfy({ $0 == 0 }) else {
                throw .notSupported
            }
            _ = try fileSystem.setAttributes(inode(number), changes, size: nil, cancellation)
            return []
        }
        guard let answer else { return }
        answer.withUnsafeBytes { _ = fuse_reply_ioctl(request.raw, 0, $0.baseAddress, $0.count) }
    }
}
