// `martlet sync`: all that was written to a mount is durable.

import ArgumentParser
import Glibc
import MartletKit
import Mount

struct SyncCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "sync", abstract: "Wait until all writes to a mount are durable.",
        discussion: "sync(1) has no effect on a mount, because the kernel does not pass it to FUSE."
    )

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
        let directory = open(place.path, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        guard directory >= 0 else { throw MartletError(errno: errno, place.path) }
        defer { close(directory) }
        guard fsync(directory) != 0 else { return }
        let code = errno
        guard code == EIO || code == ENOSPC else { throw MartletError(errno: code, place.path) }
        throw MartletError(
            .failed,
            "\(place.path): some changes were not stored: \(String(cString: strerror(code))). "
                + "The mount's log lists the affected files; write them again")
    }
}
