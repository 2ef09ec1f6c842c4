// The health findings and notes that are based on `HostFacts`.

import Base
import MartletKit
import Placement
import Wire

extension CellOverview {
    private var hangingMasters: [HostFault] { hosts.faults.filter(\.report.logHangs) }

    /// Hanging disks of masters are critical once the other voters have no majority.
    func severity(of finding: HealthFinding) -> HealthFinding.Severity {
        guard finding.code == .masterDiskHangs else { return finding.severity }
        let (voters, hanging) = (status.masters.filter(\.isVoter), hangingMasters.map(\.node))
        let working = voters.count { $0.isUp && !hanging.contains(UInt64($0.id.rawValue)) }
        return working * 2 > voters.count ? .warning : .critical
    }

    func hostFaults(_ code: HealthFinding.Code) -> [HealthFault] {
        switch code {
        case .releaseRefused:
            hosts.releases.filter(\.isRefused).map {
                HealthFault(
                    subjects: [name(of: $0)],
                    text: "the cell refuses \(name(of: $0)), which has protocol \($0.version)")
            }
        case .diskUnused:
            faultsByProcess.flatMap { host in
                host.report.unusedDisks.map {
                    fault(ofProcess: host, "does not use a disk: " + printable($0))
                }
            }
        case .noInodes:
            hosts.faults.filter(\.report.lacksInodes).map {
                fault(of: $0, "cannot create files, because its file system has no free inode")
            }
        case .masterDiskHangs:
            hangingMasters.map { fault(of: $0, "cannot write its log, because its disk hangs") }
        case .clockSkew: clockFaults
        case .leaderBusy: loadFaults
        case .mastersRolledBack where hosts.hasLostEntries:
            [
                HealthFault(
                    subjects: [],
                    text: "the masters have lost confirmed changes, and serve no files; one of "
                        + "them may run on an old image")
            ]
        case .diskOutdated:
            hosts.outdatedDisks.map {
                HealthFault(
                    subjects: [name(of: $0)],
                    text: "\(name(of: $0)) lacks synced writes, and may be an old image")
            }
        case .clientBlocksOthers:
            hosts.blockingClients.map {
                HealthFault(
                    subjects: ["client \($0)"],
                    text: "client \($0) cannot store its writes, and other clients wait for them")
            }
        default: []
        }
    }

    private var loadFaults: [HealthFault] {
        let percent = hosts.busyPercent
        guard percent > 70,
            let leader = status.masters.first(where: \.isLeader)
        else { return [] }
        return [
            HealthFault(
                subjects: ["master \(leader.id)"],
                text: "master \(leader.id), the leader, was busy for at least \(percent) % of each "
                    + "of the last five minutes")
        ]
    }

    private var faultsByProcess: [HostFault] {
        var seen: Set<UInt64> = []
        return hosts.faults.filter {
            $0.role == .master || seen.insert(ServerID(rawValue: $0.node).unit).inserted
        }
    }

    /// Blames the leader if most other servers disagree with it.
    private var clockFaults: [HealthFault] {
        func text(_ skew: Int64, _ others: String) -> String {
            "has a clock that is \(Amounts.duration(skew.magnitude)) "
                + (skew > 0 ? "ahead of " : "behind ") + others
        }
        let skewed = faultsByProcess.filter { $0.skew != 0 }
        let others =
            status.masters.count(where: \.isUp) - 1
            + Set(servers.filter(\.isUp).map(\.id.unit)).count
        guard skewed.count * 2 > min(others, HostFacts.faultLimit), skewed.count > 1,
            let leader = status.masters.first(where: \.isLeader)
        else { return skewed.map { fault(ofProcess: $0, text($0.skew, "the leader's")) } }
        let median = skewed.map(\.skew).sorted()[skewed.count / 2]
        return [
            HealthFault(
                subjects: ["master \(leader.id)"],
                text: "master \(leader.id), the leader, " + text(-median, "most servers"))
        ]
    }

    private func fault(of host: HostFault, _ text: String) -> HealthFault {
        let name = name(of: host.role, host.node)
        return HealthFault(subjects: [name], text: "\(name) \(text)")
    }

    /// Omits the disk's number from NAME/2, because any disk of a server can report its faults.
    private func fault(ofProcess host: HostFault, _ text: String) -> HealthFault {
        guard host.role != .master else { return fault(of: host, text) }
        let name = processName(of: ServerID(rawValue: host.node))
        return HealthFault(subjects: [name], text: "\(name) \(text)")
    }

    /// Whether all servers of a finding are down because the cell refuses their release.
    func areRefused(_ finding: HealthFinding) -> Bool {
        let refused = hosts.releases.filter { $0.isRefused && $0.role == .chunkServer }
        return Set(refused.map { ServerID(rawValue: $0.node).unit })
            .isSuperset(of: finding.servers.map(\.unit))
    }

    /// An unfinished upgrade is no finding, because each of its steps waits for a healthy cell.
    var upgradeNote: String? {
        let older = hosts.releases.filter { !$0.isRefused }
        return older.isEmpty ? nil : "older release " + names(of: older)
    }

    /// The answer to a command that needs a feature of the current release.
    var upgradeRemedy: String {
        let servers = hosts.releases.filter { $0.role != .client && !$0.isRefused }
        return "this needs the upgrade of all servers from release \(Release.previousName)"
            + (servers.isEmpty
                ? ", which is ending: repeat the command"
                : "; upgrade and start " + names(of: servers))
    }

    private func names(of releases: [OlderRelease]) -> String {
        let names = releases.map { release in
            let master = status.masters.first { UInt64($0.id.rawValue) == release.node }
            guard release.role == .master, let master else { return name(of: release) }
            return "\(name(of: release)) at \(master.address.network)"
        }
        return abridged(names, to: 16, separator: "; ")
    }

    var olderReleases: [JSON] {
        hosts.releases.map { release in
            JSON([
                "name": name(of: release), "protocol": release.version,
                "refused": release.isRefused,
            ])
        }
    }

    private func name(of release: OlderRelease) -> String {
        if release.isRefused, release.role != .client {
            return name(of: release.role, release.node)
        }
        let name =
            switch release.role {
            case .client: "client \(release.node)"
            case .master: "master \(release.node)"
            case .chunkServer: processName(of: ServerID(rawValue: release.node))
            }
        return release.origin.isEmpty ? name : "\(name) (\(printable(release.origin)))"
    }

    private func name(of role: PeerRole, _ node: UInt64) -> String {
        role == .master ? "master \(node)" : name(of: ServerID(rawValue: node))
    }
}
