// The operations that an administrator's key may order (S12). None of them gives up data or
// redundancy, and none yields the cell key or another administrator's key.

import Base

extension MasterState {
    func isRoutine(_ operation: Operation) -> Bool {
        switch operation {
        case .drain, .removeServer, .removeDisk, .startRebalance, .startBalancing, .setRebalance,
            .scrub, .useJournals, .evict, .configure, .rest, .maintainMaster, .mute, .revoke,
            .acceptFiles, .setMedium:
            true
        // A key's number determines its secret, and an expired key can be renewed.
        case .allow(let key): key.isIssuable && !keys.expiredKeys.contains { $0.id == key.id }
        case .renewKey(let name, _): keys.renewableKey(named: name)?.isIssuable ?? true
        case .setGoal(let goal): policy.isSeeded && goal >= policy.goal
        case .together(let parts, let isForced):
            parts.allSatisfy { isRoutine($0) && !(isForced && $0.isRemoval) }
        case .notify(.record), .labelDisk: false
        case .notify: true
        // Stray replicas are the last resort of a set that has lost its members.
        case .emptyTrash, .setTrashHours: false
        case .adopt, .discard, .acceptLoss, .abandonSet, .auditSet, .doubtSet, .noteKeyCopy: false
        }
    }
}

extension Operation {
    /// Whether forcing it can give up a replica that a set needs.
    fileprivate var isRemoval: Bool {
        switch self {
        case .removeServer, .removeDisk: true
        default: false
        }
    }
}
