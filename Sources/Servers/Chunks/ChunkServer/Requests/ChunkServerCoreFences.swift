// Fences: a session that has expired in the masters' log cannot write any more (C16).
//
// The list arrives with the masters' orders and is installed before their configurations, so a new
// primary has it before it serves. The primary refuses the session's writes at once. It also logs
// an end record in each set that knows the session: an empty record with the highest sequence
// number and no unacknowledged request below it. Every member keeps that record in its duplicate
// table (C15), even after the masters have forgotten the fence.
//
// The masters release the session's locks and delegations when this disk reports the list. It does
// so only after all records numbered without the list are committed, so that no write of the
// session can follow. A write lease also waits for the end records (V1). With an end record, a
// backup can detect that it has a last write whose commit it has missed.

import Base
import LogStore
import Replication
import Wire

extension ChunkServerCore {
    /// The sequence number of the record that ends the writes of a session.
    private static var end: RequestNumber { RequestNumber(rawValue: .max) }

    /// Installs the masters' list. Returns false if this server lacks the current list, and so
    /// must not become the primary of any set.
    mutating func install(_ list: FenceList) -> Bool {
        if fences.install(list, sets, now: now) || list.version > fences.version {
            reporter.expedite()
        }
        return list.version <= fences.version
    }

    /// Whether the list or the set's own log has ended the session's writes.
    func isFenced(_ session: SessionID, _ index: Int) -> Bool {
        fences.contains(session) || hasEnded(session, sets[index].replica.set)
    }

    private func hasEnded(_ session: SessionID, _ set: SetID) -> Bool {
        let before = RequestNumber(rawValue: Self.end.rawValue - 1)
        return store.duplicate(set, session, before) == .forgotten
    }

    /// Logs missing end records, and reports the list once it is settled.
    mutating func advanceFences() {
        for _ in 0..<Self.setsPerTurn {
            guard let index = fences.nextDueSet() else { break }
            if sets[index].isServing { endFencedSessions(index) }
        }
        if fences.settle(sets, now: now) { reporter.expedite() }
        if let (master, receipt) = fences.takeReceipt() {
            effects.append(.send(.master(master), receipt.frame()))
        }
        if let (master, receipt) = fences.takePartialReceipt(sets) {
            effects.append(.send(.master(master), receipt.frame()))
        }
    }

    mutating func takeNotice(_ frame: Frame, from master: MasterID) {
        do throws(DecodeError) {
            let notice = try PermitNotice(frame)
            clients.permits.voided.learn(notice)
            hasVolumes = true
            fences.install(barrier: notice.lastBarrier, sets, now: now)
            fences.sendReceipts(to: notice.wantsReceipt ? master : nil)
        } catch {
            alarm("invalid volume notice from master \(master): \(error)")
        }
    }

    /// Whether this member has an uncommitted write of an ended session. The primary may have
    /// committed it, and the session cannot announce that any more (C13).
    func mayLackLastWrite(_ index: Int) -> Bool {
        let replica = sets[index].replica
        guard !replica.isServing, replica.prepared > replica.committed else { return false }
        return store.uncommittedWriters(of: replica.set).contains { hasEnded($0, replica.set) }
    }

    private mutating func endFencedSessions(_ index: Int) {
        let set = sets[index].replica.set
        for session in store.sessions(of: set) where !hasEnded(session, set) {
            if !fences.contains(session) {
                fences.noteWriter(session, of: index)
            } else if sets[index].replica.takesWrites {
                let draft = RecordDraft(
                    session: session, sequence: Self.end, firstUnacked: Self.end, truncation: 0,
                    body: .nothing)
                submit(draft, index, for: .fence)
                fences.noteEnd(sets[index].replica.prepared, of: index)
            } else {
                fences.block(index)
            }
        }
    }
}
