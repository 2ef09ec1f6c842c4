// The signals of a mount process and of its keeper. All threads block them, and one thread waits
// for them: readers that are blocked in the kernel would never see a flag.

import CFuse
import Glibc
import Platform

enum MountSignals {
    /// Interrupts a reader's wait for a request. Only readers unblock it.
    static let wakeReader = SIGUSR2
    private static let ending = [SIGTERM, SIGINT]
    private static let reopening = [SIGHUP, SIGUSR1]
    private static let source = SignalSource(ending + reopening)

    /// Must be called before any thread starts.
    static func block() {
        SignalMask.change(SIG_BLOCK, ending + reopening + [wakeReader])
        signal(SIGPIPE, SIG_IGN)
        // Without SA_RESTART, the signal ends a read.
        var action = sigaction()
        action.__sigaction_handler.sa_handler = { _ in }
        sigaction(wakeReader, &action, nil)
    }

    /// Lets SIGTERM and SIGINT end the process while `body` runs, for waits before it serves.
    static func whileTerminable<Value>(_ body: () throws -> Value) rethrows -> Value {
        let (finished, blocked) = (Latch(), Latch())
        NamedThread.detach("signals") {
            SignalMask.change(SIG_UNBLOCK, ending)
            finished.wait()
            SignalMask.change(SIG_BLOCK, ending)
            blocked.signal()
        }
        defer {
            finished.signal()
            blocked.wait()
        }
        return try body()
    }

    /// Waits for a signal that ends the mount or reopens its log.
    static func next() -> Int32 { source.next() }
    static func reopensLog(_ number: Int32) -> Bool { reopening.contains(number) }
}
