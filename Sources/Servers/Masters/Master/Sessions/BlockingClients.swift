// Evicts a client that cannot store its writes while other clients wait for them (K40). Such a
// client still renews its session, so the session would never expire.

import Base
import MasterState
import Supervisor
import Wire

struct BlockingClients: Sendable {
    private var since: [SessionID: Instant] = [:]

    var sessions: [SessionID] { since.keys.sorted() }

    /// Takes the report that a client repeats while its writes are blocked. The report must list
    /// only running servers as unreachable, so that an outage of the cell evicts nobody.
    mutating func review(
        _ report: ClientReport, of session: SessionID, isAwaited: Bool,
        _ context: inout MasterContext
    ) {
        guard isAwaited, report.isCutOff(in: context.metadata.cluster) else { return end(session) }
        let start = since[session] ?? context.now
        since[session] = start
        guard context.now - start >= Limits.sessionTerm else { return }
        end(session)
        context.report(
            "evicting client \(session): it cannot reach the chunk servers, and other clients "
                + "wait for its writes", isAlarm: true)
        context.submit(.operate(.evict(session)), for: .eviction)
    }

    mutating func end(_ session: SessionID) { since[session] = nil }
}

extension ClientReport {
    /// Whether the client waits for a set of which it reaches no member. No new primary can help.
    fileprivate func isCutOff(in cluster: ClusterMap) -> Bool {
        blockedSets.compactMap(cluster.set).contains { set in
            set.configuration.members.compactMap(cluster.disk).allSatisfy {
                unreachable.contains($0.server)
            }
        }
    }
}
