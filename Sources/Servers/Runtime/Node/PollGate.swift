// Makes a busy event loop poll its sockets.
//
// NIO polls only when no task is ready. A core with continuous work, such as a checkpoint, always
// has its next turn ready, so it would hear nobody until that work ends. The gate therefore closes
// after a fixed amount of work, and writes to a pipe. Only a poll can read the pipe and reopen it.

import Base
import Glibc
import NIOCore

struct PollGate {
    private static let workPerPoll = Interval.milliseconds(2)

    /// The ends of the pipe, which never holds more than one byte.
    private var ends: [Int32] = []
    private var work = Interval.zero
    private var isClosed = false
    private var hasDeferredTurn = false

    /// `polled` runs on the loop, and must call `reopen`. Blocks, so it must not be called on an
    /// event loop.
    mutating func start(on loop: any EventLoop, polled: @escaping @Sendable () -> Void) throws {
        var created: [Int32] = [-1, -1]
        guard pipe(&created) == 0 else { throw IOError(errnoCode: errno, reason: "pipe") }
        ends = created
        for end in ends { _ = fcntl(end, F_SETFD, FD_CLOEXEC) }
        try ReadSignal.watch(ends[0], on: loop, polled)
    }

    mutating func stop() {
        for end in exchange(&ends, with: []) { close(end) }
    }

    /// Returns false if the turn must wait until the gate reopens.
    mutating func admitTurn() -> Bool {
        hasDeferredTurn = isClosed
        return !isClosed
    }

    mutating func endTurn(after duration: Interval) {
        work = work + duration
        // After a failed write, the gate stays open and the next turn tries again.
        if work >= Self.workPerPoll { isClosed = write(ends[1], [0 as UInt8], 1) == 1 }
    }

    /// Returns true if a turn has been waiting.
    mutating func reopen() -> Bool {
        (work, isClosed) = (.zero, false)
        return exchange(&hasDeferredTurn, with: false)
    }
}
