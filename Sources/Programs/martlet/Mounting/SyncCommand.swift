// `martlet sync`: all that was written to a mount is durable.

import ArgumentParser
import Glibc
import MartletKit
import Mount

struct SyncCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "sync", abstract: "Wait until all writes to a mount are durable.",
        discussion: "Unlike sync(1), it fails after a loss, and covers open files on every mount.")

    @Argument(help: "The mount point, or any path below it.")
    var path: String

    mutating func run() throws {
        var place = MountPoint(path)
        while !place.isMartlet {
            guard place.path != "/", let end = place.path.lastIndex(of: "/") else {
                throw MartletError(.notFound, "\(path): not a Martlet mount")
            }
            place = MountPoint(end == place.path.startIndex ? "/" : String(place.path[..<end]))
        }
        // Nothing is written to the cell through the bind mount of a socket or a device.
        let kind = LocalFile.status(place.path).map { $0.st_mode & S_IFMT }
        if let kind, kind != S_IFDIR, kind != S_IFREG { return }
        let file = open(place.path, O_RDONLY | O_CLOEXEC)
        guard file >= 0 else { throw MartletError(errno: errno, place.path) }
        defer { close(file) }
        let isRoot = place.entry?.root == "/"
        guard (isRoot ? fsync(file) : ioctl(file, UInt(SyncControl.ioctl))) != 0 else { return }
        let code = errno
        guard code == EIO || code == ENOSPC else { throw MartletError(errno: code, place.path) }
        throw MartletError(
            .failed,
            "\(place.path): some changes were not stored: \(String(cString: strerror(code))). "
                + "The mount's log lists the affected files, and the copies that it has saved")
    }
}
