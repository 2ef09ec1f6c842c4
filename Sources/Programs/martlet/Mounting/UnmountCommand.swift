// `martlet umount`: ends when all that was written to the mount is in the cell, and says what it
// waits for.

import ArgumentParser
import Base
import Glibc
import MartletKit
import Mount
import Platform

struct Unmount: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "umount", abstract: "Flush pending writes and unmount a cell.")

    @Argument(help: "The mount point.")
    var mountpoint: String
    @Flag(
        name: [.customShort("l"), .long],
        help: "Detach the mount now, even if it is in use; it ends with its last user.")
    var lazy = false
    @Flag(help: "Do not wait for the cell. Pending writes are lost.")
    var force = false
    @Option(help: "Seconds to wait until pending writes are durable.")
    var deadline: Double = 60
    @Flag(help: .hidden)
    var alone = false
    /// Runs as the guard of this mount process or keeper. The argument is then the mount's device.
    @Option(name: .customLong("guard"), help: .private)
    var guarded: Int32?
    @Option(help: .private)
    var lossRecord: String?

    /// After this it says what it waits for.
    private static let patience = Interval.seconds(2)

    mutating func run() throws {
        do throws(MountError) {
            if let guarded {
                let record = lossRecord.map(LossRecord.init)
                return try MountGuard.watch(guarded, device: mountpoint, record)
            }
        } catch {
            throw MartletError(error)
        }
        let point = MountPoint(mountpoint)
        if alone {
            // This process can outlast its parent, whose caller may wait for the end of its output.
            for output in [STDOUT_FILENO, STDERR_FILENO] { close(output) }
            var result = point.unmount(lazy ? .lazily : .wholly)
            // Any look at the mount point, also by the next `mount`, makes it busy for a moment.
            for _ in 0..<20 where result == EBUSY && !lazy {
                usleep(10_000)
                result = point.unmount(.wholly)
            }
            _exit(result)
        }
        guard let entry = point.entry, entry.isMartlet else {
            throw MartletError(.notFound, Self.absence(at: point))
        }
        let earlierLoss = MountGuard.loss(of: entry)
        let lastLoss = try unmount(point, entry).map { "\($0). The mount's log lists them all" }
        guard let loss = lastLoss ?? earlierLoss else { return }
        let message = "\(point.path) is unmounted, but \(loss)"
        guard force else { throw MartletError(.failed, message) }
        write(error: "martlet: \(message)")
    }

    /// Returns the losses that the mount process has announced at its end.
    private func unmount(_ point: MountPoint, _ entry: MountEntry) throws(MartletError) -> String? {
        MountGuard.abortIfStuck(entry)
        let process = MountProcess(of: entry)
        let wait = Wait(point.path, process, deadline)
        // The mount process outlives this command if the file system is also mounted elsewhere.
        // Its exit then cannot confirm the pending writes, so they are synced first.
        let isMountedElsewhere = process != nil && !lazy && !force && entry.findOtherMount() != nil
        let isSynced = isMountedElsewhere ? try Self.run(["sync", point.path], wait) == 0 : false
        let result: Int32
        if lazy {
            result = try Self.run(["umount", "--alone", "--lazy", point.path], wait) {
                point.entry?.id != entry.id
            }
        } else if force {
            result = point.unmount(.byForce)
        } else {
            result = try Self.run(["umount", "--alone", point.path], wait)
        }
        if result == EBUSY {
            // One whose process lives is not asked: it may wait for its cell.
            if force || process == nil, point.isStale {
                do throws(MountError) {
                    try point.clearStale()
                    return nil
                } catch {
                    throw MartletError(error)
                }
            }
            throw MartletError(.failed, Self.use(of: point))
        }
        guard result == 0 else { throw MartletError(errno: result, "unmounting \(point.path)") }
        guard !lazy, let process else { return nil }
        if isMountedElsewhere, !process.hasEnded(within: 50), let other = entry.findOtherMount() {
            let namespace = other.process == "self" ? "" : " for process \(other.process)"
            let message = "\(point.path) is unmounted; the cell is still mounted at \(other.path)"
            guard isSynced else {
                throw MartletError(.failed, "\(message)\(namespace), and the sync failed")
            }
            // After a bind mount of a subdirectory, the original mount is expected to remain.
            if entry.root == "/" { write(error: "martlet: \(message)\(namespace)") }
            return nil
        }
        while !process.hasEnded(within: 50) { try wait.check() }
        return process.lastMessage
    }

    private static func use(of point: MountPoint) -> String {
        let inner = MountEntry.all().last { $0.path.hasPrefix(point.path + "/") }
        let remedy =
            inner.map { "unmount \($0.path.printable) first" }
            ?? "`fuser -vm \(point.path)` lists the processes, and --lazy unmounts it anyway"
        return "\(point.path) is in use: \(remedy)"
    }

    private static func absence(at point: MountPoint) -> String {
        let mounts = MountEntry.all().filter { $0.path == point.path }
        return mounts.contains(where: \.isMartlet)
            ? "\(point.path): another mount covers the Martlet mount: unmount that one first"
            : "\(point.path): not a Martlet mount"
    }

    /// Runs a subcommand in a child process and returns its exit code. No signal interrupts
    /// umount(2) while writes wait for the cell, so only a parent can enforce the deadline. Once
    /// `isDone` holds, the child continues alone.
    private static func run(_ words: [String], _ wait: Wait, until isDone: () -> Bool = { false })
        throws(MartletError) -> Int32
    {
        let child: pid_t
        do {
            child = try ChildProcess.start("/proc/self/exe", ["martlet"] + words)
        } catch {
            throw MartletError(errno: error.code, "starting martlet")
        }
        var facts = siginfo_t()
        while waitid(P_PID, id_t(child), &facts, WEXITED | WNOHANG | WNOWAIT) == 0,
            facts.si_signo == 0
        {
            if isDone() { return 0 }
            try wait.check()
            usleep(2_000)
        }
        return ChildProcess.wait(for: child)
    }

    /// Waiting for the cell, with a word on it and an end.
    private final class Wait {
        private let path: String
        private let process: MountProcess?
        private let start = BootClock.now()
        private let end: Instant
        private var hasTold = false

        init(_ path: String, _ process: MountProcess?, _ deadline: Double) {
            self.path = path
            self.process = process
            end = start + Interval(nanoseconds: Int64(max(0, min(deadline, 1e9)) * 1e9))
        }

        func check() throws(MartletError) {
            let now = BootClock.now()
            if now >= end {
                let way = process.map { "; `kill -9 \($0.id)` discards them" } ?? ""
                throw MartletError(
                    .timedOut,
                    "\(path): the cell does not answer. The mount keeps trying to store any "
                        + "pending writes (`martlet health` shows the cause)\(way)")
            }
            if !hasTold, now - start >= Unmount.patience {
                hasTold = true
                write(error: "martlet: \(path): waiting for the cell to confirm any pending writes")
            }
        }
    }
}
