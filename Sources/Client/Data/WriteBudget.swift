// The limit on buffered writes.

import Base
import ClientPure
import ClientSessions
import Platform

/// Bounds the bytes that are written but not settled (S10).
final class WriteBudget: Sendable {
    /// A file with fewer buffered bytes may write even if the budget is exhausted. Once all files
    /// together exceed the budget by `overdraft`, that minimum is only one block.
    private static let fileMinimum = 1 << 20
    private static let overdraft = 8 * fileMinimum

    fileprivate struct State {
        var window: WriteWindow
        var used = 0
        /// The bytes of each file, by client.
        var files: [UInt64: [InodeID: Int]] = [:]

        var bound: Int { mutating get { window.size(at: BootClock.now()) } }
    }
    /// The limit, and the bytes of all clients that share it.
    final class Pool: Sendable {
        fileprivate let state: Monitor<State>

        init(bound: Int, growth: Int) {
            let least = max(bound, 4 * WriteBudget.fileMinimum)
            state = Monitor(State(window: WriteWindow(least...least * growth)))
        }
    }
    private let client: UInt64
    private let state: Monitor<State>

    init(_ pool: Pool, client: UInt64) {
        (state, self.client) = (pool.state, client)
        state.withLock { $0.files[client] = [:] }
    }

    /// Returns this client's bytes to the pool, including those of writes that get no reply now.
    func close() {
        state.update { $0.used -= $0.files.removeValue(forKey: client)?.values.reduce(0, +) ?? 0 }
    }

    /// Write-back settles a file with this many unsettled bytes. The threshold is lower under
    /// pressure, because only settling frees space.
    var settleBytes: Int {
        state.withLock { state in
            let bound = state.bound
            return state.used > bound / 2 ? bound / 8 : bound / 8 * 3
        }
    }

    var bound: Int { state.withLock { $0.bound } }
    var used: Int { state.withLock { $0.used } }
    /// Whether old bytes should be sent to make room.
    var isUnderPressure: Bool { state.withLock { $0.bound / 2 < $0.used } }

    func adjust(_ inode: InodeID, by delta: Int) {
        let body = { [client] (state: inout State) in
            guard let held = state.files[client].map({ ($0[inode] ?? 0) + delta }) else { return }
            state.used += delta
            state.files[client]?[inode] = held == 0 ? nil : held
        }
        if delta > 0 { state.withLock(body) } else { state.update(body) }
    }

    /// Counts bytes that the replicas have acknowledged.
    func noteStored(_ bytes: Int) {
        state.withLock { $0.window.noteStored(bytes, at: BootClock.now()) }
    }

    /// Whether a file may buffer more bytes now.
    func hasRoom(_ inode: InodeID) -> Bool { state.withLock { allows(&$0, inode) } }
    /// Waits until a file may buffer more bytes. A file gets only a share of the budget, so a
    /// stalled replica set does not block other files. Errors: interrupted, timedOut.
    func waitForRoom(_ inode: InodeID, _ deadline: Deadline) throws(FileError) {
        try state.wait(deadline) { allows(&$0, inode) ? () : nil }
    }
    private func allows(_ state: inout State, _ inode: InodeID) -> Bool {
        let (held, bound) = (state.files[client]?[inode] ?? 0, state.bound)
        let minimum = state.used < bound + Self.overdraft ? Self.fileMinimum : Limits.block
        return held < minimum || (state.used < bound && held < bound / 4 * 3)
    }
}
