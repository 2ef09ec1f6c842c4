// The text of the health findings that are based on `CellDiagnostics`.

import Base
import Placement
import Wire

extension CellDiagnostics {
    /// One finding for each kind of fault that is present.
    var findings: [HealthFinding] {
        let counts: [(HealthFinding.Code, Int)] = [
            (.serverUnreachable, repair.unreachable.count), (.linkBroken, isolatedLinks.count),
            (.copyStalled, repair.stalledCopies.count),
            (.planStalled, repair.planStalledSeconds > 0 ? 1 : 0),
            (.clientCannotReach, blockedClients.count), (.clientLostWrites, lossyClients.count),
            (.keyRotationUnfinished, rotation.masters.count + rotation.servers.count),
            (.keyExpiring, expiringKeys.count),
            (.volumeNearlyFull, volumes.count { $0.percent > 0 }),
            (.snapshotMissed, volumes.count { $0.overdueSeconds > 0 }),
            (.mirrorStale, staleMirrors.count),
        ]
        return counts.filter { $0.1 > 0 }.map { .diagnosed($0.0) }
    }
    /// Broken links that an unreachable server does not explain.
    fileprivate var isolatedLinks: [BrokenLink] {
        let unreachable = Set(repair.unreachable)
        return repair.brokenLinks.filter { !unreachable.contains($0.to) }
    }
    fileprivate var blockedClients: [ClientDetail] { clients.filter { !$0.unreachable.isEmpty } }
    fileprivate var lossyClients: [ClientDetail] { clients.filter { $0.lostFiles > 0 } }
}

/// One instance of a finding, such as one pair of servers.
struct HealthFault {
    var subjects: [String]
    var text: String
}

extension CellOverview {
    /// The instances of a diagnostic finding; empty for other codes.
    func faults(_ code: HealthFinding.Code) -> [HealthFault] {
        diagnosedFaults(code) + grayFaults(code) + hostFaults(code) + space.faults(code)
            + StorageHealth(self).faults(code)
    }

    private func diagnosedFaults(_ code: HealthFinding.Code) -> [HealthFault] {
        switch code {
        case .serverUnreachable:
            repair.unreachable.map { id in
                let callers = repair.brokenLinks.filter { $0.to == id }.map { name(of: $0.from) }
                return HealthFault(
                    subjects: [name(of: id)],
                    text:
                        "\(name(of: id)) cannot be reached at "
                        + (server(id)?.address.network ?? "its address")
                        + (callers.isEmpty ? "" : " from \(abridged(callers))"))
            }
        case .linkBroken:
            diagnostics.isolatedLinks.map { link in
                guard link.from != link.to else {
                    return HealthFault(
                        subjects: [name(of: link.from)],
                        text: "\(name(of: link.from)) cannot reach \(leaderText)")
                }
                return HealthFault(
                    subjects: [name(of: link.from), name(of: link.to)],
                    text: "\(name(of: link.from)) cannot reach \(endpoint(link.to))")
            }
        case .copyStalled:
            repair.stalledCopies.map { copy in
                HealthFault(
                    subjects: ["set \(copy.set)"],
                    text: "the copy of set \(copy.set) to \(name(of: copy.target)) "
                        + Self.stall(copy.seconds))
            }
        case .planStalled:
            [operations.rebalance.map { "plan \($0.id)" } ?? "the plan"].map {
                HealthFault(subjects: [$0], text: "\($0) \(Self.stall(repair.planStalledSeconds))")
            }
        case .clientCannotReach:
            diagnostics.blockedClients.map { client in
                HealthFault(
                    subjects: ["client \(client.session)"]
                        + client.unreachable.map { name(of: $0) },
                    text:
                        "\(client.name) cannot reach \(abridged(client.unreachable.map(endpoint)))")
            }
        case .clientLostWrites:
            diagnostics.lossyClients.map { client in
                HealthFault(
                    subjects: ["client \(client.session)"],
                    text:
                        "\(client.name) lost unsynced writes to "
                        + counted(client.lostFiles, "file") + client.lostExamples
                )
            }
        case .keyRotationUnfinished: [rotationFault]
        case .keyExpiring:
            diagnostics.expiringKeys.map { key in
                HealthFault(
                    subjects: ["key \(key.name)"],
                    text:
                        "key \(printable(key.name)) expires in "
                        + Amounts.duration(UInt64(key.seconds))
                        + " and is used by \(counted(key.sessions, "client"))")
            }
        case .ownerNearlyFull: owners.faults
        case .notifyFailed: notifications.faults
        case .mirrorStale: diagnostics.staleMirrors.map(\.staleness)
        default: diagnostics.volumes.compactMap { $0.fault(code) }
        }
    }

    /// The other end of a broken link that names the same server twice.
    var leaderText: String {
        guard let leader = status.masters.first(where: \.isLeader) else { return "the leader" }
        return "the leader, master \(leader.id) at \(leader.address.network)"
    }

    private var rotationFault: HealthFault {
        let rotation = diagnostics.rotation
        let names =
            rotation.masters.map { "master \($0)" } + rotation.servers.map { name(of: $0) }.sorted()
        return HealthFault(
            subjects: names,
            text: "these servers still accept the old cell key: \(abridged(names, to: 16))")
    }

    /// A server's name, with its address if the two differ.
    private func endpoint(_ id: ServerID) -> String {
        guard let server = server(id), server.address.network != server.name else {
            return name(of: id)
        }
        return "\(name(of: id)) at \(server.address.network)"
    }

    private static func stall(_ seconds: UInt32) -> String {
        "has made no progress for \(Amounts.duration(UInt64(seconds)))"
    }
}

extension VolumeFault {
    fileprivate func fault(_ code: HealthFinding.Code) -> HealthFault? {
        let volume = "volume \(String(name: path))"
        switch code {
        case .volumeNearlyFull where percent > 0:
            return HealthFault(subjects: [volume], text: "\(volume) uses \(percent) % of its quota")
        case .snapshotMissed where overdueSeconds > 0:
            let time = Amounts.duration(UInt64(overdueSeconds))
            return HealthFault(
                subjects: [volume], text: "a scheduled snapshot of \(volume) is \(time) overdue")
        default: return nil
        }
    }
}

extension VolumeStatus {
    fileprivate var staleness: HealthFault {
        let (name, age) = (String(name: path), Amounts.duration(mirrorAgeSeconds ?? 0))
        return HealthFault(
            subjects: ["volume \(name)"],
            text: volume.mirror?.base == BarrierNumber.none
                ? "the mirror \(printable(name)) has waited \(age) for its first snapshot"
                : "the last snapshot of the mirror \(printable(name)) is \(age) old")
    }
}

extension ClientDetail {
    fileprivate var lostExamples: String {
        guard !lostPaths.isEmpty else { return "" }
        return ": " + lostPaths.map(printable).joined(separator: ", ")
            + (lostFiles > lostPaths.count ? " and others" : "")
    }
    var name: String {
        "client \(session) (\(printable(label))" + (address.isEmpty ? ")" : ", \(address))")
    }
}

/// Quotes a client's text if it has control characters, which could forge a line of output.
func printable(_ text: String) -> String {
    text.unicodeScalars.contains { $0.properties.generalCategory == .control }
        ? text.shellQuoted : text
}
