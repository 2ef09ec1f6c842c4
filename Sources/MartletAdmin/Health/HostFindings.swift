// The health findings and notes that are based on `HostFacts`.

import Base
import MartletKit
import Placement
import Wire

extension CellOverview {
    private var releases: [OlderRelease] { hosts?.releases ?? [] }

    func hostFaults(_ code: HealthFinding.Code) -> [HealthFault] {
        switch code {
        case .releaseRefused:
            releases.filter(\.isRefused).map { release in
                HealthFault(
                    subjects: [name(of: release)],
                    text: "\(name(of: release)) has protocol \(release.version), but a cell with "
                        + "volumes needs \(Feature.volumes.version) or later")
            }
        default: []
        }
    }

    /// Whether all servers of a finding are down because the cell refuses their release.
    func areRefused(_ finding: HealthFinding) -> Bool {
        let refused = releases.filter { $0.isRefused && $0.role == .chunkServer }
        return Set(refused.map { ServerID(rawValue: $0.node).unit })
            .isSuperset(of: finding.servers.map(\.unit))
    }

    /// An unfinished upgrade is no finding, because each of its steps waits for a healthy cell.
    var upgradeNote: String? {
        let older =
            hosts == nil ? [leaderText] : releases.filter { !$0.isRefused }.map { name(of: $0) }
        return older.isEmpty ? nil : "older release " + abridged(older, to: 16, separator: "; ")
    }

    var olderReleases: [JSON] {
        releases.map { release in
            JSON([
                "name": name(of: release), "protocol": release.version,
                "refused": release.isRefused,
            ])
        }
    }

    private func name(of release: OlderRelease) -> String {
        guard release.role == .client else { return name(of: release.role, release.node) }
        return release.isRefused
            ? "a client on \(release.origin)"
            : "client \(release.node) (\(printable(release.origin)))"
    }

    private func name(of role: PeerRole, _ node: UInt64) -> String {
        role == .master ? "master \(node)" : name(of: ServerID(rawValue: node))
    }
}
