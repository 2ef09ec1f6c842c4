// `martlet encrypt cell|disk` and `martlet key check`.

import ArgumentParser
import Base
import Client
import ClientSessions
import DiskIO
import LogStore
import MartletAdmin
import MartletKit
import Node
import Transport
import VolumeTools
import Wire

struct EncryptCommand: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "encrypt", abstract: "Encrypt the disks of an existing cell.",
        discussion: "A cell that `martlet init` has created is encrypted from the start.",
        subcommands: [EncryptCell.self, EncryptDisk.self])
}

struct EncryptCell: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "cell", abstract: "Add a storage key to the cell's key file.",
        discussion: """
            Servers that have the new file encrypt their new disks. `martlet encrypt disk` \
            converts an existing one. All hosts that have the cell key must be upgraded first.
            """)

    @Flag(
        help: """
            Do not ask the cell. This restores the storage key in a file that has the cell key \
            from the time of the encryption.
            """)
    var offline = false
    @OptionGroup var cell: CellOptions

    private func check(_ key: StorageKey, in path: String) throws(MartletError) {
        let admin = try cell.admin("encrypt cell", needs: .cell)
        defer { admin.close() }
        guard let status = try admin.encryption() else {
            throw MartletError(
                .refusedAsUnsafe, "finish the upgrade of all servers first (martlet health)")
        }
        try status.require(key, in: path)
    }

    mutating func run() throws {
        let path = try (offline ? CellOptions.keyPath(cell.key) : nil) ?? cell.address().keyPath
        let file = try KeyFile(reading: path)
        guard file.keyID == nil else {
            throw MartletError(
                .denied, "\(path) is a client key; this command needs the cell's key")
        }
        let ring = file.ring
        let key = ring.storage ?? StorageKey(fromCellKey: ring.current.bytes)
        guard ring.storage != nil || ring.all.count == 1 else {
            throw MartletError(
                .refusedAsUnsafe, "finish the key rotation first (martlet key rotate --finish)")
        }
        if !offline { try check(key, in: path) }
        if ring.storage == nil {
            try KeyFile(ring.all, storage: key, of: file.cell).write(to: path)
        }
        guard !offline else {
            return print(
                "\(path) has a storage key, which opens the disks only if the cell key was not "
                    + "rotated since their encryption. Verify it with martlet key check")
        }
        print(
            """
            \(path) has a storage key. Without it, the data of encrypted disks is lost. Next:
              copy \(path) to every host that has the cell key
              keep a copy in a safe, and verify it with martlet key check COPY
              on one host at a time: stop its servers, run martlet encrypt disk DIR for each disk, \
            start them, and wait until martlet health reports OK
            """)
    }
}

struct EncryptDisk: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "disk", abstract: "Encrypt a disk of a stopped server in place.",
        discussion: """
            The disk keeps its data and its identity. If the command is interrupted, repeat it; \
            the server refuses the disk until then.
            """)

    @Argument(help: "A --disk of a chunk server, or the --dir of a server with the disks in it.")
    var directory: String
    @Option(help: "The cell's key file (default: $MARTLET_KEY, or that of the configured cell).")
    var key: String?

    mutating func run() throws {
        let keyPath = try CellOptions.keyPath(key) ?? CellOptions.parse([]).address().keyPath
        let file = try KeyFile(reading: keyPath)
        guard let storage = file.storage else {
            throw MartletError(
                .refusedAsUnsafe, "\(keyPath) has no storage key: run martlet encrypt cell first")
        }
        let inner = ServerDirectory.disks(ServerID.disks, in: directory).filter {
            DiskFolder.superblock(of: $0) != nil
        }
        let paths = inner.isEmpty ? [directory] : inner
        for path in paths {
            if let superblock = DiskFolder.superblock(of: path), let cell = file.cell {
                try DiskFolder.check(path, superblock, isIn: cell)
            }
        }
        try withProgress { for path in paths { try encrypt(path, with: storage, $0) } }
    }

    private func encrypt(_ path: String, with key: StorageKey, _ progress: ToolProgress)
        throws(MartletError)
    {
        var last: Int?
        progress.begin("encrypting")
        do throws(StorageError) {
            var conversion = try DiskConversion(of: path)
            let isNew = try conversion.run(with: key) { left in
                progress.add(objects: (exchange(&last, with: left) ?? left) - left)
                return !progress.state.isInterrupted
            }
            print("\(path) \(isNew ? "is now" : "was already") encrypted")
            if conversion.unreadablePages > 0 {
                Warnings.report(
                    "\(conversion.unreadablePages) pages could not be read. The server repairs "
                        + "them from other disks (martlet scrub start); replace this disk")
            }
        } catch {
            switch error {
            case .inUse: throw MartletError(.refusedAsUnsafe, "\(error): stop that server first")
            case .notADisk: throw MartletError(.notFound, "\(error)")
            case .unfinishedEncryption: throw MartletError(.interrupted, "\(error)")
            case .wrongKey, .noRoomToEncrypt: throw MartletError(.refusedAsUnsafe, "\(error)")
            case .system, .noThread:
                throw MartletError(.failed, "\(error). Correct that, and repeat the command")
            }
        }
    }
}

struct KeyCheck: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "check", abstract: "Verify a copy of the cell's key file.",
        discussion: """
            The copy must open the cell and all of its encrypted disks. `martlet health` has a \
            notice until one copy has passed.
            """)

    @Argument(help: "The copy, as you would get it from your safe; - is the standard input.")
    var copy: String
    @OptionGroup var cell: CellOptions

    mutating func run() throws {
        guard !LocalFile.absolute(copy).hasPrefix("/etc/martlet/") else {
            throw MartletError(
                .refusedAsUnsafe,
                "\(copy) would be lost with this host: check a copy that you keep elsewhere")
        }
        // The copy may be a pipe, which can be read only once.
        let path = copy == "-" ? "/dev/stdin" : copy
        let own = try? cell.address()
        cell.key = path
        let target = try (own ?? cell.address()).target(key: path)
        guard target.keys.current.client == nil else {
            throw MartletError(.denied, "\(copy) is a client key, which cannot open a disk")
        }
        // The servers may not have the storage key yet.
        if let own, let storage = (try? KeyFile(reading: own.keyPath))?.storage,
            storage != target.keys.storage
        {
            throw MartletError(
                .refusedAsUnsafe, "\(copy) lacks the storage key of \(own.keyPath): copy it again")
        }
        let options = ClientOptions(
            label: "martlet key check (\(userAtHost()))", deadline: cell.interval)
        let admin = Admin(try CellOptions.connect(to: target, options), of: target)
        defer { admin.close() }
        try admin.requireStorageKey(in: copy)
        guard try !admin.isRotating() else {
            throw MartletError(
                .refusedAsUnsafe, "finish the key rotation, and check a copy of the final key file")
        }
        guard let storage = target.keys.storage else {
            if try admin.isUpgraded() { try admin.perform(.noteKeyCopy(0), copy) }
            return print("\(copy) opens the cell, which does not encrypt its disks")
        }
        try admin.perform(.noteKeyCopy(storage.fingerprint), copy)
        print("\(copy) opens the cell, and has its storage key")
    }
}
