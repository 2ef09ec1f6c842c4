// The threads of a client: one writes out what lies around, one sends again what had no answer,
// one keeps the session alive.

import Base
import Caching
import Logging
import Platform
import Synchronization
import Wire

extension DataPath {
    /// A crash of the client loses no write that is older than this.
    static let lossWindow = Interval.seconds(1)
    /// A write is sent at this age and settled in the next turn. That leaves time for the journal
    /// within `lossWindow`.
    private static let age = Interval.milliseconds(650)
    /// The same for files that other clients can read; their caches add to the delay.
    private static let sharedAge = Interval.milliseconds(250)
    /// The same while memory is short.
    private static let pressureAge = Interval.milliseconds(100)
    private static let turn = Interval.milliseconds(100)
    /// How long one file may hold up the others here.
    private static let perFile = Interval.seconds(2)

    /// Writes out in the background until the list is closed. For a thread of its own. `clean`
    /// hears of every file that became clean.
    func flushInBackground(clean: (OpenInode) -> Void) {
        while let nodes = flushList.next(atMost: Self.turn) {
            var oldest = BootClock.now()
            var due: [OpenInode] = []
            for node in nodes {
                attempt { (deadline) throws(FileError) in
                    if try writeOut(node, deadline) { due.append(node) }
                }
            }
            attempt { (deadline) throws(FileError) in try extendTogether(due, deadline) }
            for node in due {
                attempt { (deadline) throws(FileError) in _ = try extend(node, deadline) }
            }
            for node in nodes {
                let since = node.state.withLock {
                    $0.buffer.isDeferred ? $0.buffer.oldestWrite : nil
                }
                if let since {
                    oldest = min(oldest, since)
                } else if flushList.removeClean(node) {
                    clean(node)
                }
            }
            flushList.settledThrough = oldest
        }
    }

    private func attempt(_ body: (Deadline) throws(FileError) -> Void) {
        do throws(FileError) {
            try body(Deadline(Self.perFile))
        } catch {
            // The data stays buffered for the next turn, or for a flush.
            Self.log.debug("write-back is delayed: \(error)")
        }
    }

    /// Sends the file's old dirty blocks. Returns whether acknowledged data is due to be settled.
    private func writeOut(_ node: OpenInode, _ deadline: Deadline) throws(FileError) -> Bool {
        try reopenIfExpired(node, deadline)
        let (isUnderPressure, settleBytes) = (budget.isUnderPressure, budget.settleBytes)
        let now = BootClock.now()
        let (blocks, isStranded, isDue) = node.change { state in
            // The leader counts no opens of a file in a delegated directory.
            var age =
                isUnderPressure ? Self.pressureAge : state.opens > 0 ? Self.sharedAge : Self.age
            if state.isEmptied, state.writers == 0 { age = .zero }
            let old = now + age * -1
            let blocks = state.buffer.takeReady() + state.buffer.demand(dirtySince: old)
            let isOld = state.buffer.unsettledSince.map { $0 <= old } ?? false
            let canRestore = state.buffer.isStranded && !state.buffer.hasOpenFlights
            return (blocks, canRestore, isOld || state.buffer.unsettledBytes >= settleBytes)
        }
        try send(blocks, of: node, deadline)
        if isStranded { try restore(node, deadline) }
        return isDue
    }

    /// Settles all closed files before a change destroys content of `victim` (K19). Their sizes
    /// then precede the change in the journal.
    func settleClosedFiles(before victim: InodeID?, _ deadline: Deadline) throws(FileError) {
        guard delegations.isEnabled else { return }
        if flushList.hasDeferred {
            let closed = flushList.nodes.filter { node in
                node.inode != victim && node.state.withLock { $0.buffer.isDeferred }
            }
            try settle(closed, deadline)
        }
        // The journal of a dead session is reported as lost before the change can proceed.
        if delegations.session == nil { try delegations.confirm(deadline) }
        try losses.checkRemoval()
    }
}

/// The threads of a client, from `connect` to `close`.
final class BackgroundThreads: Sendable {
    private struct State {
        var threads: [NamedThread] = []
        var isClosed = false
    }
    private let state = Monitor(State())

    /// Starts a thread.
    func start(_ name: String, _ body: @escaping @Sendable () -> Void) {
        let thread = NamedThread(name, body)
        state.withLock { $0.threads.append(thread) }
    }
    /// Waits so long; false when the client closes.
    func pause(_ interval: Interval) -> Bool {
        state.wait(atMost: interval) { $0.isClosed ? () : nil } == nil
    }
    /// Waits for all threads; their work must be ended first.
    func close() {
        let threads = state.update { state in
            state.isClosed = true
            defer { state.threads = [] }
            return state.threads
        }
        for thread in threads { thread.join() }
    }
}
