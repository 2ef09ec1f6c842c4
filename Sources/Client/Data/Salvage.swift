// Keeps the content of closed files until the masters have confirmed it, so that it can be saved
// under another name if the session is lost (K49).
//
// The content is in the file's write buffer until its size enters the journal. From then on it is
// here, until that entry is confirmed.

package import Base
import Blocks
import ClientPure
package import ClientSessions
import Platform

/// Consecutive writes to a file, and its attributes before and after them.
struct UnconfirmedWrites: Sendable {
    let before: Attributes
    let after: Attributes
    let truncation: UInt32
    /// Nil if the masters would recover the writes, or if they did not pass through this client.
    let layers: [PlacedLayer]?

    fileprivate var bytes: Int { layers?.reduce(0) { $0 + $1.layer.count } ?? 0 }
}

/// The last writes to a closed file, which the cell may lack.
package struct LostFile: Sendable {
    /// Each begins where the one before it ends. There is at least one.
    fileprivate let steps: [UnconfirmedWrites]

    /// The attributes that the file had when it was closed.
    package var attributes: Attributes { steps[steps.count - 1].after }
    /// Whether the writes alone make up the file.
    package var isWhole: Bool { steps[0].before.size == 0 }
    /// Whether the stored file has a prefix of the writes, and no change of another client.
    package func continues(_ stored: Attributes) -> Bool {
        steps.contains { $0.before.hasContent(of: stored) || $0.after.hasContent(of: stored) }
    }

    /// The decoded writes, by block. Later ones follow earlier ones. Errors: io.
    package func writes() throws(FileError) -> [(offset: UInt64, bytes: [UInt8])] {
        var writes: [(offset: UInt64, bytes: [UInt8])] = []
        for placed in steps.flatMap({ $0.layers ?? [] }) {
            switch placed.layer {
            case .run(let run): writes.append((placed.block.offset + UInt64(run.start), run.bytes))
            case .extent(let extent):
                guard let bytes = try? BlockCodec.decode(extent) else { throw .io }
                writes.append((placed.block.offset + UInt64(extent.start), bytes))
            }
        }
        return writes
    }
}

package final class Salvage: Sendable {
    private struct State {
        /// By ascending number of their journal entries.
        var journaled: [(number: UInt64, writes: UnconfirmedWrites)] = []
        var bytes = 0
        /// For each affected file, the writes of lost journal entries, and of its write buffer.
        var lost: [InodeID: (journaled: [UnconfirmedWrites], buffered: UnconfirmedWrites?)] = [:]
        var isSaving = false
        var savedCount = 0
    }
    private let state = Monitor(State())
    private let bound: Int

    /// Beyond `bound` bytes, the oldest journaled writes are dropped.
    init(bound: Int) { self.bound = bound }

    // MARK: Before a loss

    /// Keeps writes whose size is in the journal, at or before the entry `number`.
    func keep(_ writes: UnconfirmedWrites, until number: UInt64) {
        state.withLock { state in
            state.journaled.append((number, writes))
            state.bytes += writes.bytes
            while state.bytes > bound { state.bytes -= state.journaled.removeFirst().writes.bytes }
        }
    }
    func release(through confirmed: UInt64) {
        state.withLock { state in
            let done = state.journaled.prefix { $0.number <= confirmed }
            state.bytes -= done.reduce(0) { $0 + $1.writes.bytes }
            state.journaled.removeFirst(done.count)
        }
    }

    // MARK: Losses

    /// The journal is lost, with entries for these closed files.
    func loseJournal(of closed: Set<InodeID>) {
        state.withLock { state in
            for (_, writes) in exchange(&state.journaled, with: [])
            where closed.contains(writes.after.inode) {
                state.lost[writes.after.inode, default: ([], nil)].journaled.append(writes)
            }
            state.bytes = 0
        }
    }
    /// The write buffer of a closed file is about to be discarded.
    func add(_ writes: UnconfirmedWrites) {
        state.withLock { $0.lost[writes.after.inode, default: ([], nil)].buffered = writes }
    }
    /// The program has removed the file.
    func dismiss(_ inode: InodeID) {
        state.withLock { state in
            state.lost[inode] = nil
            guard !state.journaled.isEmpty else { return }
            for (_, writes) in state.journaled where writes.after.inode == inode {
                state.bytes -= writes.bytes
            }
            state.journaled.removeAll { $0.writes.after.inode == inode }
        }
    }

    package var hasLostFiles: Bool { state.withLock { !$0.lost.isEmpty || $0.isSaving } }
    /// The number of files that were saved since the client started.
    package var savedCount: Int { state.withLock { $0.savedCount } }

    /// Passes each lost file to `save`, which returns whether it has made a copy. A file stays for
    /// the next call if `save` throws. Concurrent calls run one after the other.
    package func drain(_ deadline: Deadline, save: (LostFile) throws(FileError) -> Bool)
        throws(FileError)
    {
        let lost = try state.wait(deadline) { exchange(&$0.isSaving, with: true) ? nil : $0.lost }
        defer { state.update { $0.isSaving = false } }
        for (inode, writes) in lost.sorted(by: { $0.key < $1.key }) {
            let steps = Self.lastRun(of: writes.journaled + (writes.buffered.map { [$0] } ?? []))
            let isSaved = steps.isEmpty ? false : try save(LostFile(steps: steps))
            state.withLock { state in
                state.lost[inode] = nil
                if isSaved { state.savedCount += 1 }
            }
        }
    }

    /// The last writes that follow each other without another change of the content.
    private static func lastRun(of all: [UnconfirmedWrites]) -> [UnconfirmedWrites] {
        var run: [UnconfirmedWrites] = []
        for writes in all {
            if let last = run.last,
                last.truncation != writes.truncation || !last.after.hasContent(of: writes.before)
            {
                run = []
            }
            if writes.layers == nil { run = [] } else { run.append(writes) }
        }
        return run
    }
}
