// Where the disks of chunk servers are, as the masters have recorded it.

import Base
import MartletKit
import Wire

extension Admin {
    /// Empty until the upgrade of the cell is complete.
    func labels(of servers: [ServerStatus]) throws(MartletError) -> [ServerID: DiskLabel] {
        guard !servers.isEmpty, try isUpgraded() else { return [:] }
        var labels: [ServerID: DiskLabel] = [:]
        for first in stride(from: 0, to: servers.count, by: DiskLabel.page) {
            let ids = servers[first...].prefix(DiskLabel.page).map(\.id)
            guard case .diskLabels(let page) = try reply(to: .diskLabels(ids), "disks") else {
                throw MartletError(file: .io, "disks")
            }
            for label in page { labels[label.server] = label }
        }
        return labels
    }
}

extension CellOverview {
    /// The servers whose disk an operator may have to replace.
    var suspectServers: [ServerStatus] {
        let impaired = Set(gray.disks.map(\.disk) + hosts.outdatedDisks)
        return servers.filter { server in
            !server.isUp
                || server.disks.contains {
                    $0.hasFailed || $0.scrub.damaged > 0 || $0.scrub.everDamaged > 0
                        || impaired.contains($0.disk)
                }
        }
    }

    /// The loaded labels of those subjects of a finding that are disks.
    func labels(of subjects: [String]) -> [(subject: String, label: DiskLabel)] {
        let named = Dictionary(labels.map { (name(of: $0.key), $0.value) }) { first, _ in first }
        return subjects.compactMap { subject in named[subject].map { (subject, $0) } }
    }
}

extension DiskLabel {
    var json: JSON {
        let below = drives.map { JSON(["name": $0.name, "model": $0.model, "serial": $0.serial]) }
        return JSON(["host": host, "directory": directory, "device": device, "drives": below])
    }
}
