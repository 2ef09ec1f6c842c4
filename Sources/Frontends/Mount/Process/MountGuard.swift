// A small process that outlives the mount process and its keeper, and cleans up after them.
//
// The kernel fails a mount's calls when the last thread of its process has exited. A thread that
// invalidates or prefills a page waits uninterruptibly for the reads of that page, which the dead
// threads will never answer. The guard ends that wait. If the guard is killed too, the next
// `martlet mount` or `martlet umount` does so.
//
// If the dead mount had unsynced changes, the guard stays until the unmount, to report their loss.
// It also tells whether a live mount has such changes, which needs no request to the cell.

import Base
import CFuse
import Glibc
import Logging
import Platform

package enum MountGuard {
    private static let loss = "its process had died, and changes that were not synced are lost"

    /// Starts the guard, and waits until it listens. `owner` is the keeper, or else this process.
    static func start(for memory: MountMemory, owner: pid_t, _ record: LossRecord?)
        throws(SystemCallError)
    {
        guard let device = memory.device, let entry = entry(of: device) else { return }
        let words =
            ["martlet", "umount", "--guard", "\(owner)", device]
            + (record.map { ["--loss-record", $0.path] } ?? [])
        let child = try ChildProcess.start(
            "/proc/self/exe", words,
            redirecting: [.copy(memory.descriptor.number, as: STDIN_FILENO)])
        let end = BootClock.now() + Limits.requestTimeout
        while MountSocket.guard.connect(to: entry)?.socket.peer?.process != child {
            guard isRunning(child), BootClock.now() < end else {
                throw SystemCallError("waiting for its socket", code: ETIMEDOUT)
            }
            BootClock.sleep(.milliseconds(2))
        }
    }

    /// The guard's work. Standard input is the mount's memory.
    package static func watch(_ owner: Int32, device: String, _ record: LossRecord?)
        throws(MountError)
    {
        var signals = sigset_t()
        sigemptyset(&signals)
        sigaddset(&signals, SIGUSR1)
        pthread_sigmask(SIG_BLOCK, &signals, nil)
        // Without the signal, the guard notices the exit with its next check.
        _ = martlet_signal_on_parent_exit(SIGUSR1)
        let memory = try MountMemory(Descriptor(owning: STDIN_FILENO))
        guard memory.becomeGuard() else { return }
        NamedThread.detach("guard-socket") { serve(memory, device: device) }
        while isRunning(owner) || memory.server != nil {
            let server = memory.server
            if let server, !isRunning(owner) { abortIfStuck(server, device: device) }
            var pause =
                server == nil
                ? timespec(tv_sec: 0, tv_nsec: 20_000_000) : timespec(tv_sec: 1, tv_nsec: 0)
            sigtimedwait(&signals, nil, &pause)
        }
        guard let dead = entry(of: device), memory.hasLosses else { return }
        record?.add(loss, on: dead.path)
        // Whoever reads the mount's output must not wait for the guard.
        for output in [STDOUT_FILENO, STDERR_FILENO] { close(output) }
        _ = chdir("/")
        while entry(of: device) != nil { BootClock.sleep(.seconds(1)) }
    }

    private static func isRunning(_ process: pid_t) -> Bool {
        ThreadState(of: process)?.isZombie == false
    }
    private static func entry(of device: String) -> MountEntry? {
        MountEntry.all().first { $0.device == device && $0.isMartlet }
    }

    private static func serve(_ memory: MountMemory, device: String) {
        entry(of: device).flatMap(MountSocket.guard.connect)?.report(.dismiss)
        let error = MountSocket.guard.serve(device) { channel, message in
            if case .dismiss = message { _exit(0) }
            var isDead = memory.server.map(isRunning) != true
            if case .supposeDeath = message { isDead = true }
            channel.report(.unmounted(loss: isDead && memory.hasLosses ? loss : nil))
        }
        Logger(label: "guard").error("the guard cannot answer `martlet umount`: \(error)")
    }

    /// Describes the changes that a dead mount has lost. Returns nil if it has no guard.
    package static func loss(of entry: MountEntry) -> String? {
        guard case .unmounted(let loss)? = ask(.inquire, about: entry) else { return nil }
        return loss
    }

    /// Whether the death of a mount's process would lose nothing. False if it has no guard.
    package static func isClean(_ entry: MountEntry) -> Bool {
        guard case .unmounted(nil)? = ask(.supposeDeath, about: entry) else { return false }
        return true
    }

    private static func ask(_ question: MountMessage, about entry: MountEntry) -> MountMessage? {
        guard let channel = MountSocket.guard.connect(to: entry) else { return nil }
        channel.report(question)
        return try? channel.receiveMessage(within: .seconds(5))
    }

    /// Does nothing unless the mount's process is dead and one of its threads is blocked.
    package static func abortIfStuck(_ entry: MountEntry) {
        // A keeper answers for its mount as long as it lives.
        let process =
            MountProcess(of: entry)?.id
            ?? MountSocket.restart.connect(to: entry)?.socket.peer?.process
        if let process { abortIfStuck(process, device: entry.device) }
    }

    private static func abortIfStuck(_ process: pid_t, device: String) {
        guard ThreadState(of: process)?.isZombie == true,
            ThreadState.all(of: process).contains(where: \.isBlocked)
        else { return }
        abort(device: device)
    }

    /// Fails all present and future calls on a mount.
    static func abort(device: String) {
        let connection = DeviceNumber(device)?.inKernel ?? 0
        let control = open("/sys/fs/fuse/connections/\(connection)/abort", O_WRONLY | O_CLOEXEC)
        if control >= 0 {
            defer { close(control) }
            if write(control, "1", 1) == 1 { return }
        }
        // The control file system is often missing in containers.
        for entry in MountEntry.all() where entry.device == device {
            let point = MountPoint(entry.path)
            if point.entry?.id == entry.id { return point.abort() }
        }
    }
}
