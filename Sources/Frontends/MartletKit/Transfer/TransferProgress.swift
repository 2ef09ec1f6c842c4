// The counters, failures and cancellation of one upload or download.
//
// Invariants:
//  1. Unless the transfer is stopped, each object is copied, skipped, or listed in `failures`.
//  2. After `stop` no new work begins. Running work fails with `interrupted` and cleans up.

import Base
import ClientSessions
import Platform

package final class TransferProgress: Sendable {
    package struct State: Sendable {
        package fileprivate(set) var summary = TransferSummary()
        /// The size of the files that have been found so far.
        package fileprivate(set) var bytesFound: UInt64 = 0
        /// Bytes that needed no copy: unchanged files and additional hard links.
        package fileprivate(set) var bytesSkipped: UInt64 = 0
        /// All sources have been walked, so `bytesFound` is the total.
        package fileprivate(set) var isWalkComplete = false
        package fileprivate(set) var failures: [(path: String, error: MartletError)] = []
        package fileprivate(set) var stopReason: MartletError?
        /// The ranges that a salvage could not read, in ascending order.
        package fileprivate(set) var gaps: [Range<UInt64>] = []
    }
    enum Outcome { case file, directory, link, skipped }

    /// Cancels every running request.
    let cancellation = Cancellation()
    private let current = Locked(State())
    private let onFailure: @Sendable (MartletError) -> Void

    /// `onFailure` is called at once for each object that fails, on any thread.
    package init(onFailure: @escaping @Sendable (MartletError) -> Void = { _ in }) {
        self.onFailure = onFailure
    }

    package var state: State { current.withLock { $0 } }
    var isStopped: Bool { cancellation.isCancelled }

    package func stop(_ reason: MartletError) {
        current.withLock { if $0.stopReason == nil { $0.stopReason = reason } }
        cancellation.cancel()
    }

    /// Records a failure. One that would also hit all other objects stops the transfer.
    func fail(_ path: String, _ error: MartletError) {
        if isStopped { return }
        if error.status == .timedOut || error.status == .unreachable { return stop(error) }
        current.withLock { $0.failures.append((path, error)) }
        onFailure(error)
    }

    /// Does the work for one object unless the transfer is stopped, and records its failure.
    func run(_ path: @autoclosure () -> String, _ body: () throws(MartletError) -> Void) {
        if isStopped { return }
        do throws(MartletError) { try body() } catch { fail(path(), error) }
    }

    /// Copies a batch of files. `copy` gets a buffer, and returns the files that have changed while
    /// it read them. Those are tried twice more, and then fail.
    func copyUntilStable<Job>(
        _ jobs: [Job], name: (Job) -> String,
        _ copy: ([Job], UnsafeMutableRawBufferPointer) -> [Job]
    ) {
        let buffer = UnsafeMutableRawBufferPointer.allocate(
            byteCount: TransferOptions.step, alignment: 4_096)
        defer { buffer.deallocate() }
        var rest = jobs
        for pause: Int64 in [0, 50, 500] where !rest.isEmpty && !isStopped {
            if pause > 0 { BootClock.sleep(.milliseconds(pause)) }
            rest = copy(rest, buffer)
        }
        for path in rest.map(name) {
            let message =
                "\(path) kept changing while it was read, so its target is unchanged; stop its "
                + "writer, or copy it from a snapshot"
            fail(path, MartletError(.partlyDone, message))
        }
    }

    func count(_ outcome: Outcome, bytesSkipped: UInt64 = 0) {
        current.withLock { state in
            state.bytesSkipped += bytesSkipped
            switch outcome {
            case .file: state.summary.files += 1
            case .directory: state.summary.directories += 1
            case .link: state.summary.links += 1
            case .skipped: state.summary.skipped += 1
            }
        }
    }

    /// `vanished`: bytes that were found earlier, in a file that has shrunk since.
    func addBytes(found: UInt64 = 0, copied: UInt64 = 0, vanished: UInt64 = 0) {
        current.withLock { state in
            state.summary.bytes += copied
            state.bytesFound += found
            state.bytesFound -= min(state.bytesFound, vanished)
        }
    }

    /// Takes back the bytes of a copy that was discarded.
    func discardBytes(_ count: UInt64) {
        current.withLock { $0.summary.bytes -= min($0.summary.bytes, count) }
    }

    func setGaps(_ gaps: [Range<UInt64>]) { current.withLock { $0.gaps = gaps } }

    func finishWalk() { current.withLock { $0.isWalkComplete = true } }

    /// The summary of a finished transfer; throws if anything failed.
    func result() throws(MartletError) -> TransferSummary {
        let state = state
        if let error = state.stopReason ?? state.failures.first?.error { throw error }
        return state.summary
    }
}
