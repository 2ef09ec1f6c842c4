// Hands a running mount to a successor without a loss or a failed call (K30).
//
//   1. While it still serves, the process flushes and lets the kernel's cached names expire.
//   2. It stops reading requests, and waits for the running calls. Waits for locks stay in their
//      slots.
//   3. It waits for the invalidations in progress, because `execve` would wait for their threads.
//   4. It flushes the rest.
//
// A call or an invalidation can depend on a request that has not been read. If step 2, 3 or 4 takes
// too long, the process therefore serves again for a moment, and then repeats them.

import Base
import ClientKernel
import Glibc
import Platform

struct Handover {
    /// The first and the longest time for which a step may keep programs waiting.
    private static let patience = (first: Interval.milliseconds(100), last: Interval.seconds(2))

    let cache: KernelCache
    let readers: ReaderPool
    let pages: KernelPages

    /// Suspends the mount and calls `leave`, which ends or replaces the process. If anything fails,
    /// the mount serves again, and the result is the cause.
    func perform(until end: Instant, _ leave: () -> String) -> String {
        do throws(FileError) {
            let suspension = try Suspension(of: cache, until: end)
            defer { suspension.cancel() }
            var patience = Self.patience.first
            while true {
                try suspension.prepare(until: end)
                if let failure = try attempt(suspension, patience, until: end, leave) {
                    return failure
                }
                guard BootClock.now() < end else { throw FileError.timedOut }
                BootClock.sleep(Self.patience.first)
                patience = min(patience * 2, Self.patience.last)
            }
        } catch {
            return Self.cause(of: error)
        }
    }

    /// Returns nil if a step has taken too long.
    private func attempt(
        _ suspension: Suspension, _ patience: Interval, until end: Instant, _ leave: () -> String
    ) throws(FileError) -> String? {
        defer {
            pages.resume()
            readers.resume()
        }
        let limit = min(end, BootClock.now() + patience)
        guard readers.pause(until: limit), pages.pause(until: limit) else { return nil }
        do throws(FileError) {
            try suspension.complete(until: min(end, BootClock.now() + Self.patience.last))
        } catch {
            if error == .timedOut { return nil }
            throw error
        }
        return leave()
    }

    private static func cause(of error: FileError) -> String {
        switch error {
        case .timedOut:
            "the mount could not store its pending writes and finish its running calls before the "
                + "deadline (`martlet health` shows the cause)"
        case .tooLarge: "the mount has more open files and locks than its recovery log can hold"
        case .accessDenied: "the mount's key is revoked or has expired"
        default:
            "\(SystemCallError("storing the pending writes", code: error.errno))"
        }
    }
}
