// What the kernel reports about a disk's device and the host's memory.

package import Base
import Glibc

package enum Hardware {
    /// The SCSI vendors of the disks of hypervisors and clouds, in lower case.
    private static let virtualVendors: Set<String> = [
        "msft", "vmware", "qemu", "vbox", "xensrc", "nutanix", "google", "amazon", "do", "hc",
        "linode", "scw",
    ]
    /// How the models of other virtual disks begin. RAID controllers have a "virtual disk" too.
    private static let virtualModels: [String] = [
        "qemu", "vbox", "vmware", "virtual hd", "blockvolume",
    ]
    /// The most devices that are stacked on each other.
    private static let stackLimit = 16

    /// The kind of the block device with this number. File systems without a device of their own,
    /// such as btrfs and ZFS, count as solid state. So do virtual disks, which claim to rotate
    /// whatever is behind them.
    package static func kind(ofDevice device: UInt64, sysfs: String = "/sys") -> Medium {
        rotates(entry(ofDevice: device, sysfs), sysfs, depth: 0) ? .hdd : .ssd
    }

    private static func entry(ofDevice device: UInt64, _ sysfs: String) -> String {
        let major: UInt64 = device >> 8 & 0xFFF | device >> 32 & 0xFFFF_F000
        let minor: UInt64 = device & 0xFF | device >> 12 & 0xFFFF_FF00
        return "\(sysfs)/dev/block/\(major):\(minor)"
    }

    /// LVM, LUKS, md and loop devices inherit their flag, so the devices below them decide.
    private static func rotates(_ entry: String, _ sysfs: String, depth: Int) -> Bool {
        guard depth < stackLimit, let resolved = realpath(entry, nil) else { return false }
        defer { free(resolved) }
        let path = String(cString: resolved)
        if number(in: path + "/partition") != nil {
            return rotates(path + "/..", sysfs, depth: depth + 1)
        }
        guard number(in: path + "/queue/rotational") == 1 else { return false }
        let below = devices(below: path, sysfs)
        guard !below.isEmpty else { return !isVirtual(path) }
        return below.contains { rotates($0, sysfs, depth: depth + 1) }
    }

    /// Whether two block devices are the same, or lie on a common disk.
    package static func overlap(_ one: UInt64, _ other: UInt64, sysfs: String = "/sys") -> Bool {
        let disks = [one, other].map { Self.disks(entry(ofDevice: $0, sysfs), sysfs, depth: 0) }
        return one == other || !disks[0].isDisjoint(with: disks[1])
    }

    private static func disks(_ entry: String, _ sysfs: String, depth: Int) -> Set<String> {
        guard depth < stackLimit, let resolved = realpath(entry, nil) else { return [] }
        defer { free(resolved) }
        let path = String(cString: resolved)
        let isPartition = number(in: path + "/partition") != nil
        let below = isPartition ? [path + "/.."] : devices(below: path, sysfs)
        return below.isEmpty ? [path] : Set(below.flatMap { disks($0, sysfs, depth: depth + 1) })
    }

    private static func devices(below path: String, _ sysfs: String) -> [String] {
        let names: [String] = (try? DiskDirectory.names(in: path + "/slaves")) ?? []
        var below: [String] = names.filter { !$0.hasPrefix(".") }.map { "\(path)/slaves/\($0)" }
        var status = stat()
        if let file = lines(of: path + "/loop/backing_file").first, stat(String(file), &status) == 0
        {
            let isDevice = status.st_mode & S_IFMT == S_IFBLK
            below = [Self.entry(ofDevice: UInt64(isDevice ? status.st_rdev : status.st_dev), sysfs)]
        }
        return below
    }

    private static func isVirtual(_ disk: String) -> Bool {
        func text(_ name: String) -> String {
            let line: Substring = lines(of: "\(disk)/device/\(name)").first ?? ""
            return line.split(separator: " ").joined(separator: " ").lowercased()
        }
        let isParavirtual = disk.split(separator: "/").contains {
            $0.hasPrefix("virtio") || $0.hasPrefix("vbd-")
        }
        let model = text("model")
        return isParavirtual || virtualVendors.contains(text("vendor"))
            || virtualModels.contains { model.hasPrefix($0) }
    }

    /// A number for the ZFS pool or the btrfs file system of a directory; nil on other systems.
    /// Their datasets and subvolumes have their own device numbers, but share the free space.
    static func pool(of directory: OwnedDescriptor) -> UInt64? {
        let line = lines(of: "/proc/self/fdinfo/\(directory.number)").first {
            $0.hasPrefix("mnt_id:")
        }
        guard let mount = line?.split(whereSeparator: \.isWhitespace).last else { return nil }
        return pool(ofMount: mount, in: lines(of: "/proc/self/mountinfo"))
    }

    /// `table` has the lines of mountinfo. It shows all subvolumes with their file system's device.
    package static func pool(ofMount id: Substring, in table: [Substring]) -> UInt64? {
        guard let line = table.first(where: { $0.hasPrefix("\(id) ") }) else { return nil }
        let fields: [Substring] = line.split(separator: " ")
        guard let end = fields.firstIndex(of: "-"), end > 2, end + 2 < fields.count else {
            return nil
        }
        let name: String
        switch fields[end + 1] {
        case "zfs": name = "zfs " + String(fields[end + 2].prefix { $0 != "/" })
        case "btrfs": name = "btrfs " + String(fields[2])
        default: return nil
        }
        // No device number has the highest bit.
        let flag: UInt64 = 1 << 63
        return flag | UInt64(Checksum(of: Array(name.utf8)).value)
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

    /// The lines of a file; none if it cannot be read.
    private static func lines(of path: String) -> [Substring] {
        guard let file = try? OwnedDescriptor(path, O_RDONLY) else { return [] }
        defer { withExtendedLifetime(file) {} }
        var text: [UInt8] = []
        var part = [UInt8](repeating: 0, count: 4_096)
        while case let count = read(file.number, &part, part.count), count > 0 {
            text += part.prefix(count)
        }
        return String(decoding: text, as: UTF8.self).split(separator: "\n")
    }
}
