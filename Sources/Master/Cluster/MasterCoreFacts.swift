// What the leader does about the cell as a whole: the format of the log rises when every master
// understands it, servers in maintenance are waited for, and disks are made equally full.
//
//   the cell                                              the leader
//   all masters said that they speak a newer version      raises the format
//   a set lacks a member on a server in maintenance       makes no other copy until that is over,
//   that is down                                          unless nothing can be written
//   disks differ by more than is set, all sets are        plans some moves, and looks again when
//   whole, and no plan is open                            they are done
//
// Invariant: an operator who cancelled such a plan gets no other until he sets `balance` again.

import Base
import Consensus
import MasterState
import Node
import Placement
import Wire

extension MasterCore {
    /// A master that does not understand a format, as far as this one knows.
    private func master(before format: UInt16) -> MasterID? {
        let version = Hello.version(ofFormat: format)
        return located.members.map(\.id).first { master in
            let unknown = master == configuration.id ? version : Hello.versions.lowerBound
            return versions[.master(master), default: unknown] < version
        }
    }

    mutating func watchFormat() {
        guard metadata.format < CellFacts.newestFormat, !proposals.isPending(.operate) else {
            return
        }
        let newer = metadata.format + 1...CellFacts.newestFormat
        guard let format = newer.last(where: { master(before: $0) == nil }) else { return }
        submit(.raise(format: format), for: .operate)
    }
    /// Why an operation can't be in the log yet; nil: it can.
    func refusal(ofFormat operation: Operation) -> Outcome? {
        guard operation.format > metadata.format else { return nil }
        let subject = master(before: operation.format) ?? configuration.id
        return .refused(Refusal(.olderMaster, UInt64(subject.rawValue)))
    }

    /// A set that lost a member gets another one after this.
    var repairDelay: Interval {
        metadata.settings.values.repairDelay.map { .seconds(Int64($0)) } ?? initialRepairDelay
    }

    /// For how long a set waits for a member in maintenance: one that left its sets when this one
    /// lost a member.
    func rest(of state: SetState) -> Interval {
        let members = state.record.configuration.members
        let waits = metadata.resting.filter { rest in
            guard servers.read(rest.server, { $0.isUp && $0.inventory.isComplete }) == false else {
                return false
            }
            return metadata.cluster.disks(of: rest.server).contains { disk in
                !members.contains(disk.id)
                    && departures.wasLeaving(disk.id, at: state.record.memberLeft)
            }
        }
        return waits.map { $0.until - logTime }.max() ?? .zero
    }
    /// How long a writable set waits for servers in maintenance that could complete it; nil if they
    /// could not. This includes sets that were created without those servers.
    func maintenanceWait(of set: SetConfiguration) -> Interval? {
        let homes = Set(set.members.compactMap { metadata.cluster.disk($0)?.server.unit })
        let away = metadata.resting.filter { rest in
            rest.until > logTime && servers.read(rest.server) { $0.isUp } == false
                && !homes.contains(rest.server.unit)
        }
        guard set.members.count >= Int(set.minMembers),
            set.members.count + Set(away.map(\.server.unit)).count >= goal
        else { return nil }
        return away.map { $0.until - logTime }.max()
    }

    mutating func balance() {
        let percent = metadata.settings.values.balance ?? Limits.balancePercent
        guard let next = lead?.nextBalance, time.now >= next, let view = lead?.view else { return }
        lead?.nextBalance = time.now + configuration.balancePause
        let last = metadata.rebalancer.plan
        guard percent > 0, metadata.format >= 1, !proposals.isPending(.operate),
            metadata.settings.mayBalance
        else {
            return
        }
        if let last, last.state.isOpen {
            guard last.id == metadata.settings.ownPlan, isStuck(last) else { return }
            report("plan \(last.id) of moves is given up: its places can't be used")
            return submit(.balance(nil), for: .operate)
        }
        guard metadata.cluster.draining.isEmpty, metadata.resting.isEmpty,
            hasLoadedSets, sets.withTask.isEmpty, sets.counts.waiting == 0
        else { return }
        let balance = AutomaticBalance(
            view: view, sets: movableSets(in: view), percent: percent,
            minimum: configuration.balanceBytes)
        guard case .plan(let moves) = balance else { return }
        report("disks differ by more than \(percent) %: \(moves.count) copies move")
        let plan = Rebalance(
            id: random.next() | 1, bytesPerSecond: Limits.balanceRate, moves: moves)
        submit(.balance(plan), for: .operate)
    }

    /// The sets of the fullest disks; in a small cell, all sets.
    private func movableSets(in view: ClusterView) -> [MovableSet] {
        var found = SetIndex()
        for disk in view.disks.sorted(by: { $0.usedPercent > $1.usedPercent }) {
            let room = Limits.reportedSets - found.count
            guard room > 0 else { break }
            for set in metadata.cluster.setIDs(on: disk.id).prefix(room) { found.insert(set) }
        }
        return found.compactMap { sets[$0] }.map { state in
            let current = state.record.configuration
            return MovableSet(
                set: state.id, epoch: current.epoch, members: current.members,
                bytes: replica(state, current.primary)?.stored ?? 0)
        }
    }

    /// Whether nothing of a plan goes on, and nothing will by itself.
    private func isStuck(_ plan: Rebalance) -> Bool {
        plan.state == .running
            && plan.moves.filter { $0.state == .waiting }.allSatisfy { move in
                sets[move.set]?.waits?.isBlocked ?? false
            }
    }
}
