// The flags that chattr(1) sets on a local file. The numbers are those of linux/fs.h.

import Glibc

package enum ChattrFlags {
    /// FS_IMMUTABLE_FL.
    package static let immutable: Int32 = 0x10
    /// FS_NOCOW_FL.
    package static let noCopyOnWrite: Int32 = 0x80_0000

    /// FS_IOC_GETFLAGS. Returns -1 and sets errno after a failure.
    package static func get(_ file: Int32, _ flags: inout Int32) -> Int32 {
        ioctl(file, 0x8008_6601, &flags)
    }
    /// FS_IOC_SETFLAGS. Returns -1 and sets errno after a failure.
    package static func set(_ file: Int32, _ flags: Int32) -> Int32 {
        var flags = flags
        return ioctl(file, 0x4008_6602, &flags)
    }
}
