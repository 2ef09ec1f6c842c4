// Estimates the time until every set is fully replicated, from the remaining repair delay, the
// bytes to copy, and the copy rate that the leader observes.

import Base
import MartletKit
import Wire

struct RedundancyReport {
    /// The number of under-replicated sets.
    var lacking: UInt64
    /// The number of sets with a member that is down or reconciling.
    var waiting: UInt64
    var bytes: UInt64
    /// The total copy rate in bytes per second; 0 if nothing is being copied.
    var rate: UInt64
    /// The seconds for which repairs still wait for missing disks to return.
    var wait: Int
    /// The number of groups that lack shards, and the bytes of those shards.
    var degraded: UInt64
    var rebuildBytes: UInt64

    init(_ overview: CellOverview) {
        let (status, operations) = (overview.status, overview.operations)
        (degraded, rebuildBytes) = (overview.storage.degradedCount, overview.storage.rebuildBytes)
        lacking = status.sets.underReplicated
        waiting = status.sets.waiting
        bytes = operations.repairBytes
        rate = operations.copyRate
        wait = Int(operations.repairWait)
    }

    /// Estimates the copy time. A rate below 2 MiB/s comes from nearly empty replicas and says
    /// nothing about others, so 32 MiB/s is assumed then.
    static func seconds(toCopy bytes: UInt64, _ rate: UInt64) -> Int {
        let usual = rate < 2 << 20 ? 32 << 20 : rate
        return Int(bytes / usual) + (bytes % usual == 0 ? 0 : 1)
    }

    /// The estimated seconds until full redundancy; nil if unknown.
    var seconds: Int? {
        guard degraded == 0 else { return nil }
        if lacking == 0 { return waiting == 0 ? 0 : nil }
        return wait == 0 && rate == 0 ? nil : wait + Self.seconds(toCopy: bytes, rate)
    }

    var text: String {
        guard degraded > 0 else { return setsText }
        let groups =
            "shards are missing in \(counted(degraded, "group")), "
            + "\(Amounts.human(rebuildBytes)) to rebuild"
        return lacking + waiting == 0 ? groups : setsText + "; " + groups
    }

    var setsText: String {
        if lacking == 0, waiting > 0 {
            return "\(waiting) sets are waiting for a replica that is down or not ready"
        }
        guard lacking > 0 else { return "full: every set has all its replicas" }
        let head = "\(lacking) sets are under-replicated, \(Amounts.human(bytes)) to copy"
        let copying = "about \(Self.seconds(toCopy: bytes, rate)) s"
        if wait > 0 {
            return head + "; waiting \(wait) s for disks to return, then \(copying)"
                + " if other disks can take the replicas"
        }
        return rate == 0 ? head + "; nothing is being copied" : head + ", " + copying
    }

    var json: JSON {
        JSON([
            "sets_lacking": lacking, "bytes_to_copy": bytes, "bytes_per_second": rate,
            "seconds_waiting": wait, "seconds": seconds,
            "groups_lacking": degraded, "bytes_to_rebuild": rebuildBytes,
        ])
    }
}

extension CellOperations {
    /// The line of `status` and `health` that mentions a paused plan.
    var pausedPlan: String? {
        guard let plan = rebalance, plan.state == .paused else { return nil }
        let left = plan.moves.count { $0.state == .waiting }
        return "rebalance     paused, \(left) moves left: run martlet rebalance resume or cancel"
    }
}
