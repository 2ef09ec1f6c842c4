// The health findings that are based on `GrayFaults`.

import Base
import Placement
import Wire

extension CellOverview {
    var grayFindings: [HealthFinding] {
        let codes: [HealthFinding.Code] = [
            .serverFlapping, .linkBroken, .diskSlow, .clientCannotReach,
        ]
        return codes.filter { !grayFaults($0).isEmpty }.map(HealthFinding.diagnosed)
    }

    func grayFaults(_ code: HealthFinding.Code) -> [HealthFault] {
        switch code {
        case .linkBroken:
            gray.masters.map { master in
                HealthFault(
                    subjects: ["master \(master)"],
                    text:
                        "master \(master) connects to \(leaderText), but their heartbeats are lost")
            }
        case .clientCannotReach: gray.clients.map(fault(of:))
        case .serverFlapping: gray.disks.filter { $0.cause == .flapping }.compactMap(fault(of:))
        case .diskSlow: gray.disks.filter { $0.cause == .slow }.compactMap(fault(of:))
        default: []
        }
    }

    /// Whether all these servers count as down because of their links.
    func hasLinkFaults(_ servers: [ServerID]) -> Bool {
        let cutOff = repair.brokenLinks.filter { $0.from == $0.to }.map(\.from)
        let flapping = gray.disks.filter { $0.cause == .flapping }.compactMap {
            server(of: $0.disk)?.id
        }
        return Set((cutOff + flapping).map(\.unit)).isSuperset(of: servers.map(\.unit))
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
