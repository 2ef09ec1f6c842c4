// The repair of an acceptor whose disk lost only entry bodies (decision 0015). It still knows the
// slot, ballot and hash of each entry, and every promise.
//
//   state      event                            result
//   mending    a peer sends a body that         the body is logged again
//              matches the slot and hash
//   mending    the last body is durable         the acceptor is trusted and resumes
//   mending    no peer has a body               the host may discard the log (M18)
//
// Invariant: while it is mending, the acceptor behaves as if it were down. It promises, accepts and
// delivers nothing, so it never reports a log that lacks an accepted entry.

import Base

extension Acceptor {
    /// The next entry to request from the peers.
    var wanted: (slot: Slot, hash: ShortHash)? {
        missing.first.map { ($0, log.hash(at: $0)) }
    }

    /// The masters that the log names, each as in the last entry about it. Until the repair ends,
    /// the acceptor cannot tell which of them are still members, so it asks them all.
    var named: [MasterMember] {
        guard isMending else { return [] }
        var named: [MasterMember] = []
        var slot = log.end
        while slot > log.start {
            for member in log[slot].membership?.members ?? []
            where member.id != id && !named.contains(where: { $0.id == member.id }) {
                named.append(member)
            }
            slot = Slot(rawValue: slot.rawValue - 1)
        }
        return named
    }

    /// Stores bodies from a peer. The hashes prove that they are the lost ones.
    mutating func mend(with page: [PaxosEntry], _ effects: inout [PaxosEffect]) {
        let found = page.filter {
            missing.contains($0.slot) && log.has($0.slot, $0.hash) && !$0.body.isEmpty
        }
        guard !found.isEmpty else { return }
        // The disk may contain an incomplete sync. A promise record aborts it.
        persist(.promise(promised), &effects)
        for entry in found { persist(.entry(log.fill(entry.slot, entry.body)), &effects) }
        missing.removeAll { slot in found.contains { $0.slot == slot } }
        if missing.isEmpty { wait(.mended) }
    }

    /// The entry that a peer requests and those after it, as far as this log has their bodies.
    func page(from slot: Slot, _ hash: ShortHash) -> [PaxosEntry] {
        guard slot > log.start, log.has(slot, hash) else { return [] }
        return Array(log.page(from: slot).prefix { !$0.body.isEmpty })
    }
}
