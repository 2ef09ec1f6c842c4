// The processes whose hard links are not yet committed (K65).
//
// git publishes each object by a link, and never syncs it. It outlives a crash of its mount, and
// would then rename an index into place that names a lost object. That rename must fail.

import Base
package import ClientMetadata
import ClientSessions
import Platform

package final class UnconfirmedLinks: Sendable {
    /// Identifies a process on this host. It is never reused until the host restarts.
    package typealias Process = UInt64

    private struct Links {
        /// The journal entries after `first` and up to `last` include them.
        let first: UInt64
        var last: UInt64
        let record: RecoveryLog.Entry
    }
    private struct State {
        var pending: [Process: Links] = [:]
        /// The processes that have not been told of their loss, oldest first.
        var lost: [(process: Process, record: RecoveryLog.Entry)] = []
    }
    /// The most losses that are kept. The oldest is dropped first.
    private static let mostLost = 4_096

    private let recovery: RecoveryLog?
    private let state = Locked(State())

    init(recovery: RecoveryLog?) { self.recovery = recovery }

    /// Precedes the reply to a link that was made between two positions of the journal.
    package func add(_ process: Process, after before: JournalPosition, _ after: JournalPosition) {
        state.withLock { state in
            var links =
                state.pending[process]
                ?? Links(
                    first: before.made, last: 0, record: recovery?.add(.linker(process)) ?? .none)
            links.last = max(links.last, after.made)
            state.pending[process] = links
        }
    }

    /// Follows the commit or the loss of journal entries.
    package func update(_ position: JournalPosition) {
        state.withLock { state in
            guard !state.pending.isEmpty else { return }
            for (process, links) in state.pending.sorted(by: { $0.key < $1.key }) {
                if position.lost > links.first {
                    addLoss(of: process, links.record, &state)
                } else if links.last <= position.confirmed {
                    recovery?.remove(links.record)
                } else {
                    continue
                }
                state.pending[process] = nil
            }
        }
    }

    /// Continues with the record of an earlier process of the mount.
    func inherit(_ process: Process, _ record: RecoveryLog.Entry) {
        state.withLock { addLoss(of: process, record, &$0) }
    }

    private func addLoss(of process: Process, _ record: RecoveryLog.Entry, _ state: inout State) {
        state.lost.append((process, record))
        guard state.lost.count > Self.mostLost else { return }
        let oldest = state.lost.removeFirst()
        recovery?.remove(oldest.record)
    }

    /// Returns whether a link of the caller may be lost, and counts that as reported.
    package func takeLoss(of caller: () -> Process?, _ position: () -> JournalPosition) -> Bool {
        if state.withLock({ $0.pending.isEmpty && $0.lost.isEmpty }) { return false }
        update(position())
        guard state.withLock({ !$0.lost.isEmpty }), let process = caller() else { return false }
        return state.withLock { state in
            let own = state.lost.filter { $0.process == process }
            state.lost.removeAll { $0.process == process }
            for loss in own { recovery?.remove(loss.record) }
            return !own.isEmpty
        }
    }
}
