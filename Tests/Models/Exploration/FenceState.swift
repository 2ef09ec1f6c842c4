// A model of the wait for an expired write lease (V1, V23). The lost client has one write in
// flight. Its file can move to a new nested volume, or to the parent of a removed one. Another
// tenant's set is down for good. A snapshot of the parent must succeed, and must never change.

package struct FenceState: RuleState {
    package enum Rule: CaseIterable, Sendable {
        case setMustServe, receiptExceptsOpenWrites, scopeHasConversions, scopeHasHeir
        case newVolumeGetsLease, arrivalRestartsScan, ignoresOtherVolumes
    }
    private enum Volume: CaseIterable { case parent, own, nested, other }
    private enum Write { case sent, prepared, over }

    private let broken: Rule?
    package private(set) var fault: String?
    /// Whether the snapshot exists.
    package private(set) var isGoal = false

    // The set of the file's chunk.
    private var write = Write.sent
    private var isServing = true
    private var knowsFence = false
    private var outages = 2
    // The log.
    private var label = Volume.own
    private var leases: Set<Volume> = [.own]
    private var target: Volume?
    private var isConverting = false
    // The leader. A proposal can be applied under its successor.
    private var hasReceipt = false
    private var scanned: Set<Volume> = []
    private var proposed: Volume?
    private var elections = 1

    package init(without rule: Rule?) { broken = rule }

    package var successors: [(action: String, state: Self)] { setSteps + logSteps + leaderSteps }

    private var setSteps: [(action: String, state: Self)] {
        var all = step("the primary learns the fence") { $0.knowsFence = true }
        all += step("the write arrives", if: write == .sent && isServing) {
            $0.write = knowsFence ? .over : .prepared
        }
        all += step("the set commits", if: isServing) { $0.commit() }
        all += step("the set stops", if: isServing && outages > 0) {
            ($0.isServing, $0.outages) = (false, outages - 1)
        }
        all += step("the set reconciles", if: !isServing) {
            ($0.isServing, $0.knowsFence) = (true, true)
            $0.commit()
        }
        let isExcepted = isServing && write == .prepared && broken != .receiptExceptsOpenWrites
        all += step("a receipt covers the set", if: knowsFence && !isExcepted) {
            $0.hasReceipt = true
        }
        return all
    }

    private mutating func commit() {
        guard write == .prepared else { return }
        write = .over
        if isGoal { fault = "a write has changed the snapshot" }
    }

    private var logSteps: [(action: String, state: Self)] {
        var all = step("the snapshot is taken", if: leases.isEmpty) { $0.isGoal = true }
        if let proposed {
            all += step("the lease in \(proposed) is freed") {
                ($0.leases, $0.proposed) = (leases.subtracting([proposed]), nil)
            }
        }
        guard let target else {
            for volume in [Volume.nested, .parent] {
                all += step("a conversion to \(volume) begins") {
                    ($0.target, $0.isConverting) = (volume, true)
                }
            }
            return all
        }
        all += step("the file moves", if: label != target) {
            $0.label = target
            if broken != .arrivalRestartsScan { $0.scanned.remove(target) }
        }
        all += step("the conversion ends", if: isConverting && label == target) {
            $0.isConverting = false
            if target == .nested, broken != .newVolumeGetsLease { $0.leases.insert(.nested) }
        }
        return all
    }

    private var leaderSteps: [(action: String, state: Self)] {
        var all = step("the leader changes", if: elections > 0) {
            ($0.hasReceipt, $0.scanned, $0.elections) = (false, [], elections - 1)
        }
        let isEnforced = hasReceipt && (isServing || broken == .setMustServe)
        for lease in Volume.allCases where leases.contains(lease) {
            let volumes = scope(of: lease)
            for volume in volumes where volume != .other && (volume != label || isEnforced) {
                all += step("the footprint of \(volume) passes") { $0.scanned.insert(volume) }
            }
            let isDue = proposed == nil && scanned.isSuperset(of: volumes)
            all += step("the leader proposes to free \(lease)", if: isDue) { $0.proposed = lease }
        }
        return all
    }

    private func scope(of lease: Volume) -> [Volume] {
        if broken == .ignoresOtherVolumes { return Volume.allCases }
        if target == .parent, broken != .scopeHasHeir { return [lease, .parent] }
        return isConverting && broken != .scopeHasConversions ? [lease, .nested] : [lease]
    }
}
