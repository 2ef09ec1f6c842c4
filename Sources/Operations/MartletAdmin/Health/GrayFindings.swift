// The health findings that are based on `GrayFaults`.

import Base
import Placement
import Platform
import Transport
import Wire

extension CellOverview {
    func grayFaults(_ code: HealthFinding.Code) -> [HealthFault] {
        switch code {
        case .linkBroken:
            gray.masters.map { master in
                HealthFault(
                    subjects: ["master \(master)"],
                    text:
                        "master \(master) does not hear \(leaderText)")
            }
        case .clientCannotReach: gray.clients.map(fault(of:))
        case .serverFlapping: gray.disks.filter { $0.cause == .flapping }.compactMap(fault(of:))
        case .diskSlow: gray.disks.filter { $0.cause == .slow }.compactMap(fault(of:))
        default: []
        }
    }

    /// Tries the ports of the first masters and chunk server processes that are down.
    func findListeners() -> Set<String> {
        var seen: Set<UInt64> = []
        let down =
            status.masters.filter { !$0.isUp }.map(\.address)
            + servers.filter { !$0.isUp && seen.insert($0.id.unit).inserted }.map(\.address)
        let tried = Array(down.prefix(16))
        let results = inParallel(tried, threads: tried.count) {
            $0.acceptsConnections(within: .milliseconds(300))
        }
        return Set(zip(tried, results).filter(\.1).map(\.0.network))
    }

    /// Whether all masters and servers of a finding run, although they count as down.
    func areRunning(_ finding: HealthFinding) -> Bool {
        let masters = status.masters.filter { finding.masters.contains($0.id) }
        let flapping = gray.disks.filter { $0.cause == .flapping }.compactMap {
            server(of: $0.disk)
        }
        let running =
            servers.filter { listening.contains($0.address.network) }
            + flapping.filter { $0.silence < HealthFacts.graceSeconds }
        let cutOff = repair.brokenLinks.filter { $0.from == $0.to }.map(\.from.unit)
        return listening.isSuperset(of: masters.map(\.address.network))
            && Set(running.map(\.id.unit) + cutOff).isSuperset(of: finding.servers.map(\.unit))
    }

    private func fault(of relayed: RelayedClient) -> HealthFault {
        let client = relayed.client
        let command = client.session == .none ? "a command on \(client.address)" : nil
        return HealthFault(
            subjects: [command ?? "client \(client.session)"],
            text: "\(command ?? client.name) cannot reach \(leaderText), so master "
                + "\(relayed.follower) forwards its requests")
    }

    private func fault(of impaired: ImpairedDisk) -> HealthFault? {
        let name = name(of: impaired.disk)
        var text = "\(name) has lost its connection \(impaired.outages) times"
        if impaired.cause == .slow {
            // A full disk delays writes too, but has a finding of its own.
            guard let server = server(of: impaired.disk), server.isUp,
                let report = server.disks.first(where: { $0.disk == impaired.disk }),
                !report.refusesData
            else { return nil }
            text = "\(name) delays writes (its recent flushes took \(report.flushTime / 1_000) ms)"
        }
        if impaired.pauseSeconds > 0 {
            text += ", and gets no new data for " + Amounts.duration(UInt64(impaired.pauseSeconds))
        }
        return HealthFault(subjects: [name], text: text)
    }
}
