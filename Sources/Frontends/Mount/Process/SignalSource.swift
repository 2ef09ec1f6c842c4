// Blocks signals, and waits for those that all threads block.
//
// sigwait(3) would unblock them in its thread. After a crash, Swift's runtime would then try to
// suspend that thread with SIGUSR1, and keep the process and its sockets alive for half a minute.

import CFuse
import Glibc
import Platform

package enum SignalMask {
    /// Blocks or unblocks signals in the calling thread.
    package static func change(_ how: Int32, _ numbers: [Int32]) {
        var signals = set(numbers)
        pthread_sigmask(how, &signals, nil)
    }

    fileprivate static func set(_ numbers: [Int32]) -> sigset_t {
        var signals = sigset_t()
        sigemptyset(&signals)
        for number in numbers { sigaddset(&signals, number) }
        return signals
    }
}

package final class SignalSource: Sendable {
    private let descriptor: Int32

    package init(_ numbers: [Int32]) {
        var signals = SignalMask.set(numbers)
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
