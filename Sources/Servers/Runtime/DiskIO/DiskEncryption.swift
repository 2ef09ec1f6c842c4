// Decides whether a disk is encrypted, and checks its key before anything is written (S17).

package import Base
import Glibc
package import LogStore

package enum DiskEncryption {
    /// The folder in which an existing disk keeps the files that it has yet to encrypt.
    static let backlog = "/plain"

    /// Nil if the disk is new, or has no valid copy; the log then decides whether it may start.
    package static func superblock(of path: String) throws(StorageError) -> Superblock? {
        let name = path + "/" + DiskFile.superblock.path
        guard access(name, F_OK) == 0 || errno != ENOENT else { return nil }
        let file = try OwnedDescriptor(name, O_RDONLY)
        var bytes = [UInt8](repeating: 0, count: Superblock.fileSize)
        let count = withExtendedLifetime(file) { pread(file.number, &bytes, bytes.count, 0) }
        guard count >= 0 else { throw DiskDirectory.failed("read", name) }
        return try? Superblock.newest(in: Array(bytes.prefix(count)))
    }

    /// Refuses a disk that a server with this key cannot use. It changes nothing.
    package static func check(_ path: String, with key: StorageKey?) throws(StorageError) {
        _ = try open(path, with: key)
    }

    /// The encryption of an existing disk, or that of a new one. Nil for a plain disk.
    static func open(_ path: String, with key: StorageKey?) throws(StorageError)
        -> (seal: DiskSeal, cipher: PageCipher)?
    {
        guard access(path + backlog, F_OK) != 0 else { throw .unfinishedEncryption(path: path) }
        let existing = try superblock(of: path)
        guard let seal = existing == nil ? key.map(newSeal) : existing?.seal else { return nil }
        return (seal, try cipher(for: seal, of: path, with: key))
    }

    static func newSeal(_ key: StorageKey) -> DiskSeal {
        key.seal(salt: (0..<DiskSeal.length).map { _ in UInt8.random(in: 0 ... .max) })
    }

    static func cipher(for seal: DiskSeal, of path: String, with key: StorageKey?)
        throws(StorageError) -> PageCipher
    {
        guard let own = key?.diskKey(for: seal) else {
            throw .wrongKey(path: path, isMissing: key == nil)
        }
        return PageCipher(key: own)
    }
}
