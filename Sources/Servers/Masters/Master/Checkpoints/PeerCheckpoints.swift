// Examines the checkpoints that other masters advertise in their heartbeats.

import Base
import Consensus
import Supervisor

struct PeerCheckpoints: Sendable {
    private var nextCheck = Instant.zero
    /// The slot of the last checkpoint whose hash differed from a peer's and raised an alarm.
    private var alarmed = Slot.none
    /// When this master first noticed that it lacks entries which its peers have discarded.
    private var behindSince: Instant?

    func isCheckDue(_ now: Instant) -> Bool { now >= nextCheck }

    /// Compares checkpoint hashes with the peers. This master halts if a majority agrees on a
    /// different hash for the same slot, because its own state is then wrong (M15).
    mutating func compare(
        _ marks: [CheckpointMark], _ paxos: PaxosNode, quorum: Int, _ context: inout MasterContext
    ) {
        nextCheck = context.now + Limits.masterHeartbeat
        let peers = paxos.peers(now: context.now)
        for own in marks {
            let others = peers.compactMap { peer in
                peer.checkpoints.first { $0.slot == own.slot && $0.root != own.root }?.root
            }
            if others.contains(where: { root in others.count { $0 == root } >= quorum }) {
                return context.halt(
                    "the checkpoint of slot \(own.slot) differs from that of most masters, "
                        + "so this master's metadata is wrong; replace this master (martlet "
                        + "master replace); \(MasterServer.mustStayDown)")
            }
            guard !others.isEmpty, alarmed < own.slot else { continue }
            alarmed = own.slot
            context.report(
                "another master has a different checkpoint of slot \(own.slot), so one of "
                    + "the two has wrong metadata; keep all masters running, and replace the one "
                    + "that stops",
                isAlarm: true)
        }
    }

    /// The checkpoint that this master must fetch, and the promised ballot of a peer that has it.
    mutating func neededCheckpoint(_ paxos: PaxosNode, now: Instant) -> (CheckpointMark, Ballot)? {
        guard !paxos.isLeadingOrTrying else { return nil }
        let since = behindSince.take() ?? now
        let source = paxos.peers(now: now).filter { $0.isUp && $0.start > paxos.chosen }.max {
            ($0.checkpoints.first?.slot ?? .none) < ($1.checkpoints.first?.slot ?? .none)
        }
        guard let source, let mark = source.checkpoints.first, mark.slot > paxos.delivered else {
            return nil
        }
        if now - since >= Limits.checkpointRetry { return (mark, source.promised) }
        // Entries that the leader has already sent may still close the gap.
        behindSince = since
        return nil
    }
}
