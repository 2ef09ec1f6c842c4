// Whose a disk's folder is, as its superblock says: asked before a server touches it.

import Base
import DiskIO
import LogStore
import MartletKit

enum DiskFolder {
    /// Nil: it is new, or can't be read, which the loop of its server will find out.
    static func superblock(of path: String) -> Superblock? {
        try? DiskEncryption.superblock(of: path)
    }

    /// Why a server with this key cannot decrypt the disk. Other faults are left to its loop.
    static func refusal(toOpen path: String, with key: StorageKey?) -> MartletError? {
        do throws(StorageError) {
            try DiskEncryption.check(path, with: key)
            return nil
        } catch {
            if case .system = error { return nil }
            return MartletError(.refusedAsUnsafe, error.description)
        }
    }

    /// Refuses the disk of another cell.
    static func check(
        _ path: String, _ superblock: Superblock, isIn cell: CellID
    ) throws(MartletError) {
        guard superblock.cell != cell else { return }
        throw MartletError(
            .refusedAsUnsafe,
            "\(path) is a disk of another cell, \(superblock.cell), and was not modified")
    }

    /// Refuses the disk of anybody else.
    static func check(
        _ path: String, isOf owner: DiskOwner, in cell: CellID
    ) throws(MartletError) {
        guard let superblock = superblock(of: path) else { return }
        try check(path, superblock, isIn: cell)
        guard superblock.owner != owner else { return }
        throw MartletError(
            .refusedAsUnsafe,
            "\(path) is the disk of \(words(superblock.owner)), not of \(words(owner)), and "
                + "was not modified. Check --dir and --id")
    }

    static func words(_ owner: DiskOwner) -> String {
        switch owner {
        case .master(let master): "master \(master)"
        case .server(let server): "chunk server \(server)"
        }
    }
}
