// Derives faults and totals from the status of sets. The leader applies these rules to the sets
// that change. Commands apply them to all sets for fsck.

package import Base
package import Placement
package import Wire

extension CheckedSet {
    package init(_ set: SetStatus) {
        self.init(
            configuration: set.configuration, chunks: set.chunks,
            copies: set.copies.map {
                Copy(disk: $0.disk, epoch: $0.epoch, hasContent: $0.hasContent, hasRot: $0.hasRot)
            }, learner: set.task?.to, keepsTrash: set.keepsTrash)
    }
}

extension CopyStatus {
    fileprivate var hasContent: Bool { stored > 0 || prepared > .none }
}

extension SetStatus {
    /// The seconds that the set's repair still waits for a missing disk; nil if it is not waiting.
    package var repairWait: UInt32? {
        if case .absent(let seconds)? = task?.waits { seconds } else { nil }
    }

    /// Whether the set is a column without which every stripe can still be decoded.
    package var isSpareColumn: Bool {
        !groups.isEmpty && !groups.contains { $0.isUndecodable() }
    }

    /// The replicas on disks that are neither members nor backfill targets.
    package var strays: [CopyStatus] {
        copies.filter { !configuration.members.contains($0.disk) && $0.disk != task?.to }
    }

    /// Whether the set has no fault, task or stray replica. Ignores liveness and failure domains.
    func isSound(goal cellGoal: Redundancy) -> Bool {
        let goal = configuration.goal(or: cellGoal)
        let (members, epoch) = (configuration.members, configuration.epoch)
        guard isServing, !isFrozen, held == nil, task == nil, goal.matches(members.count) else {
            return false
        }
        var intact = 0
        for copy in copies {
            if members.contains(copy.disk) {
                if copy.epoch == epoch, !copy.hasRot { intact += 1 }
            } else if copy.hasContent || copy.epoch > epoch {
                return false
            }
        }
        return goal.matches(intact)
    }
}

extension CellCheck {
    /// Whether the set has a fault, a task or a stray replica. This is true of every set for which
    /// health or fsck has a finding.
    package func isIrregular(_ set: SetStatus) -> Bool {
        let members = set.configuration.members
        return !set.isSound(goal: goal) || !members.allSatisfy(domains.isUp)
            || domains.spread(of: members) == .avoidable
    }

    /// The set's fault for health reports; nil if it has none.
    package func fault(of set: SetStatus) -> SetFault? {
        var conditions = SetConditions(findings(of: CheckedSet(set)))
        if set.held != nil { conditions.insert(.held) }
        if set.task?.waits?.isBlocked == true { conditions.insert(.blocked) }
        if !set.isServing {
            if set.held == nil { conditions.insert(.notServing) }
            if set.idle < HealthFacts.graceSeconds { conditions.insert(.justStopped) }
            if set.chunks == 0 { conditions.insert(.empty) }
        }
        if set.isSpareColumn { conditions.formIntersection([.newer, .held, .blocked]) }
        guard !conditions.isEmpty else { return nil }
        return SetFault(set: set.id, conditions: conditions.rawValue, repairWait: set.repairWait)
    }
}

extension ClusterView.Server {
    package init(
        _ id: ServerID, at address: PeerAddress, rack: String, isUp: Bool, isDraining: Bool
    ) {
        let host = address.machine.isEmpty ? "server \(id)" : address.machine
        self.init(id: id, host: host, rack: rack, isUp: isUp, isDraining: isDraining)
    }
}

extension ClusterView.Disk {
    package init(_ report: DiskReport, of server: ServerID, _ medium: Medium) {
        self.init(
            id: report.disk, server: server, capacity: report.capacity, used: report.used,
            recentBytes: report.recentBytes, hasFailed: report.hasFailed, medium: medium)
    }
}

extension SetSummary {
    /// Computes the summary from a complete list of sets.
    package init(of sets: [SetStatus], goal: Redundancy) {
        var totals = SetTotals()
        var members: [DiskID: Int] = [:]
        for set in sets {
            totals.put(set, goal: goal)
            for disk in set.configuration.members { members[disk, default: 0] += 1 }
        }
        self = totals.summary(members: members, uncounted: 0)
    }
}
