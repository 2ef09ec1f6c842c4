// What the kernel reports about a disk's device and the host's memory.

import Base
import Glibc

package enum Hardware {
    /// The kind of the block device with this number. File systems without a device of their own,
    /// such as btrfs and ZFS, count as solid state. So do virtual disks, which claim to rotate
    /// whatever is behind them.
    static func kind(ofDevice device: UInt64) -> Medium {
        let major = device >> 8 & 0xFFF | device >> 32 & 0xFFFF_F000
        let minor = device & 0xFF | device >> 12 & 0xFFFF_FF00
        guard let resolved = realpath("/sys/dev/block/\(major):\(minor)", nil) else {
            return .ssd
        }
        defer { free(resolved) }
        let path = String(cString: resolved)
        let isVirtual = path.split(separator: "/").contains {
            $0.hasPrefix("virtio") || $0.hasPrefix("vbd-")
        }
        // A partition has the queue of its parent.
        let flag =
            number(in: path + "/queue/rotational") ?? number(in: path + "/../queue/rotational")
        return flag == 1 && !isVirtual ? .hdd : .ssd
    }

    /// Whether a directory is on ext4 or XFS. Some other file systems accept RWF_NOWAIT, but read
    /// metadata or even the data before io_submit returns.
    static func readsWithoutWaiting(in directory: OwnedDescriptor) -> Bool {
        // Swift does not import `struct statfs`, whose first word is the type.
        typealias Query = @convention(c) (Int32, UnsafeMutablePointer<Int>) -> Int32
        let (ext4, xfs) = (0xEF53, 0x5846_5342)
        var status = [Int](repeating: 0, count: 32)
        guard let symbol = dlsym(nil, "fstatfs"),
            unsafeBitCast(symbol, to: Query.self)(directory.number, &status) == 0
        else { return false }
        return status[0] == ext4 || status[0] == xfs
    }

    /// Bytes of physical memory, or the limit of the process's cgroup (version 2) if that is lower.
    package static let memory: UInt64 = {
        let pages = UInt64(max(0, sysconf(Int32(_SC_PHYS_PAGES))))
        var bytes = pages * UInt64(getpagesize())
        let entry = lines(of: "/proc/self/cgroup").first { $0.hasPrefix("0::") } ?? ""
        var path = "/sys/fs/cgroup"
        for name in [""] + entry.dropFirst(3).split(separator: "/") {
            path += "/\(name)"
            bytes = min(bytes, number(in: path + "/memory.max") ?? .max)
        }
        return bytes
    }()

    private static func number(in path: String) -> UInt64? {
        lines(of: path).first.flatMap { UInt64($0) }
    }

    /// The lines of a short file; none if it cannot be read.
    private static func lines(of path: String) -> [Substring] {
        guard let file = try? OwnedDescriptor(path, O_RDONLY) else { return [] }
        var text = [UInt8](repeating: 0, count: 4_096)
        let count = withExtendedLifetime(file) { read(file.number, &text, text.count) }
        return String(decoding: text.prefix(max(0, count)), as: UTF8.self).split(separator: "\n")
    }
}
