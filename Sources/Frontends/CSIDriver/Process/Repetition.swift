// The loop of a background task that must outlast its errors.

import Base
import Logging
import Platform

extension Latch {
    var isSignalled: Bool { wait(atMost: .zero) }
}

/// Repeats `body` with a short pause until a latch is signalled. It logs an error unless that is
/// the same as the last one.
func repeatUntil(
    _ stopped: Latch, _ log: Logger, orUntil done: Latch? = nil, _ body: () throws -> Void
) {
    var reported: String?
    repeat {
        do {
            try body()
            reported = nil
        } catch {
            if exchange(&reported, with: "\(error)") != "\(error)" { log.warning("\(error)") }
        }
    } while done?.isSignalled != true && !stopped.wait(atMost: .milliseconds(250))
}
