// Writes the masters' state to a dump file, and checks such files (docs/decisions/0014).
//
// Invariant: a dump file appears complete or not at all, and replaces a file only on request.

package import Base
import ClientAdmin
import ClientSessions
import Glibc
package import MartletKit
import Master
import Node
import Wire

package struct MetadataBackup {
    private let output: DumpOutput

    /// Creates the temporary file, so that an unusable path fails before any connection is made.
    package init(to path: String, replacing: Bool) throws(MartletError) {
        output = try DumpOutput(path, replacing: replacing)
    }

    /// Returns the log slot that the dump contains.
    package func write(_ admin: Admin) throws(MartletError) -> Slot {
        // Two newer checkpoints may replace the one that is being read.
        for _ in 0..<4 {
            let mark = try Self.checkpoint(of: admin)
            do throws(FileError) {
                guard try Self.copy(mark, of: admin, to: output) else { continue }
            } catch {
                guard error == .stale else { throw MartletError(file: error, "meta dump") }
                continue
            }
            try output.finish()
            return mark.slot
        }
        throw MartletError(
            .failed,
            "the masters replaced each metadata checkpoint before it could be read: nothing was "
                + "written; retry when the load is lower")
    }

    private static func checkpoint(of admin: Admin) throws(MartletError) -> CheckpointMark {
        let status = try admin.status("meta dump")
        do throws(FileError) {
            return try admin.fileSystem.admin.checkpoint(covering: status)
        } catch {
            guard error == .timedOut else { throw MartletError(file: error, "meta dump") }
            throw MartletError(
                .timedOut,
                "meta dump: the leader has not finished its checkpoint in time. If `martlet top` "
                    + "shows it as busy, raise --deadline; otherwise see `martlet health`")
        }
    }

    /// Returns false if a part does not match its checksum.
    private static func copy(
        _ mark: CheckpointMark, of admin: Admin, to output: DumpOutput
    ) throws(FileError) -> Bool {
        let bytes = try admin.fileSystem.admin.part(.plan, of: mark)
        guard ShortHash(of: bytes) == mark.root,
            let plan = try? CheckpointPlan(decoding: bytes[...])
        else { return false }
        output.begin()
        let header = DumpHeader(cell: admin.target.cell, plan: plan, written: NodeTime.current.wall)
        output.write(header.bytes + bytes)
        for (number, block) in plan.blocks.enumerated() {
            let bytes = try admin.fileSystem.admin.part(
                CheckpointPart(rawValue: UInt32(number)), of: mark)
            guard ShortHash(of: bytes) == block.hash else { return false }
            output.write(bytes)
        }
        return true
    }
}

/// The contents of a dump file that passed every check.
package struct DumpReport: PlainReport {
    private let file: String
    private let dump: MetadataDump

    package init(file: String) throws(MartletError) {
        self.file = file
        dump = try MetadataDump(file: file)
    }

    private var time: String { Amounts.time(dump.time) }

    package var text: String {
        """
        \(file) is valid
        cell         \(dump.header.cell)
        slot         \(dump.header.mark.slot), at \(time)
        root         \(dump.header.mark.root)
        files        \(dump.files), with \(Amounts.human(dump.bytes))
        directories  \(dump.directories)
        sets         \(dump.sets)
        """
    }

    package var json: JSON {
        JSON([
            "schema": 1, "cell": "\(dump.header.cell)", "slot": dump.header.mark.slot.rawValue,
            "root": "\(dump.header.mark.root)", "time": time,
            "written": Amounts.time(dump.header.written), "files": dump.files,
            "directories": dump.directories, "bytes": dump.bytes, "sets": dump.sets,
            "masters": dump.masterIDs.map { $0.rawValue },
        ])
    }
}

/// An output file that appears atomically when it is complete.
final class DumpOutput {
    /// O_TMPFILE, which Glibc does not export.
    private static let unnamed = 0o20_000_000 | O_DIRECTORY

    private let path: String
    private let temporary: String
    private let isReplacing: Bool
    private let file: Int32
    /// An unnamed file vanishes if the process is killed. Not every file system supports it.
    private let isUnnamed: Bool
    /// The first error.
    private var code: Int32 = 0

    init(_ path: String, replacing: Bool) throws(MartletError) {
        guard replacing || !LocalFile.exists(path) else {
            throw MartletError(
                .refusedAsUnsafe, "\(path) already exists: choose another name, or use --force")
        }
        if let mode = LocalFile.status(path)?.st_mode, mode & S_IFMT != S_IFREG {
            throw MartletError(
                .refusedAsUnsafe, "\(path) is not a regular file, so a dump cannot replace it")
        }
        // Replace the target of a symbolic link, not the link.
        let path = LocalFile.absolute(path)
        self.path = path
        isReplacing = replacing
        temporary = "\(path).\(getpid()).new"
        let unnamed = open(path.directoryPart, O_WRONLY | O_CLOEXEC | Self.unnamed, 0o600)
        isUnnamed = unnamed >= 0
        file = isUnnamed ? unnamed : open(temporary, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
        guard file >= 0 else { throw MartletError(errno: errno, temporary) }
    }
    deinit {
        close(file)
        unlink(temporary)
    }

    /// Discards everything written so far.
    func begin() {
        if ftruncate(file, 0) != 0 || lseek(file, 0, SEEK_SET) != 0 { note(errno) }
    }
    func write(_ bytes: [UInt8]) {
        var rest = bytes[...]
        while !rest.isEmpty, code == 0 {
            let count = rest.withUnsafeBytes { Glibc.write(file, $0.baseAddress, $0.count) }
            if count < 0 { note(errno) } else { rest = rest.dropFirst(count) }
        }
    }
    func finish() throws(MartletError) {
        if fsync(file) != 0 { note(errno) }
        if isUnnamed,
            linkat(AT_FDCWD, "/proc/self/fd/\(file)", AT_FDCWD, temporary, AT_SYMLINK_FOLLOW) != 0
        {
            note(errno)
        }
        guard code == 0 else { throw MartletError(errno: code, temporary) }
        // `link` fails if the file was created in the meantime.
        let isThere =
            isReplacing ? rename(temporary, path) == 0 : link(temporary, path) == 0
        guard isThere else { throw MartletError(errno: errno, path) }
        try LocalFile.syncDirectory(LocalFile.absolute(path).directoryPart)
    }
    private func note(_ error: Int32) { if code == 0 { code = error } }
}

extension MetadataDump {
    /// Reads and checks a whole file.
    init(file path: String) throws(MartletError) {
        let file = open(path, O_RDONLY | O_CLOEXEC)
        guard file >= 0 else { throw MartletError(errno: errno, path) }
        defer { close(file) }
        do throws(DumpFault) {
            try self.init { (count) throws(DumpFault) in
                var bytes = [UInt8](repeating: 0, count: count)
                var filled = 0
                while filled < count {
                    let read = bytes.withUnsafeMutableBytes {
                        Glibc.read(file, $0.baseAddress! + filled, count - filled)
                    }
                    guard read >= 0 else { throw .unreadable(MartletError.text(of: errno)) }
                    if read == 0 { break }
                    filled += read
                }
                return Array(bytes[..<filled])
            }
        } catch {
            throw MartletError(.refusedAsUnsafe, "\(path): \(error); nothing was changed")
        }
    }
}
