// Decides which sessions a new volume must wait for (V27). The log does not record open files, so
// a creation awaits every session. The leader exempts those that hold nothing in the volume, and
// asks the others to look up their open files again.
//
// This state is not replicated. A new leader reviews the awaited sessions again.

import Base
import FileTree
import MasterState
import Supervisor
import Wire

struct RefreshReview: Sendable {
    /// A turn reviews no further session once it has looked at this many inodes and sessions.
    private static let turnBudget = 8_192

    /// The last reviewed session of each conversion, by the conversion's number.
    private var reviewed: [UInt32: SessionID] = [:]

    /// Proposes the next exemptions. Returns the sessions that must refresh. A session whose
    /// exemption fails to be chosen gets the recall with its next poll.
    mutating func advance(_ sharing: inout Sharing, _ context: inout MasterContext) -> [SessionID] {
        let previous = exchange(&reviewed, with: [:])
        var (holders, budget) = ([SessionID](), Self.turnBudget)
        for state in context.metadata.tree.conversions.running {
            var last = previous[state.number] ?? SessionID.none
            defer { reviewed[state.number] = last }
            guard let newest = state.awaited.last, newest > last else { continue }
            let unknown = Set(sharing.files.unknown(now: context.now))
            var exempt: [SessionID] = []
            for session in state.awaited where session > last && budget > 0 {
                let held = Self.inodes(heldBy: session, sharing, context)
                let mayHold =
                    unknown.contains(session)
                    || held.contains { context.metadata.tree.volume(of: $0) == state.volume }
                let mayWrite = context.metadata.keys.key(of: session)?.isReadOnly != true
                if state.isExclusive || state.isRemoval || mayHold && mayWrite {
                    holders.append(session)
                } else {
                    exempt.append(session)
                }
                (last, budget) = (session, budget - held.count - 1)
            }
            if !exempt.isEmpty {
                context.submit(.exemptSessions(conversion: state.number, exempt), for: .exemption)
            }
        }
        return holders
    }

    /// The inodes from which a session may have a label that it would use for a write.
    private static func inodes(
        heldBy session: SessionID, _ sharing: Sharing, _ context: MasterContext
    ) -> [InodeID] {
        context.metadata.tree.locks.lockedInodes(of: session) + sharing.files.inodes(of: session)
    }
}
