// The mounts of a cell on this machine, which need its servers until they have stored their writes.

import Base
import Glibc
import Logging
import MartletKit
import Mount
import Platform

struct LocalMounts {
    /// The signals of one shutdown arrive within this time.
    private static let signalSpread = Interval.seconds(2)
    /// Longer than a mount takes to end, and shorter than the 90 s after which systemd kills.
    private static let endingTime = Interval.seconds(60)

    let folder: CellFolder

    var daemons: [Daemon] { Daemon.all(in: folder, prefix: "mount") }

    /// Returns nil unless `log` is the log file of one of the cell's own mounts.
    func lossRecord(besideLog log: String) -> LossRecord? {
        let name = log.pathBytes.directoryPart.lastPart.text
        let daemon = Daemon(folder: folder, name: name)
        return daemon.logPath == log ? daemon.lossRecord : nil
    }

    /// One entry for each mounted file system of the cell, even if its process has died.
    var entries: [MountEntry] {
        let served = Set(daemons.compactMap(\.process).compactMap(Self.entry).map(\.device))
        var seen: Set<String> = []
        return MountEntry.all().filter { entry in
            let isOwn =
                served.contains(entry.device) || MountSource(entry.source).cell == folder.path
            return isOwn && entry.isMartlet && seen.insert(entry.device).inserted
        }
    }

    /// The mount that a process serves. A process that is ending has unmounted it.
    private static func entry(of process: ProcessIdentity) -> MountEntry? {
        let words = MountProcess.arguments(of: process.pid)
        return MountEntry.all(of: "\(process.pid)").last {
            $0.isMartlet && words.contains($0.path)
        }
    }

    /// Keeps a server running while a mount ends. A shutdown of the machine sends SIGTERM to all
    /// processes at once. If no mount begins to end, the signal was meant for the server alone.
    func outlive(_ logger: Logger) {
        let (start, processes) = (BootClock.now(), daemons.compactMap(\.process))
        var hasTold = false
        while case let running = processes.filter(\.isAlive), !running.isEmpty {
            let isEnding = running.contains { Self.entry(of: $0) == nil }
            if BootClock.now() - start > (isEnding ? Self.endingTime : Self.signalSpread) { return }
            if isEnding, !exchange(&hasTold, with: true) {
                logger.info("serving until the cell's mounts have ended")
            }
            BootClock.sleep(.milliseconds(20))
        }
    }

    /// Waits until a mount has stored its writes. Returns false if it reports a loss.
    func sync(_ entry: MountEntry, until end: Instant) throws(MartletError) -> Bool {
        // Only a parent can enforce a deadline on a call that waits for the cell.
        let child = try spawn(
            ["sync", entry.path],
            redirecting: [.open("/dev/null", flags: O_WRONLY, as: STDERR_FILENO)],
            inNewSession: false)
        while ProcessIdentity(running: child) != nil {
            // Without masters, even a mount that has nothing to store cannot answer.
            if MountGuard.isClean(entry) {
                kill(child, SIGKILL)
                return true
            }
            guard BootClock.now() < end else {
                kill(child, SIGKILL)
                let discard = MountProcess(of: entry).map { "; `kill -9 \($0.id)` discards them" }
                throw MartletError(
                    .refusedAsUnsafe,
                    "the cell keeps running, because \(entry.path) has not confirmed that its "
                        + "writes are stored. Start the missing servers with `martlet up "
                        + "\(folder.path)`, or raise --patience\(discard ?? "")")
            }
            BootClock.sleep(.milliseconds(20))
        }
        return ChildProcess.wait(for: child) != ExitStatus.failed.rawValue
    }
}
