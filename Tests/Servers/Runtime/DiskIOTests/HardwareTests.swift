// What the kernel's files say about the device below a disk.

import Base
import DiskIO
import Glibc
import Testing

/// A copy of the parts of sysfs that describe block devices.
private final class SampleDevices {
    let root = "/tmp/martlet-sysfs-\(getpid())-\(UInt32.random(in: 0...UInt32.max))"
    private var created: [String] = []
    private var lastMinor: UInt64 = 0

    deinit { for path in created.reversed() { remove(path) } }

    /// Creates the directories above an entry, and returns its whole path.
    private func prepare(_ entry: String) -> String {
        var path = root
        for name in entry.split(separator: "/") {
            if mkdir(path, 0o700) == 0 { created.append(path) }
            path += "/\(name)"
        }
        created.append(path)
        return path
    }
    func write(_ text: String, to entry: String) {
        let file = creat(prepare("devices/" + entry), 0o600)
        defer { close(file) }
        #expect(Glibc.write(file, text + "\n", text.utf8.count + 1) > 0)
    }
    func link(_ entry: String, to device: String) {
        #expect(symlink("\(root)/devices/\(device)", prepare(entry)) == 0)
    }

    /// Adds a device that claims to rotate, and returns its path.
    func add(_ device: String, vendor: String = "", model: String = "", on below: [String] = [])
        -> String
    {
        write("1", to: device + "/queue/rotational")
        write(vendor, to: device + "/device/vendor")
        write(model, to: device + "/device/model")
        for (index, lower) in below.enumerated() {
            link("devices/\(device)/slaves/\(index)", to: lower)
        }
        return device
    }
    func partition(of disk: String) -> String {
        write("1", to: disk + "/part1/partition")
        return disk + "/part1"
    }
    private func number(of device: String) -> UInt64 {
        lastMinor += 1
        link("dev/block/8:\(lastMinor)", to: device)
        return 8 << 8 | lastMinor
    }
    func kind(of device: String) -> Medium {
        Hardware.kind(ofDevice: number(of: device), sysfs: root)
    }
    /// Without a device, the file system has a number of its own.
    func drives(of device: String? = nil, source: String = "") -> [String] {
        Hardware.drives(ofDevice: device.map(number) ?? 33, source: source, sysfs: root)
            .map { "\($0.name)|\($0.model)|\($0.serial)" }
    }
}

@Suite struct HardwareTests {
    @Test("A label names the drives below partitions, md, LUKS, LVM and btrfs")
    func drives() {
        let devices = SampleDevices()
        let sata = devices.add("pci0/ata1/block/sda", model: "WDC  WD40EFRX  ")
        devices.write("\0\u{1}\0(     WD-WCC7K1", to: sata + "/device/vpd_pg80")
        let nvme = devices.add("pci1/nvme/nvme0/nvme0n1", model: "Fast 980")
        devices.write("S64DNX0   ", to: nvme + "/device/serial")
        let virtio = devices.add("pci2/virtio2/block/vdb")
        devices.write("vol-7", to: virtio + "/serial")
        let array = devices.add("virtual/block/md0", on: [devices.partition(of: sata), nvme])
        let encrypted = devices.add("virtual/block/dm-0", on: [array])
        devices.write("vault", to: encrypted + "/dm/name")
        let both = ["sda|WDC WD40EFRX|WD-WCC7K1", "nvme0n1|Fast 980|S64DNX0"]
        #expect(devices.drives(of: devices.add("virtual/block/dm-1", on: [encrypted])) == both)
        #expect(devices.drives(of: virtio) == ["vdb||vol-7"])

        devices.link("fs/btrfs/1234/devices/dm-0", to: encrypted)
        devices.link("fs/btrfs/1234/devices/vdb", to: virtio)
        for source in ["/dev/vdb", "/dev/mapper/vault"] {
            #expect(devices.drives(source: source) == both + ["vdb||vol-7"])
        }
        #expect(devices.drives(source: "tank/data").isEmpty)
    }

    @Test("A stacked device has the medium of the disks below it")
    func stacks() {
        let devices = SampleDevices()
        let virtio = devices.partition(of: devices.add("pci0/virtio2/block/vdb"))
        let hard = devices.partition(of: devices.add("pci0/ata1/block/sda", vendor: "ATA     "))
        let volume = devices.add("virtual/block/dm-0", on: [virtio])
        let encrypted = devices.add("virtual/block/dm-1", on: [volume])
        let array = devices.add("virtual/block/md0", on: [volume, hard])
        let stacked: [String] = [virtio, encrypted, hard, devices.partition(of: array)]
        let kinds: [Medium] = stacked.map { devices.kind(of: $0) }
        #expect(kinds == [.ssd, .ssd, .hdd, .hdd])
    }

    @Test("The disks of hypervisors count as solid state, and those of RAID controllers do not")
    func hypervisors() {
        let devices = SampleDevices()
        let disks: [(vendor: String, model: String, kind: Medium)] = [
            ("Msft    ", "Virtual Disk    ", .ssd), ("VMware  ", "Virtual disk", .ssd),
            ("ATA     ", "QEMU HARDDISK", .ssd), ("Google  ", "PersistentDisk", .ssd),
            ("Dell    ", "VIRTUAL DISK", .hdd), ("SEAGATE ", "ST16000NM002G", .hdd),
        ]
        for (index, disk) in disks.enumerated() {
            let path = devices.add("host\(index)/block/sd", vendor: disk.vendor, model: disk.model)
            let kind = devices.kind(of: path)
            #expect(kind == disk.kind, "\(disk.vendor)")
        }
    }

    @Test("The datasets of a ZFS pool, and the subvolumes of a btrfs, are one file system")
    func pools() {
        let table: [Substring] = [
            "11 1 0:51 / /a rw shared:7 - zfs tank/a rw,xattr",
            "12 1 0:52 / /b rw - zfs tank rw,xattr",
            "13 1 0:53 / /c rw shared:9 master:2 - zfs other/a rw,xattr",
            "14 1 0:40 /one /d rw - btrfs /dev/sdb rw,subvol=/one",
            "15 1 0:40 /two /e rw - btrfs /dev/sdb rw,subvol=/two",
            "1 0 8:1 / / rw - ext4 /dev/sda1 rw",
        ]
        let ids: [Substring] = ["11", "12", "13", "14", "15", "1", "16"]
        let pools: [UInt64?] = ids.map { Hardware.pool(ofMount: $0, in: table) }
        #expect(pools[0] == pools[1] && pools[3] == pools[4])
        #expect(pools[5] == nil && pools[6] == nil)
        #expect(Set(pools).count == 4)
    }
}
