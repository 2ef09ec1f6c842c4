// How long it takes until every set has all its copies: what copies still wait for, and the bytes
// that are to be copied, at the rate at which the leader sees copies grow.

import Base
import MartletKit
import Wire

struct Redundancy {
    /// Sets with too few copies.
    var lacking: UInt64
    var bytes: UInt64
    /// Bytes a second, all copying together; 0: nothing is being copied.
    var rate: UInt64
    /// For so many seconds copies wait for disks that may come back with what they have.
    var wait: Int

    init(_ status: CellStatus, _ operations: CellOperations) {
        lacking = status.sets.underReplicated
        bytes = operations.repairBytes
        rate = operations.copyRate
        wait = Int(operations.repairWait)
    }

    /// About how long copying takes. A rate below 2 MiB a second is that of copies with next to
    /// nothing in them, and says nothing of others: they are reckoned at 32.
    static func seconds(toCopy bytes: UInt64, _ rate: UInt64) -> Int {
        let usual = rate < 2 << 20 ? 32 << 20 : rate
        return Int(bytes / usual) + (bytes % usual == 0 ? 0 : 1)
    }

    /// About how many seconds it takes; nil: nobody knows.
    var seconds: Int? {
        if lacking == 0 { return 0 }
        return wait == 0 && rate == 0 ? nil : wait + Self.seconds(toCopy: bytes, rate)
    }

    var text: String {
        guard lacking > 0 else { return "full: every set has all its replicas" }
        let head = "\(lacking) sets are under-replicated, \(Amounts.human(bytes)) to copy"
        let copying = "about \(Self.seconds(toCopy: bytes, rate)) s"
        if wait > 0 {
            return head + "; waiting \(wait) s for disks to return, then \(copying)"
        }
        return rate == 0 ? head + "; nothing is being copied" : head + ", " + copying
    }

    var json: JSON {
        JSON([
            "sets_lacking": lacking, "bytes_to_copy": bytes,
            "bytes_per_second": rate,
            "seconds_waiting": wait,
            "seconds": seconds,
        ])
    }
}

extension CellOperations {
    /// A plan that somebody may have forgotten.
    var pausedPlan: String? {
        guard let plan = rebalance, plan.state == .paused else { return nil }
        let left = plan.moves.count { $0.state == .waiting }
        return "rebalance     paused, \(left) moves left: run martlet rebalance resume or cancel"
    }
}
