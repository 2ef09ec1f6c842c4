// Encrypts an existing disk while its server is stopped. Each step can be repeated after a crash.
//
//   superblock   plain/    the files in their usual places   next step
//   plain        absent    are plain                         create plain/
//   plain        present   are plain                         move them to plain/; then seal
//   sealed       present   are encrypted and complete        encrypt each file of plain/
//   sealed       absent    are encrypted                     none
//
// Invariants:
//  1. No server opens the disk while plain/ exists.
//  2. A plain file is overwritten only after its encrypted copy is durable under its usual name.

package import Base
import Glibc
import LogStore

package struct DiskConversion {
    private let folder: DiskDirectory
    private let pool = StagingBuffers()
    private var backlog: String { folder.path + DiskEncryption.backlog }
    /// The pages that could not be read. Their checksums now fail, as they would have before.
    package private(set) var unreadablePages = 0

    /// Locks the disk until the value is gone.
    package init(of path: String) throws(StorageError) {
        guard try DiskEncryption.superblock(of: path) != nil else { throw .notADisk(path: path) }
        folder = try DiskDirectory(path)
    }

    /// Returns false if the disk was already encrypted. `progress` gets the number of files that
    /// are left before each step, and stops the conversion by returning false.
    package mutating func run(with key: StorageKey, progress: (Int) -> Bool) throws(StorageError)
        -> Bool
    {
        guard var superblock = try DiskEncryption.superblock(of: folder.path) else {
            throw .notADisk(path: folder.path)
        }
        let isBegun = access(backlog, F_OK) == 0
        let seal = superblock.seal ?? DiskEncryption.newSeal(key)
        let cipher = try DiskEncryption.cipher(for: seal, of: folder.path, with: key)
        guard isBegun || superblock.seal == nil else { return false }
        func proceed(_ left: Int) throws(StorageError) {
            guard progress(left) else { throw .unfinishedEncryption(path: folder.path) }
        }
        if superblock.seal == nil {
            let files = try folder.inventory(limit: nil).files.filter { $0.file != .superblock }
            if !isBegun { try checkRoom(for: files.map(\.file)) }
            try DiskDirectory.makeFolder(backlog)
            try folder.directory.sync(folder.path)
            for entry in files {
                try proceed(files.count)
                try move(folder.path(of: entry.file), to: plainPath(of: entry.file))
            }
            for path in [backlog, folder.path + "/segments", folder.path] {
                try DiskDirectory.syncFolder(path)
            }
            superblock.seal = seal
            try replace(.superblock, size: 0, nil) { (file) throws(StorageError) in
                try Self.write(superblock.file[...], to: file, at: 0, pool, folder.path)
            }
        }
        try folder.directory.sync(folder.path)
        let files = try DiskDirectory.names(in: backlog).compactMap(DiskFile.init(name:)).sorted()
        for (index, file) in files.enumerated() {
            try proceed(files.count - index)
            if access(folder.path(of: file), F_OK) != 0 { try encrypt(file, cipher) }
            // An interrupted run may not have made the new name durable.
            try folder.folder(of: file).sync(folder.path(of: file))
            try proceed(files.count - index)
            try erase(plainPath(of: file))
        }
        guard rmdir(backlog) == 0 else { throw DiskDirectory.failed("rmdir", backlog) }
        try folder.directory.sync(folder.path)
        return true
    }

    private func plainPath(of file: DiskFile) -> String { backlog + "/" + file.name }

    private func checkRoom(for files: [DiskFile]) throws(StorageError) {
        var largest = Superblock.fileSize
        // The checkpoints come first, and all segments have one size.
        for file in files.prefix(4) { largest = max(largest, try size(of: folder.path(of: file))) }
        guard folder.space.free >= largest else {
            throw .noRoomToEncrypt(path: folder.path, bytes: largest)
        }
    }

    private mutating func encrypt(_ file: DiskFile, _ cipher: PageCipher) throws(StorageError) {
        let path = plainPath(of: file)
        let (source, length) = (try PosixFile(path, .cached, create: false), try size(of: path))
        var unreadable = 0
        try replace(file, size: length, cipher) { (target) throws(StorageError) in
            for offset in stride(from: 0, to: length, by: Limits.diskWrite) {
                let end = min(length, offset + Limits.diskWrite)
                var bytes = read(source, offset..<end, &unreadable)
                bytes += repeatElement(0, count: -bytes.count & (PageCipher.page - 1))
                guard !bytes.withUnsafeMutableBytes(\.isZero) else { continue }
                try Self.write(bytes[...], to: target, at: offset, pool, path)
            }
        }
        unreadablePages += unreadable
    }

    /// An unreadable page yields bytes that no checksum accepts, and that are no hole.
    private func read(_ file: PosixFile, _ range: Range<Int>, _ unreadable: inout Int) -> [UInt8] {
        if case .bytes(let bytes) = file.read(at: range.lowerBound, length: range.count, pool: pool)
        {
            return Array(bytes)
        }
        guard range.count > PageCipher.page else {
            unreadable += 1
            return [UInt8](repeating: 0xFF, count: range.count)
        }
        return stride(from: range.lowerBound, to: range.upperBound, by: PageCipher.page).flatMap {
            read(file, $0..<min(range.upperBound, $0 + PageCipher.page), &unreadable)
        }
    }

    /// Gives a file new content in one step. The file belongs to the owner of the disk.
    private func replace(
        _ file: DiskFile, size: Int, _ cipher: PageCipher?,
        _ fill: (PosixFile) throws(StorageError) -> Void
    ) throws(StorageError) {
        let (path, temporary) = (folder.path(of: file), folder.path + "/segments/encrypting")
        let target = try PosixFile(
            temporary, .cached, create: true, encryption: cipher.map { ($0, file) })
        try Self.require(target.reset(size: size), "create", temporary)
        var owner = stat()
        guard fstat(folder.segments.number, &owner) == 0,
            geteuid() != 0 || chown(temporary, owner.st_uid, owner.st_gid) == 0
        else { throw DiskDirectory.failed("chown", temporary) }
        try fill(target)
        try Self.require(target.sync(folder: folder.segments), "sync", temporary)
        try move(temporary, to: path)
    }

    /// Overwrites the written parts of a plain file, and removes it.
    private func erase(_ path: String) throws(StorageError) {
        let (file, length) = (try PosixFile(path, .cached, create: false), try size(of: path))
        for offset in stride(from: 0, to: length, by: Limits.diskWrite) {
            let count = min(Limits.diskWrite, length - offset)
            if case .bytes(var old) = file.read(at: offset, length: count, pool: pool),
                old.withUnsafeMutableBytes(\.isZero)
            {
                continue
            }
            try Self.write(ArraySlice(repeating: 0, count: count), to: file, at: offset, pool, path)
        }
        try Self.require(file.sync(folder: folder.directory), "sync", path)
        guard unlink(path) == 0 else { throw DiskDirectory.failed("unlink", path) }
    }

    private static func write(
        _ bytes: ArraySlice<UInt8>, to file: PosixFile, at offset: Int, _ pool: StagingBuffers,
        _ path: String
    ) throws(StorageError) {
        let code = file.write(
            [bytes], from: 0, length: bytes.count, at: offset, durable: false, pool: pool)
        try require(code, "write", path)
    }
    private static func require(_ code: Int32, _ call: String, _ path: String) throws(StorageError)
    {
        guard code == 0 else { throw .system(call: call, path: path, errno: code) }
    }
    private func move(_ old: String, to new: String) throws(StorageError) {
        guard rename(old, new) == 0 else { throw DiskDirectory.failed("rename", old) }
    }
    private func size(of path: String) throws(StorageError) -> Int {
        var status = stat()
        guard stat(path, &status) == 0 else { throw DiskDirectory.failed("stat", path) }
        return Int(status.st_size)
    }
}

extension DiskFile {
    /// The last component of its path.
    fileprivate var name: String { String(path.split(separator: "/").last ?? "") }

    fileprivate init?(name: String) {
        let candidates = [.checkpoint(0), .checkpoint(1), UInt32(name).map(DiskFile.segment)]
        guard case let file?? = candidates.first(where: { $0?.name == name }) else { return nil }
        self = file
    }
}
