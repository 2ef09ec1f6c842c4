// A file in which the mount of a local cell leaves its losses for `martlet down` or `martlet up`.
// umount(8) cannot report them, and no process of the mount remains afterwards.

import Glibc
import Logging
import Platform

package struct LossRecord: Sendable {
    let path: String

    package init(_ path: String) { self.path = path }

    func add(_ loss: String, on point: String) {
        guard let file = fopen(path, "ae") else {
            return Logger(label: "mount").error("\(SystemCallError(path)); \(point): \(loss)")
        }
        // The text names files.
        fchmod(fileno(file), 0o600)
        fputs("\(point): \(loss)\n", file)
        fclose(file)
    }

    /// Returns the losses, one for each line, and forgets them.
    package func take() -> [String] {
        defer { unlink(path) }
        return readSmallFile(path).split(separator: "\n").map(String.init)
    }
}
