// The text of health findings about full masters, metadata limits, and space that can be freed.

import Base
import Placement
import Wire

extension SpaceFacts {
    var note: String? {
        guard snapshotBytes > 0 || deletedBytes > 0 else { return nil }
        return "retained: up to \(Amounts.human(snapshotBytes)) in snapshots and "
            + "\(Amounts.human(deletedBytes)) in deleted files (martlet volume list)"
    }

    var findings: [HealthFinding] {
        let codes: [HealthFinding.Code] = [.mastersFull, .mastersNearlyFull, .volumeMetadataLimit]
        return codes.filter { !faults($0).isEmpty }.map { .diagnosed($0) }
    }

    func faults(_ code: HealthFinding.Code) -> [HealthFault] {
        switch code {
        case .mastersFull: shortage.map { [fault($0.cause, $0 == .disk ? [] : largest)] } ?? []
        case .mastersNearlyFull: warning.map { [fault($0.warning, largest)] } ?? []
        case .volumeMetadataLimit: limited.map(\.limitFault)
        default: []
        }
    }

    private func fault(_ cause: String, _ holders: [Holder]) -> HealthFault {
        let sizes = holders.map { "\(printable($0.name)) with \($0.size)" }.joined(separator: ", ")
        return HealthFault(
            subjects: holders.map { "volume \($0.name)" },
            text: cause + (holders.isEmpty ? "" : "; the volumes with the most metadata: \(sizes)"))
    }

    /// The advice for one of `findings`.
    func remedy(for code: HealthFinding.Code) -> String {
        let freeing =
            "remove snapshots (martlet snapshot remove PATH NAME), remove files and purge them "
            + "(martlet deleted purge PATH)"
        guard code != .volumeMetadataLimit else {
            return freeing + ", or raise the limit (martlet volume set PATH --metadata SIZE)"
                + "; the snapshots of enclosing volumes count too"
        }
        let first = largest.isEmpty ? "remove files" : freeing
        let last = largest.isEmpty ? "" : "; martlet volume set PATH --metadata limits a volume"
        return switch code == .mastersFull ? shortage : warning {
        case .disk, nil: "free space on the disks of the masters"
        case .memory: "\(first), or restart the masters with more memory\(last)"
        case .checkpoint: "\(first), or move a volume to another cell\(last)"
        }
    }

    /// The advice that precedes all other advice about full disks.
    func remedies(for code: HealthFinding.Code) -> String {
        guard [.writesFail, .diskFull, .diskNearlyFull].contains(code) else { return "" }
        return (snapshotBytes > 0 ? "martlet snapshot remove PATH NAME; " : "")
            + (deletedBytes > 0 ? "martlet deleted purge PATH; " : "")
    }
}

extension SpaceFacts.Shortage {
    var cause: String {
        switch self {
        case .disk: "the leader's disk is full: writes and all other changes fail (ENOSPC)"
        case .memory: "the leader is short of memory: new files fail (ENOSPC)"
        case .checkpoint: "the metadata has reached its maximum size: new files fail (ENOSPC)"
        }
    }
    fileprivate var warning: String {
        let state =
            self == .checkpoint
            ? "the metadata has 60 % or more of its maximum size"
            : "the leader uses 60 % or more of its memory"
        return state + ": new files fail from 80 %"
    }
}

extension SpaceFacts.Holder {
    fileprivate var name: String { String(name: path) }
    fileprivate var size: String {
        "\(Amounts.human(metadata.total)) (\(Amounts.human(metadata.history)) for snapshots, "
            + "\(Amounts.human(metadata.deleted)) for deleted files)"
    }
    fileprivate var limitFault: HealthFault {
        HealthFault(
            subjects: ["volume \(name)"],
            text: "volume \(printable(name)) uses \(size) of its metadata limit of "
                + Amounts.human(metadata.limit ?? 0)
                + (metadata.isAtLimit ? ": new files and snapshots fail (EDQUOT)" : ""))
    }
}
