// Waits for signals that all threads block.
//
// sigwait(3) would unblock them in its thread. After a crash, Swift's runtime would then try to
// suspend that thread with SIGUSR1, and keep the process and its sockets alive for half a minute.

import CFuse
import Glibc
import Platform

package final class SignalSource: Sendable {
    private let descriptor: Int32

    package init(_ numbers: [Int32]) {
        var signals = MountSignals.set(numbers)
        descriptor = signalfd(-1, &signals, Int32(SFD_CLOEXEC))
        precondition(descriptor >= 0, "\(SystemCallError("signalfd"))")
    }
    deinit { close(descriptor) }

    package func next() -> Int32 {
        var info = signalfd_siginfo()
        while read(descriptor, &info, MemoryLayout<signalfd_siginfo>.size) < 0 {
            precondition(errno == EINTR, "\(SystemCallError("reading a signal"))")
        }
        return Int32(info.ssi_signo)
    }
}
