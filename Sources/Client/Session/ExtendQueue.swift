// Group commit of file sizes and mtimes: while one Extend is in flight, the next collects files.
//
// Invariants:
//  1. A session has one Extend in flight at a time. While more files are expected, the next one is
//     sent no sooner than twice the latency of the last after that one was sent.
//  2. Each file has its own result. If the sender gives up, the other files of its batch join the
//     next one.

package import Base
import Platform

/// One batch. The first thread to join sends it; the others wait for the reply.
private final class ExtendChange: Sendable {
    enum Answer {
        /// One for each file, in the order in which they joined.
        case outcomes([FileEndOutcome])
        /// The masters have refused the batch permanently.
        case refused(FileError)
        case givenUp
    }
    struct State {
        var files: [FileEnd] = []
        var isClosed = false
        var answer: Answer?
    }
    let state = Monitor(State())

    /// Returns the file's index, or nil if the batch is full or sent.
    func join(_ file: FileEnd) -> Int? {
        state.withLock { state in
            guard !state.isClosed, state.files.count < Limits.extendedFiles else { return nil }
            state.files.append(file)
            return state.files.count - 1
        }
    }
    /// Closes the batch, and returns its files.
    func close() -> [FileEnd] {
        state.withLock { state in
            state.isClosed = true
            return state.files
        }
    }
    func end(_ answer: Answer) {
        state.update { state in
            state.isClosed = true
            state.answer = answer
        }
    }
}

/// The pending commits of one session.
package final class ExtendQueue: Sendable {
    /// A batch waits if this many flushes are expected, but for at most `longest`.
    private static let worthwhile = 4
    private static let longest = Interval.milliseconds(2)

    private struct State {
        var next = ExtendChange()
        var isSending = false
        /// Flushes whose data is in flight.
        var coming = 0
        var last = (sent: Instant.zero, answered: Instant.zero)

        /// How long the next change waits for more files.
        var pause: Interval {
            guard coming >= worthwhile else { return .zero }
            let next = last.answered + (last.answered - last.sent)
            return min(next - BootClock.now(), longest)
        }
    }
    private let state = Monitor(State(), rank: .table)

    /// Runs `body`, which sends a file's data, and counts the file as expected meanwhile.
    package func expecting<Result>(
        _ body: () throws(FileError) -> Result
    ) throws(FileError) -> Result {
        state.withLock { $0.coming += 1 }
        defer { state.withLock { $0.coming -= 1 } }
        return try body()
    }

    /// Commits one file. `send` sends a batch, and returns a result for each file. Errors: those of
    /// `send`, interrupted, timedOut.
    package func submit(
        _ file: FileEnd, _ deadline: Deadline,
        send: ([FileEnd]) throws(FileError) -> [FileEndOutcome]
    ) throws(FileError) -> FileEndOutcome {
        while true {
            let (change, place) = state.withLock { state -> (ExtendChange, Int) in
                if let place = state.next.join(file) { return (state.next, place) }
                state.next = ExtendChange()
                return (state.next, state.next.join(file) ?? 0)
            }
            if place == 0 { try lead(change, deadline, send) }
            switch try change.state.wait(deadline, { $0.answer }) {
            case .outcomes(let outcomes): return outcomes[place]
            case .refused(let error): throw error
            case .givenUp: continue
            }
        }
    }

    /// Waits until no batch is in flight, and sends this one.
    private func lead(
        _ change: ExtendChange, _ deadline: Deadline,
        _ send: ([FileEnd]) throws(FileError) -> [FileEndOutcome]
    ) throws(FileError) {
        var answer = ExtendChange.Answer.givenUp
        defer { change.end(answer) }
        let pause = try state.wait(deadline) { state -> Interval? in
            guard !state.isSending else { return nil }
            state.isSending = true
            return state.pause
        }
        // The next batch starts before the waiters of this one wake.
        defer { state.update { $0.isSending = false } }
        if pause > .zero { try deadline.pause(pause) }
        let sent = BootClock.now()
        defer { state.withLock { $0.last = (sent, BootClock.now()) } }
        do throws(FileError) {
            answer = .outcomes(try send(change.close()))
        } catch {
            if error == .interrupted || error == .timedOut { throw error }
            answer = .refused(error)
        }
    }
}
