// The file in which `martlet changes` keeps its position.

import Base
import Glibc
import MartletKit

struct CursorFile {
    private let path: String
    /// Nil while the file does not exist.
    private(set) var stored: ChangeCursor?

    init(_ path: String) throws(MartletError) {
        self.path = path
        var status = stat()
        guard stat(path, &status) != 0 || status.st_mode & S_IFMT == S_IFREG else {
            throw MartletError(.usage, "--cursor \(path): not a regular file")
        }
        do throws(MartletError) {
            stored = ChangeCursor(try TextFile(reading: path, as: "cursor", failure: .usage).text)
        } catch {
            guard error.errno == ENOENT else { throw error }
            return
        }
        guard stored != nil else {
            throw MartletError(
                .usage,
                "\(path) is damaged or is not a cursor. Name another file, or remove it to begin "
                    + "again with --since or with the oldest change")
        }
    }

    /// Whether `store` may have caused a change. The file can be in the tree that is followed.
    func explains(_ change: FileChange) -> Bool {
        let name = path.split(separator: "/").last ?? ""
        return change.program == "martlet"
            && change.path?.split(separator: "/").last?.hasPrefix(name) == true
    }

    /// Makes the output durable first, if that is a file.
    mutating func store(_ cursor: ChangeCursor) throws(MartletError) {
        guard cursor != stored else { return }
        guard fsync(1) == 0 || errno == EINVAL || errno == EROFS else {
            throw MartletError(errno: errno, "standard output")
        }
        try LocalFile.write(Array("\(cursor)\n".utf8), to: path)
        stored = cursor
    }
}
