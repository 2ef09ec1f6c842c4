// The leader's handling of volume receipts. It frees the lease of an ended session (V1), and allows
// reads of a new snapshot (V10), only after the chunk servers have confirmed that old writes fail.

import Base
import FileTree
import MasterState
import Node
import Wire

extension MasterCore {
    /// Chunk servers learn with their orders that older write permits are void.
    mutating func announceBarrier() {
        guard !metadata.keys.all.isEmpty else { return }
        for server in servers.states where server.isUp { orders.owe(server.id) }
    }

    mutating func sendNotice(to server: ServerID) {
        let current = VolumeReceipt(
            lastBarrier: metadata.tree.lastBarrierTime, fences: metadata.sessions.fenceVersion)
        let notice = VolumeNotice(
            lastBarrier: current.lastBarrier,
            wantsReceipt: servers.read(server) { $0.receipt } != current)
        send(.server(server), notice.frame())
    }

    mutating func receiveReceipt(_ frame: Frame, from server: ServerID) {
        do throws(DecodeError) {
            let receipt = try VolumeReceipt(frame)
            let old = servers.update(server) { exchange(&$0.receipt, with: receipt) }
            if old != receipt, metadata.owedLeaseFence != nil || awaitsVoiding {
                lead?.isDirty = true
            }
        } catch {
            report("invalid volume receipt from server \(server): \(error)")
        }
    }

    /// Runs once in each round.
    mutating func applyReceipts() {
        // A write that is prepared in a waiting set could commit after a snapshot.
        if let owed = metadata.owedLeaseFence, sets.counts.waiting == 0,
            !proposals.isPending(.fence),
            let version = enforced(upTo: metadata.sessions.fenceVersion, \.receipt.fences),
            owed <= version
        {
            submit(.freeLeases(version), for: .fence)
        }
        if awaitsVoiding,
            let time = enforced(upTo: metadata.tree.lastBarrierTime, \.receipt.lastBarrier)
        {
            lead?.barriers.noteVoidPermits(through: time)
        }
    }

    /// Whether a guest may have a valid write permit from before this time.
    func hasWritePermits(before time: Timestamp) -> Bool {
        !metadata.keys.all.isEmpty && time > lead?.barriers.voidPermits ?? .zero
            && logTime < time + Limits.permitTime
    }
    private var awaitsVoiding: Bool { hasWritePermits(before: metadata.tree.lastBarrierTime) }

    /// The conflict of a request that reads these inodes, if a guest can still change one of them.
    func permitConflict(reading inodes: @autoclosure () -> [InodeID]) -> Conflict? {
        guard awaitsVoiding, let time = inodes().compactMap(metadata.tree.snapshotTime).max(),
            hasWritePermits(before: time)
        else { return nil }
        return .permits(before: time)
    }
}
