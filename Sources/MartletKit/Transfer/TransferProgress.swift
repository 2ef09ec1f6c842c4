// The counters, failures and cancellation of one upload or download.
//
// Invariants:
//  1. Unless the transfer is stopped, each object is copied, skipped, or listed in `failures`.
//  2. After `stop` no new work begins. Running work fails with `interrupted` and cleans up.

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

    func finishWalk() { current.withLock { $0.isWalkComplete = true } }

    /// The summary of a finished transfer; throws if anything failed.
    func result() throws(MartletError) -> TransferSummary {
        let state = state
        if let error = state.stopReason ?? state.failures.first?.error { throw error }
        return state.summary
    }
}
