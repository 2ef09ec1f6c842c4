// The text of health findings about full masters, and about space that an operator can free.

import Placement
import Wire

extension SpaceFacts {
    var note: String? {
        guard snapshotBytes > 0 || deletedBytes > 0 else { return nil }
        return "retained: up to \(Amounts.human(snapshotBytes)) in snapshots and "
            + "\(Amounts.human(deletedBytes)) in deleted files (martlet volume list)"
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
    var remedy: String {
        switch self {
        case .disk: "free space on the disks of the masters"
        case .memory: "remove files, or restart the masters with more memory"
        case .checkpoint: "remove files and snapshots, or move a volume to another cell"
        }
    }
}
