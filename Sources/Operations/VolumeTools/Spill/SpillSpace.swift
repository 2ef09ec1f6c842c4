// The memory budget of a command's lists and tables, and the directory for what exceeds it.

import Base
import Glibc
import MartletKit
import Platform
import Synchronization

package struct SpillSpace: Sendable {
    /// Returns the descriptor of a new, empty file, and its directory for error messages.
    package typealias Opener = @Sendable () throws -> (descriptor: Int32, directory: String)

    /// A command has about a dozen lists and tables at a time.
    package static let standard = SpillSpace(memory: 16 << 20)
    /// F_GET_SEALS, which Glibc does not export. It succeeds only for files in memory.
    private static let getSeals: Int32 = 1_034
    private static let hasWarned = Atomic(false)

    /// The bytes that one list or table keeps in memory.
    let memory: Int
    let open: Opener

    package init(memory: Int, open: @escaping Opener = { try SpillSpace.unlinkedFile() }) {
        (self.memory, self.open) = (memory, open)
    }

    /// Without TMPDIR, /var/tmp comes first, because /tmp is often a tmpfs.
    package static func unlinkedFile(in chosen: String? = nil) throws
        -> (descriptor: Int32, directory: String)
    {
        // A write beyond `ulimit -f` must fail instead of ending the process.
        signal(SIGXFSZ, SIG_IGN)
        let chosen = chosen ?? environmentVariable("TMPDIR")
        let directories = chosen.map { [$0] } ?? ["/var/tmp", "/tmp", "/dev/shm"]
        var codes: [Int32] = []
        for directory in directories {
            var path = "\(directory)/martlet-XXXXXX".pathBytes.map(CChar.init(truncatingIfNeeded:))
            path.append(0)
            let descriptor = mkstemp(&path)
            guard descriptor >= 0, unlink(path) == 0 else {
                codes.append(errno)
                if descriptor >= 0 { close(descriptor) }
                continue
            }
            if fcntl(descriptor, getSeals) >= 0, !hasWarned.exchange(true, ordering: .relaxed) {
                Warnings.report(
                    "temporary files in \(directory) use memory; point TMPDIR to a disk")
            }
            return (descriptor, directory)
        }
        throw failure(to: "create", in: directories[0], codes[0])
    }

    static func failure(to action: String, in directory: String, _ code: Int32) -> MartletError {
        MartletError(
            .failed,
            "cannot \(action) a temporary file in \(directory) on this host: "
                + "\(MartletError.text(of: code)); set TMPDIR to a writable directory with 2 KiB "
                + "of free space for each changed object")
    }
}
