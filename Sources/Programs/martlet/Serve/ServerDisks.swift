// Decides which directories a chunk server uses, and under which identities (decision 0005).
//
// Invariants:
//  1. A disk of a master or another cell, a copy, or a bare mount point is not touched (S8).
//  2. No such directory keeps the server's other disks from starting.
//  3. A disk keeps its number. One from another server gets a free number, and keeps its data.

import Base
import Glibc
import LogStore
import Logging
import MartletKit

struct ServerDisks {
    struct Disk {
        let path: String
        /// The disk's position among the --disk options, which determines its port.
        let position: Int
        let id: ServerID
        let name: String
    }

    /// The file in a server's directory that has its identity.
    static let identityFile = "server-id"

    /// The identity of the server, which is that of its first disk.
    let server: ServerID
    private(set) var usable: [Disk] = []
    /// Why each of the other directories is not used.
    private(set) var refusals: [MartletError] = []

    /// Reads the superblocks, and changes nothing. `refusal` adds the checks of the caller.
    init(
        _ paths: [String], of known: ServerID?, in cell: CellID, called name: String,
        refusal: (String, _ isEmpty: Bool) -> MartletError?
    ) {
        let superblocks = paths.map(DiskFolder.superblock)
        let owners = superblocks.map { superblock -> ServerID? in
            guard superblock?.cell == cell, case .server(let id) = superblock?.owner else {
                return nil
            }
            return id
        }
        server =
            known ?? Self.identity(ofDisks: owners) ?? ServerID(rawValue: .random(in: 0 ... .max))
        // A disk may return beside the one that has taken its number.
        var taken: Set<Int> = []
        let numbers = owners.map { [server] owner in
            owner.flatMap(server.number).flatMap { taken.insert($0).inserted ? $0 : nil }
        }
        var free = (0..<ServerID.disks).filter { !taken.contains($0) }
        for (position, path) in paths.enumerated() {
            // A refused directory takes a number too, so that the later ones keep theirs.
            let number = numbers[position] ?? free.removeFirst()
            do throws(MartletError) {
                if let superblock = superblocks[position] {
                    let copies = zip(paths, superblocks).filter { $1?.disk == superblock.disk }
                    try check(path, superblock, in: cell, sameDiskAs: copies.map(\.0))
                }
                if let refusal = refusal(path, superblocks[position] == nil) { throw refusal }
                let name = paths.count > 1 ? "\(name)/\(number + 1)" : name
                usable.append(
                    Disk(path: path, position: position, id: server.disk(number), name: name))
            } catch {
                refusals.append(error)
            }
        }
    }

    /// The first `--disk` replaces the default directory, which may hold replicas of the cell.
    mutating func noteOmission(of path: String, from paths: [String], in cell: CellID) {
        guard let omitted = DiskFolder.superblock(of: path), omitted.cell == cell,
            !paths.contains(where: { DiskFolder.superblock(of: $0)?.disk == omitted.disk })
        else { return }
        let text =
            "\(path) is a disk of this cell, but no --disk names it: add --disk \(path), or, if "
            + "the disk is drained or all sets have their replicas, remove the directory"
        refusals.append(MartletError(.usage, text))
    }

    /// `copies` lists the directories that have this disk.
    private func check(
        _ path: String, _ superblock: Superblock, in cell: CellID, sameDiskAs copies: [String]
    ) throws(MartletError) {
        try DiskFolder.check(path, superblock, isIn: cell)
        if case .master(let master) = superblock.owner {
            throw MartletError(
                .refusedAsUnsafe, "\(path) is the disk of master \(master), and was not modified")
        }
        guard copies.count > 1 else { return }
        throw MartletError(
            .refusedAsUnsafe,
            copies.joined(separator: " and ")
                + " are copies of the same disk: specify only the one that was used last")
    }

    /// The identity of a server that has lost its directory: the one that most of its disks name.
    private static func identity(ofDisks owners: [ServerID?]) -> ServerID? {
        let servers = owners.enumerated().compactMap { position, owner in owner?.disk(position) }
        let units = servers.map(\.unit)
        return servers.max { left, right in
            units.count { $0 == left.unit } < units.count { $0 == right.unit }
        }
    }

    /// Keeps other chunk servers out of a server's directory until the process ends. They would
    /// take its identity, and replace its record of mount points.
    static func lock(_ folder: String, _ logger: Logger) throws(MartletError) {
        do {
            guard try !LocalFile.lock(directory: folder) else { return }
        } catch {
            // Each disk has its own lock, so the server can run without this one.
            return logger.warning("cannot lock the server's directory: \(error)")
        }
        throw MartletError(
            .failed, "\(folder) is in use by a running chunk server: give each its own --dir")
    }

    /// The identity in a server's directory; nil if no server has started there.
    static func identity(in folder: String) throws(MartletError) -> ServerID? {
        let path = "\(folder)/\(identityFile)"
        guard LocalFile.exists(path) else { return nil }
        guard let line = try TextFile(reading: path).lines.first,
            let value = UInt64(line.content, radix: 16)
        else {
            throw MartletError(
                .failed, "\(path) is damaged: remove it, and the server takes its id from its disks"
            )
        }
        return ServerID(rawValue: value)
    }

    /// Stores the identity, before any peer learns of it (S8).
    func keepIdentity(in folder: String) throws(MartletError) {
        let digits = String(server.rawValue, radix: 16)
        do {
            try LocalFile.write(Array("\(digits)\n".utf8), to: "\(folder)/\(Self.identityFile)")
        } catch var error where error.errno == EACCES {
            error.message += "; give \(folder) to the server's user with chown"
            throw error
        }
        try LocalFile.syncDirectory(folder.directoryPart)
    }
}
