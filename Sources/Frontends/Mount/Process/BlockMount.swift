// Mounts a FUSE connection with the type `fuseblk`, on an empty loop device (decision 0034).
//
// Only such a mount gets a request for sync(2) and syncfs(2), and one that umount(2) waits for. The
// kernel never reads or writes the device.
//
// The kernel shows the path of the device as the mount's source. `mount -a`, `df` and systemd need
// the cell's name there, so the device gets a node of that name in a private tmpfs.

import Base
import CFuse
import Glibc
import Platform

enum BlockMount {
    /// The first release of Linux that sends SYNCFS to a `fuseblk` mount.
    private static let firstKernel = [6, 18]
    /// Another process can take a free loop device first.
    private static let attempts = 32

    /// Returns the mounted connection. The error says why this process cannot make such a mount.
    static func mount(_ source: String, on point: MountPoint, _ options: SystemOptions)
        throws(SystemCallError) -> Descriptor
    {
        guard hasSyncRequests else {
            throw SystemCallError("Linux 6.18 or later is needed", code: ENOSYS)
        }
        guard geteuid() == 0 else { throw SystemCallError("root is needed", code: EPERM) }
        let scratch = try Descriptor(martlet_scratch_mount(), from: "creating a private tmpfs")
        let (device, number) = try bindLoopDevice(in: scratch)
        defer { withExtendedLifetime(device) {} }
        let name = try makeNode(named: source, number, in: scratch)
        let fuse = try Descriptor(open("/dev/fuse", O_RDWR | O_CLOEXEC), from: "/dev/fuse")
        let fixed = "fd=\(fuse.number),rootmode=40000,user_id=0,group_id=\(getegid()),blksize=4096"
        let data = ([fixed, "default_permissions,allow_other"] + options.forSecurityModules)
            .joined(separator: ",")
        let result = Monitor<Int32?>(nil)
        NamedThread.detach("mount") {
            let code = attach(name, in: scratch, to: point, flags: options.flags, data)
            result.update { $0 = code }
        }
        let code = result.wait { $0 }
        guard code == 0 else { throw SystemCallError("mounting fuseblk", code: code) }
        return fuse
    }

    /// Keeps this process's mount namespace until the process has closed its other descriptors. The
    /// end of a namespace unmounts `fuseblk` and waits for the mount's reply. If the exiting
    /// process still had the connection open, nobody could answer or abort it.
    static func pinNamespace() { _ = open("/proc/self/ns/mnt", O_RDONLY | O_CLOEXEC) }

    private static var hasSyncRequests: Bool {
        var system = utsname()
        uname(&system)
        let release = withUnsafeBytes(of: &system.release) { String(decoding: $0, as: UTF8.self) }
        let numbers = release.split { !$0.isNumber }.prefix(2).compactMap { Int($0) }
        return !numbers.lexicographicallyPrecedes(firstKernel)
    }

    /// The node is made in `scratch`, because a container's /dev lacks devices that appear later.
    private static func bindLoopDevice(in scratch: Descriptor) throws(SystemCallError)
        -> (Descriptor, dev_t)
    {
        let path = "/dev/loop-control"
        let control = try Descriptor(open(path, O_RDWR | O_CLOEXEC), from: path)
        let file = try Descriptor.memoryFile(named: "martlet")
        defer { withExtendedLifetime((control, file, scratch)) {} }
        var failure = SystemCallError("finding a free loop device", code: EBUSY)
        for _ in 0..<attempts {
            let index = martlet_free_loop(control.number)
            guard index >= 0 else { throw SystemCallError("finding a free loop device") }
            guard let number = DeviceNumber(readSmallFile("/sys/block/loop\(index)/dev"))?.inStatus,
                mknodat(scratch.number, "loop", S_IFBLK | 0o600, number) == 0
            else { throw SystemCallError("creating a node for loop\(index)") }
            let opened = openat(scratch.number, "loop", O_RDWR | O_CLOEXEC)
            let device = opened < 0 ? nil : Descriptor(owning: opened)
            let isBound = device.map { martlet_bind_loop($0.number, file.number) == 0 } ?? false
            failure = SystemCallError("binding loop\(index)")
            unlinkat(scratch.number, "loop", 0)
            if isBound, let device { return (device, number) }
            guard failure.code == EBUSY || failure.code == ENXIO else { break }
        }
        throw failure
    }

    /// Returns the path of the node. It lacks the trailing slash of a source such as `work:/`.
    private static func makeNode(named source: String, _ number: dev_t, in scratch: Descriptor)
        throws(SystemCallError) -> String
    {
        defer { withExtendedLifetime(scratch) {} }
        let names = source.split(separator: "/")
        for count in names.indices.dropFirst() {
            let directory = names[..<count].joined(separator: "/")
            guard mkdirat(scratch.number, directory, 0o700) == 0 || errno == EEXIST else {
                throw SystemCallError("naming the loop device")
            }
        }
        let path = names.joined(separator: "/")
        guard mknodat(scratch.number, path, S_IFBLK | 0o600, number) == 0 else {
            throw SystemCallError("naming the loop device")
        }
        return source.hasPrefix("/") ? "/" + path : path
    }

    /// Calls mount(2) so that `name` is resolved in `scratch`. This changes the directories of the
    /// calling thread. Returns 0 or the errno.
    private static func attach(
        _ name: String, in scratch: Descriptor, to point: MountPoint, flags: UInt, _ data: String
    ) -> Int32 {
        let directory = open(point.path, Descriptor.pathOnly | O_DIRECTORY | O_CLOEXEC)
        guard directory >= 0 else { return errno }
        defer { close(directory) }
        guard martlet_unshare_directories() == 0, fchdir(scratch.number) == 0 else { return errno }
        let isAbsolute = name.hasPrefix("/")
        if isAbsolute, chroot(".") != 0 || fchdir(directory) != 0 { return errno }
        let target = isAbsolute ? "." : point.path
        return Glibc.mount(name, target, MountEntry.blockType, flags, data) == 0 ? 0 : errno
    }
}

/// The number of a device, as mountinfo and sysfs print it: `major:minor`.
struct DeviceNumber {
    private let major: UInt
    private let minor: UInt

    init?(_ text: String) {
        let numbers = text.split { !$0.isNumber }.compactMap { UInt($0) }
        guard numbers.count == 2 else { return nil }
        (major, minor) = (numbers[0], numbers[1])
    }

    /// As in `st_dev`; see makedev(3).
    var inStatus: dev_t { major << 8 | minor & 0xFF | (minor >> 8) << 20 }
    /// The name of a FUSE mount in /sys/fs/fuse/connections.
    var inKernel: UInt { major << 20 | minor }
    /// A plain FUSE mount has an anonymous device.
    var isBlockDevice: Bool { major != 0 }
}
