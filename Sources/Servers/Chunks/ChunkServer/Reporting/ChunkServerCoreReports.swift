// The content of a disk's reports, and the leader's orders. `Reporter` decides when to report.

import Base
import LogStore
import Node
import Replication
import Wire

extension ChunkServerCore {
    mutating func reportIfDue() {
        let isBusy = pending.count > 0 || load.bytesPerSecond(now: now) > 0
        if reporter.isDue(isBusy: isBusy, now: now) { sendReport() }
    }

    /// A report may precede the connection, and then says nothing of lost blocks.
    mutating func noteVersion(_ version: UInt16, of master: MasterID) {
        reporter.noteVersion(version, of: master)
        guard store.usage.lost > 0 else { return }
        for index in sets.indices where store.usage(sets[index].replica.set).lost > 0 {
            reporter.noteChange(index)
        }
    }

    /// A page of sets and the confirmations always fit one frame (S10).
    private mutating func sendReport() {
        let tellsLosses = reporter.isTargetCurrent && store.usage.lost > 0
        let (number, page) = reporter.begin(now: now) { [sets, store, backlog] index in
            var report = sets[index].report(store, awaitsSpace: backlog.awaitsSpace(index))
            report.hasLostBlocks = tellsLosses && store.usage(report.set).lost > 0
            return report
        }
        let confirmed = reporter.confirmations
        var report = ServerReport(
            server: configuration.server, name: configuration.name, rack: configuration.rack,
            address: configuration.address, disks: [diskReport], sets: page,
            dropped: confirmed.dropped, cut: confirmed.cut, connections: surroundings.connections,
            fences: fences.settled, ends: confirmed.ends)
        report.mark = witness.last
        report.medium = store.medium
        effects.append(.send(.master(reporter.target), report.frame(request: number)))
    }

    /// Passes a probe on: from the leader to its target, or from its source to the leader (C22).
    mutating func forwardProbe(_ frame: Frame, from peer: Peer) {
        var next = Frame(kind: frame.kind, head: frame.head)
        guard let probe = try? LinkProbe(next) else {
            return alarm("invalid link probe from \(peer)")
        }
        if peer == .master(probe.leader), probe.from == configuration.server {
            next.payload = Frame.padding
            effects.append(.address(.server(probe.to), probe.address))
            effects.append(.send(.server(probe.to), next))
        } else if peer == .server(probe.from), probe.to == configuration.server {
            effects.append(.send(.master(probe.leader), next))
        }
    }

    /// Tests the paths to all masters on request, and confirms each echo (C25).
    mutating func answerPathProbe(_ frame: Frame, from master: MasterID) {
        let step = (try? PathProbe(frame))?.step
        guard step == .request || step == .echo else {
            return alarm("invalid path probe from master \(master)")
        }
        let next = PathProbe(step == .echo ? .passed : .test, server: configuration.server).frame()
        for target in step == .echo ? [master] : reporter.voters {
            effects.append(.send(.master(target), next))
        }
    }

    private var diskReport: DiskReport {
        mutating get {
            let usage = store.fileUsage()
            var space = surroundings.space
            space.spare = store.spare
            load.sample(waiting: pending.count, now)
            if load.indexBecameFull(in: store) {
                alarm(
                    "the index of disk \(disk) has reached its memory limit of "
                        + "\(store.indexLimit >> 20) MiB, so the disk counts as full: "
                        + "raise --index-memory, or move data to other disks")
            }
            return DiskReport(
                disk: disk, incarnation: incarnation, capacity: store.usable,
                used: store.living,
                stored: usage.stored, logical: usage.logical,
                recentBytes: load.bytesPerSecond(now: now),
                queue: load.waiting, flushTime: load.flushTime,
                // A rebuilt index may be incomplete, so the sets must move to other disks.
                hasFailed: phase != .serving || store.wasRebuilt,
                refusesData: store.fill == .full,
                scrub: ScrubReport(
                    progress: store.scrubProgress, damaged: store.damaged,
                    bytesPerSecond: store.scrubRate, places: store.damagedPlaces), space: space,
                cleaning: store.cleaningReport)
        }
    }

    mutating func takeOrders(_ frame: Frame, from master: MasterID) {
        guard let orders = try? ServerOrders(frame) else {
            return alarm("invalid orders from master \(master)")
        }
        if reporter.learn(orders.masters) {
            for master in orders.masters.members {
                effects.append(.address(.master(master.id), master.address))
            }
        }
        guard orders.isLeader else {
            return reporter.refuse(by: master, hint: orders.leader, now: now)
        }
        if orders.isRemoved { return end(ChunkServer.removed) }
        let isAnswer = reporter.accept(
            frame.request, from: master, wantsAllSets: orders.wantsAllSets, now: now)
        guard phase == .serving else { return }
        if install(orders.fences) {
            for view in orders.configurations { configure(view, isAnswer: isAnswer) }
        }
        for drop in orders.drops { carryOut(drop) }
        for cut in orders.cuts { carryOut(cut) }
        find(orders.ends)
        for fill in orders.fills { carryOut(fill) }
        for discard in orders.discards { carryOut(discard: discard) }
        store.scrub(orders.scrub, now: now)
    }

    mutating func takeMedium(_ frame: Frame, from master: MasterID) {
        guard let order = try? MediumOrder(frame) else {
            return alarm("invalid medium order from master \(master)")
        }
        guard order.disk == disk, order.medium != store.medium else { return }
        store.tune(for: order.medium)
        effects.append(.medium(order.medium))
        let text = "disk \(disk) is tuned for the medium \(order.medium), which an operator has set"
        effects.append(.report(text, isAlarm: false))
    }

    /// A write or flush failed: the leader hears of it, and the process ends (S4).
    mutating func fail(_ reason: String) {
        let wasServing = phase == .serving
        phase = .failed
        if wasServing { sendReport() }
        alarm("disk \(disk) has failed: \(reason)")
        end("the disk failed: \(reason)")
    }

    private mutating func end(_ reason: String) {
        phase = .failed
        effects.append(.halt(reason))
    }
}

extension HostedSet {
    /// `awaitsSpace`: writes to the set are queued until this disk has space.
    fileprivate func report(_ store: DiskStore, awaitsSpace: Bool) -> SetReport {
        let (set, disk) = (replica.set, replica.disk)
        let usage = store.fileUsage(in: set)
        var slow = replica.slow
        // Queued writes have no record number yet, so the replica cannot time them.
        if awaitsSpace, isServing, store.secondsRefused > 0 {
            let own = SlowMember(disk: disk, windows: UInt8(clamping: store.secondsRefused))
            slow = [own] + slow.filter { $0.disk != disk }
        }
        return SetReport(
            set: set, disk: disk, epoch: replica.adopted, members: replica.members,
            prepared: replica.durable,
            hasRot: replica.hasRot || store.hasRot(set) || store.wasRebuilt, isServing: isServing,
            stored: usage.stored, chunks: usage.chunks, learner: replica.learner,
            silent: replica.silent, slow: slow,
            lacksRecords: store.lacksRecords(set) || store.wasRebuilt || replica.isCatchingUp)
    }
}
