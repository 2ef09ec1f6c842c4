// Connectivity between chunk servers (C22). Replication is a star: a set works if its primary has
// a link to every other member. A member with all those links is called a hub.

package import Base

/// The pairs of chunk server processes that cannot connect, in one direction or both.
package struct LinkMap: Hashable, Sendable {
    private struct Pair: Hashable, Sendable {
        let low: UInt64
        let high: UInt64

        init(_ one: ServerID, _ other: ServerID) {
            low = min(one.unit, other.unit)
            high = max(one.unit, other.unit)
        }
    }
    private let broken: Set<Pair>

    /// A broken link applies to all disks of the two processes.
    package init(broken: [(ServerID, ServerID)] = []) {
        self.broken = Set(broken.map { Pair($0.0, $0.1) })
    }

    /// True if no link is known to be broken.
    package var isIntact: Bool { broken.isEmpty }

    /// False if the link between the servers is known to be broken.
    package func connects(_ one: ServerID, _ other: ServerID) -> Bool {
        isIntact || !broken.contains(Pair(one, other))
    }
}

extension ClusterView {
    /// Whether the disk has a link to each of `others`. Unknown disks count as connected.
    package func connects(_ id: DiskID, to others: [DiskID]) -> Bool {
        guard !links.isIntact, let server = disk(id)?.server else { return true }
        return others.allSatisfy { other in
            disk(other).map { links.connects(server, $0.server) } ?? true
        }
    }

    /// Whether one of the disks could be the primary of a set on all of them.
    package func hasHub(_ members: [DiskID]) -> Bool {
        members.contains { connects($0, to: members) }
    }

    /// Whether other chunk servers are up and this one has a link to none of them.
    package func isIsolated(_ id: ServerID) -> Bool {
        guard !links.isIntact else { return false }
        let others = servers.lazy.filter { $0.isUp && $0.id.unit != id.unit }
        return !others.isEmpty && !others.contains { links.connects(id, $0.id) }
    }
}
