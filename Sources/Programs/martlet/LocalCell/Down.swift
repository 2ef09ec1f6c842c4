// `martlet down DIR`: ends a cell's processes in order, and with --destroy removes its data.
//
// Invariants:
//  1. Clients stop before chunk servers, and chunk servers before masters, so writes are flushed.
//  2. Without --destroy, nothing is stopped until the mounts have stored their writes, and the
//     command fails if a mount has lost any.
//  3. --destroy removes DIR only if it is a cell, nothing is mounted below it, and all its
//     processes have ended.

import ArgumentParser
import Base
import Glibc
import MartletKit
import Mount
import Platform

struct Down: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "down", abstract: "Stop a cell on this machine and keep its data.",
        discussion: """
            The command first waits until the cell's mounts have stored their writes. If they \
            cannot, it stops nothing and exits with 9. It exits with 1 if a mount has lost writes.
            """)

    @Argument(help: "The directory of the cell.")
    var folder: String
    @Flag(help: "Also delete the cell and all its data.")
    var destroy = false
    @Option(
        help: "Seconds to wait for the writes of mounts, and then for each kind of process to end.")
    var patience: Double = 20

    mutating func run() throws {
        let folder = CellFolder(self.folder)
        let description = try folder.description()
        try folder.lock()
        let patience = Interval(nanoseconds: Int64(max(0, min(patience, 1e6)) * 1e9))
        let mounts = LocalMounts(folder: folder)
        var losses = destroy ? [] : try Self.sync(mounts, patience)
        var killed = Self.stop(Daemon.all(in: folder, prefix: LocalGateway.name), patience)
        let daemons = mounts.daemons
        let killedMounts = Self.stop(daemons, patience)
        losses += killedMounts.map { "\($0) was killed, so its last writes may be lost" }
        losses += daemons.flatMap { $0.lossRecord.take() }.filter { !losses.contains($0) }
        killed += killedMounts
        for prefix in [Daemon.notifier, "chunkserver-", "master-"] {
            killed += Self.stop(Daemon.all(in: folder, prefix: prefix), patience)
        }
        if let mount = description.mount { try Self.clear(MountPoint(mount.path)) }
        if !killed.isEmpty {
            write(
                error:
                    "martlet: killed after \(patience.seconds) s: \(killed.joined(separator: " "))")
        }
        if destroy { try Self.remove(folder) }
        guard destroy || losses.isEmpty else {
            throw MartletError(
                .failed,
                "cell \(folder.path) is down, but not all writes are stored:\n"
                    + losses.joined(separator: "\n"))
        }
        print("cell \(folder.path) is \(destroy ? "gone" : "down")")
    }

    /// Returns the losses so far.
    private static func sync(_ mounts: LocalMounts, _ patience: Interval) throws(MartletError)
        -> [String]
    {
        let end = BootClock.now() + max(patience, .seconds(1))
        var losses: [String] = []
        for entry in mounts.entries {
            if let loss = MountGuard.loss(of: entry) { losses.append("\(entry.path): \(loss)") }
            if MountProcess(of: entry) != nil, try !mounts.sync(entry, until: end) {
                losses.append("\(entry.path): changes were lost; the mount's log lists the files")
            }
        }
        return losses
    }

    /// Stops processes concurrently. Returns the names of those that had to be killed.
    private static func stop(_ daemons: [Daemon], _ patience: Interval) -> [String] {
        for process in daemons.compactMap(\.process) { kill(process.pid, Daemon.stopSignal) }
        let end = BootClock.now() + patience
        return daemons.filter { daemon in
            let rest = end - BootClock.now()
            return !daemon.stop(patience: max(.zero, rest))
        }.map(\.name)
    }

    /// Unmounts the stale mount point that a killed mount process leaves.
    private static func clear(_ point: MountPoint) throws(MartletError) {
        do throws(MountError) { try point.clearStale() } catch { throw MartletError(error) }
    }

    private static func remove(_ folder: CellFolder) throws(MartletError) {
        let inside = MountEntry.all().filter { $0.path.hasPrefix(folder.path + "/") }
        guard inside.isEmpty else {
            throw MartletError(
                .refusedAsUnsafe,
                "cannot delete \(folder.path): \(inside[0].path) is mounted inside it")
        }
        guard Daemon.all(in: folder, prefix: "").allSatisfy({ $0.process == nil }) else {
            throw MartletError(
                .refusedAsUnsafe,
                "cannot delete \(folder.path): one of its processes is still running")
        }
        try LocalFile.removeTree(Array(folder.path.utf8))
    }
}
