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
        guard depth < stackLimit, let path = resolved(entry) else { return false }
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
        guard depth < stackLimit, let path = resolved(entry) else { return [] }
        let isPartition = number(in: path + "/partition") != nil
        let below = isPartition ? [path + "/.."] : devices(below: path, sysfs)
        return below.isEmpty ? [path] : Set(below.flatMap { disks($0, sysfs, depth: depth + 1) })
    }

    private static func devices(below path: String, _ sysfs: String) -> [String] {
        var below = children(of: path + "/slaves")
        var status = stat()
        if let file = lines(of: path + "/loop/backing_file").first, stat(String(file), &status) == 0
        {
            let isDevice = status.st_mode & S_IFMT == S_IFBLK
            below = [Self.entry(ofDevice: UInt64(isDevice ? status.st_rdev : status.st_dev), sysfs)]
        }
        return below
    }

    private static func isVirtual(_ disk: String) -> Bool {
        func text(_ name: String) -> String { words(in: "\(disk)/device/\(name)").lowercased() }
        let isParavirtual = disk.split(separator: "/").contains {
            $0.hasPrefix("virtio") || $0.hasPrefix("vbd-")
        }
        let model = text("model")
        return isParavirtual || virtualVendors.contains(text("vendor"))
            || virtualModels.contains { model.hasPrefix($0) }
    }

    /// Describes the disk in a directory. What the kernel does not report stays empty.
    package static func label(of server: ServerID, in path: String, on host: String) -> DiskLabel {
        let directory = try? OwnedDescriptor(path, O_RDONLY | O_DIRECTORY)
        let mount = directory.flatMap(mountID).flatMap { MountLine($0, in: mountTable) }
        var status = stat()
        let isFound = directory.map { fstat($0.number, &status) == 0 } ?? false
        let source = mount?.source ?? ""
        return DiskLabel(
            server: server, host: host, directory: resolved(path) ?? path, device: source,
            drives: isFound ? drives(ofDevice: UInt64(status.st_dev), source: source) : [])
    }

    /// The physical drives below a file system, through partitions, LVM, LUKS, md and loop devices.
    /// `source` is that of the mount. It finds the devices of btrfs, whose numbers are its own.
    package static func drives(ofDevice device: UInt64, source: String, sysfs: String = "/sys")
        -> [DiskLabel.Drive]
    {
        var entries = [entry(ofDevice: device, sysfs)]
        if resolved(entries[0]) == nil {
            let systems = children(of: sysfs + "/fs/btrfs").map { children(of: $0 + "/devices") }
            entries = systems.first { $0.contains { isNamed($0, source) } } ?? []
        }
        return Set(entries.flatMap { disks($0, sysfs, depth: 0) }).sorted().map { disk in
            let models = ["device/model", "device/name"].map { words(in: "\(disk)/\($0)") }
            // The serial number of a SCSI or SATA drive follows a header of four bytes.
            let serials = [("device/serial", 0), ("serial", 0), ("device/vpd_pg80", 4)].map {
                words(in: "\(disk)/\($0.0)", after: $0.1)
            }
            return DiskLabel.Drive(
                name: String(disk.split(separator: "/").last ?? ""),
                model: models.first { !$0.isEmpty } ?? "",
                serial: serials.first { !$0.isEmpty } ?? "")
        }
    }

    private static func isNamed(_ entry: String, _ source: String) -> Bool {
        source == "/dev/\(entry.split(separator: "/").last ?? "")"
            || source == "/dev/mapper/" + words(in: entry + "/dm/name")
    }

    /// A number for the ZFS pool or the btrfs file system of a directory; nil on other systems.
    /// Their datasets and subvolumes have their own device numbers, but share the free space.
    static func pool(of directory: OwnedDescriptor) -> UInt64? {
        mountID(of: directory).flatMap { pool(ofMount: $0, in: mountTable) }
    }

    private static var mountTable: [Substring] { lines(of: "/proc/self/mountinfo") }

    private static func mountID(of directory: OwnedDescriptor) -> Substring? {
        let line = lines(of: "/proc/self/fdinfo/\(directory.number)").first {
            $0.hasPrefix("mnt_id:")
        }
        return line?.split(whereSeparator: \.isWhitespace).last
    }

    /// The line of one mount in mountinfo.
    private struct MountLine {
        let device, type, source: String

        init?(_ id: Substring, in table: [Substring]) {
            guard let line = table.first(where: { $0.hasPrefix("\(id) ") }) else { return nil }
            let fields: [String] = line.split(separator: " ").map { String($0) }
            guard let end = fields.firstIndex(of: "-"), end > 2, end + 2 < fields.count else {
                return nil
            }
            (device, type, source) = (fields[2], fields[end + 1], fields[end + 2])
        }
    }

    /// `table` has the lines of mountinfo. It shows all subvolumes with their file system's device.
    package static func pool(ofMount id: Substring, in table: [Substring]) -> UInt64? {
        guard let mount = MountLine(id, in: table) else { return nil }
        let name: String
        switch mount.type {
        case "zfs": name = "zfs " + String(mount.source.prefix { $0 != "/" })
        case "btrfs": name = "btrfs " + mount.device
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

    private static func number(in path: String) -> UInt64? {
        lines(of: path).first.flatMap { UInt64($0) }
    }

    private static func resolved(_ path: String) -> String? {
        guard let resolved = realpath(path, nil) else { return nil }
        defer { free(resolved) }
        return String(cString: resolved)
    }

    private static func children(of path: String) -> [String] {
        let names: [String] = (try? DiskDirectory.names(in: path)) ?? []
        return names.filter { !$0.hasPrefix(".") }.map { "\(path)/\($0)" }
    }

    /// The words of a file, separated by single spaces. Drives pad their texts.
    private static func words(in path: String, after header: Int = 0) -> String {
        let words = content(of: path).dropFirst(header).split { $0 <= 0x20 }
        return String(decoding: Array(words.joined(separator: [0x20])), as: UTF8.self)
    }

    private static func lines(of path: String) -> [Substring] {
        String(decoding: content(of: path), as: UTF8.self).split(separator: "\n")
    }

    /// The bytes of a file; none if it cannot be read.
    private static func content(of path: String) -> [UInt8] {
        guard let file = try? OwnedDescriptor(path, O_RDONLY) else { return [] }
        defer { withExtendedLifetime(file) {} }
        var text: [UInt8] = []
        var part = [UInt8](repeating: 0, count: 4_096)
        while case let count = read(file.number, &part, part.count), count > 0 {
            text += part.prefix(count)
        }
        return text
    }
}
