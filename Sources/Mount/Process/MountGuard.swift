// Aborts the connection of a mount whose process was killed but cannot exit.
//
// The kernel fails a mount's calls when the last thread of its process has exited. A thread that
// invalidates or prefills a page waits uninterruptibly for the reads of that page, which the dead
// threads will never answer. Only another process can end that wait, so a mount without a keeper
// starts a guard. If the guard is killed too, the next `martlet mount` or `martlet umount` does its
// work.

import CFuse
import Glibc
import Platform

package enum MountGuard {
    /// Starts the guard of this process. Returns 0 or the errno.
    static func start(device: String) -> Int32 {
        let words = ["martlet", "umount", "--guard", "\(getpid())", device]
        return MountPoint.start("/proc/self/exe", words) == nil ? errno : 0
    }

    /// The guard's work. Returns when its parent, the mount process, has exited.
    package static func watch(_ process: Int32, device: String) {
        var signals = sigset_t()
        sigemptyset(&signals)
        sigaddset(&signals, SIGUSR1)
        pthread_sigmask(SIG_BLOCK, &signals, nil)
        // Without the signal, the guard notices the exit with its next check.
        _ = martlet_signal_on_parent_exit(SIGUSR1)
        while getppid() == process {
            abortIfStuck(process, device: device)
            var pause = timespec(tv_sec: 1, tv_nsec: 0)
            sigtimedwait(&signals, nil, &pause)
        }
    }

    /// Does nothing unless the mount's process is dead and one of its threads is blocked.
    package static func abortIfStuck(_ entry: MountEntry) {
        // A keeper answers for its mount as long as it lives.
        let process =
            MountProcess(of: entry)?.id ?? MountRestart.connect(to: entry)?.socket.peer?.process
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
        let connection = device.split(separator: ":").last ?? ""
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
