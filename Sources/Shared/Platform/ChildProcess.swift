// Starts child processes, and waits for them.

package import Base
import Glibc

package enum ChildProcess {
    /// A change to the child's descriptors, made before its program runs.
    package enum Redirection {
        case open(String, flags: Int32, mode: UInt32 = 0, as: Int32)
        /// The copy stays open in the new program, even if both numbers are equal.
        case copy(Int32, as: Int32)
    }

    /// POSIX_SPAWN_SETSID, which the C library hides behind _GNU_SOURCE.
    private static let newSession: Int32 = 0x80

    /// Starts a program and returns its pid. A name without a slash is searched in PATH. `words`
    /// begin with the program's name. With `resettingSignals`, the child neither blocks nor ignores
    /// any signal.
    package static func start(
        _ program: String, _ words: [String], redirecting redirections: [Redirection] = [],
        resettingSignals: Bool = false, inNewSession: Bool = false
    ) throws(SystemCallError) -> Int32 {
        var actions = posix_spawn_file_actions_t()
        posix_spawn_file_actions_init(&actions)
        defer { posix_spawn_file_actions_destroy(&actions) }
        for redirection in redirections {
            let code =
                switch redirection {
                case .open(let path, let flags, let mode, let number):
                    posix_spawn_file_actions_addopen(&actions, number, cString(path), flags, mode)
                case .copy(let source, let number):
                    posix_spawn_file_actions_adddup2(&actions, source, number)
                }
            guard code == 0 else { throw SystemCallError("starting the program", code: code) }
        }

        var attributes = posix_spawnattr_t()
        posix_spawnattr_init(&attributes)
        defer { posix_spawnattr_destroy(&attributes) }
        var signals = sigset_t()
        sigemptyset(&signals)
        posix_spawnattr_setsigmask(&attributes, &signals)
        sigfillset(&signals)
        posix_spawnattr_setsigdefault(&attributes, &signals)
        let reset = resettingSignals ? POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF : 0
        posix_spawnattr_setflags(&attributes, Int16(reset | (inNewSession ? newSession : 0)))

        var child: pid_t = 0
        let code = withArgumentVector(words) {
            posix_spawnp(&child, cString(program), &actions, &attributes, $0, environ)
        }
        guard code == 0 else { throw SystemCallError("starting the program", code: code) }
        return child
    }

    /// Waits for a child. Returns its exit code, or 128 plus the signal that ended it.
    package static func wait(for child: Int32, reaps: Bool = true) -> Int32 {
        var facts = siginfo_t()
        while waitid(P_PID, id_t(child), &facts, WEXITED | (reaps ? 0 : WNOWAIT)) < 0 {
            if errno != EINTR { return -1 }
        }
        let status = facts._sifields._sigchld.si_status
        return facts.si_code == CLD_EXITED ? status : 128 + status
    }

    /// Waits for a child that leads a session. After `limit`, kills its group and returns nil.
    package static func wait(for child: Int32, atMost limit: Interval) -> Int32? {
        let end = BootClock.now() + limit
        while BootClock.now() < end {
            var facts = siginfo_t()
            let failed = waitid(P_PID, id_t(child), &facts, WEXITED | WNOHANG | WNOWAIT) < 0
            if failed || facts.si_signo != 0 { return wait(for: child) }
            BootClock.sleep(.milliseconds(20))
        }
        kill(-child, SIGKILL)
        // A set-user-ID program may be beyond the signal, so the caller must not wait for it.
        NamedThread.detach("reaper") { _ = wait(for: child) }
        return nil
    }

    /// Passes the words to `body` as an `argv`. Paths that are not UTF-8 keep their bytes.
    package static func withArgumentVector<Result>(
        _ words: [String], _ body: (UnsafePointer<UnsafeMutablePointer<CChar>?>) -> Result
    ) -> Result {
        let pointers = words.map { strdup(cString($0)) } + [nil]
        defer { for pointer in pointers { free(pointer) } }
        return body(pointers)
    }

    private static func cString(_ text: String) -> [CChar] {
        text.pathBytes.map { CChar(truncatingIfNeeded: $0) } + [0]
    }
}
