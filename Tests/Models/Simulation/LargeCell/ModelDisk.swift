// A modelled disk. The chunk server's own `Reporter` decides when it reports, where, and what.

import Base
import ChunkServer
import MasterState
import Node
import Wire

final class ModelDisk: CellEndpoint {
    private let index: Int
    private unowned let network: CellNetwork
    private let replicas: ModelReplicas
    /// The fields of a report that do not change while the disk runs.
    private var template: ServerReport
    /// Nil while the disk is down.
    private var reporter: Reporter?
    private var plannedWake: Instant?
    private var isBusy = false
    /// The deletions to confirm in the next report. They free no space.
    private var dropped: [UInt64] = []
    /// Idle disks report on a grid of their host's clock, and hosts start at different times.
    private let clockOffset: Interval

    init(_ index: Int, of shape: CellShape, replicas: ModelReplicas, on network: CellNetwork) {
        self.index = index
        self.replicas = replicas
        self.network = network
        var random = SeededRandom(seed: UInt64(index / shape.disksPerHost))
        clockOffset = .milliseconds(Int64(random.below(100_000)))
        let server = shape.server(ofDisk: index)
        let disk = DiskReport(
            disk: CellShape.id(ofDisk: index), incarnation: Incarnation(rawValue: 0),
            capacity: shape.diskCapacity, used: 0, stored: 0, logical: 0, recentBytes: 0,
            hasFailed: false)
        template = ServerReport(
            server: server.id, name: server.name, rack: server.rack, address: server.address,
            disks: [disk], sets: [], dropped: [], cut: [])
        network.attach(self, as: peer)
    }

    var server: ServerID { template.server }
    var isUp: Bool { reporter != nil }
    private var peer: Peer { .server(server) }
    private var localTime: Instant { network.now + clockOffset }

    func start() {
        template.disks[0].incarnation = template.disks[0].incarnation.next(salt: 0)
        reporter = Reporter(masters: CellShape.masters.map(\.id))
        for position in 0..<replicas.count(on: index) { reporter?.noteChange(position) }
        replicas.start(index)
        wake(at: network.now)
    }

    /// A disk that loses power does not close its connections.
    func stop(losingPower: Bool) {
        guard isUp else { return }
        reporter = nil
        replicas.stop(index)
        if !losingPower { network.disconnect(peer) }
    }

    /// A disk that serves clients reports more often than an idle one.
    func setBusy(_ isBusy: Bool) { self.isBusy = isBusy }

    func noteChange(at position: Int, isUrgent: Bool) {
        reporter?.noteChange(position)
        if isUrgent { reporter?.expedite() }
        wake(at: network.now)
    }

    private func wake(at time: Instant) {
        if let plannedWake, plannedWake <= time { return }
        plannedWake = time
        network.after(time - network.now) { [self] in
            guard plannedWake == time else { return }
            plannedWake = nil
            if isUp { step() }
        }
    }

    private func step() {
        let now = localTime
        if reporter!.isDue(isBusy: isBusy, now: now) {
            let master = Peer.master(reporter!.target)
            let (number, sets) = reporter!.begin(now: now) { [replicas, index] position in
                replicas.report(at: position, on: index)
            }
            var report = template
            report.sets = sets
            report.dropped = exchange(&dropped, with: [])
            report.disks[0].used = replicas.used(index)
            report.disks[0].stored = report.disks[0].used
            report.disks[0].logical = report.disks[0].used
            network.send(report.frame(request: number), from: peer, to: master)
        }
        wake(at: network.now + (reporter!.wakeTime - now))
    }

    func lose(_ peer: Peer) {
        guard isUp, case .master(let master) = peer else { return }
        reporter?.lose(master, now: localTime)
        step()
    }

    func receive(_ frame: Frame, from sender: Peer) {
        do throws(DecodeError) {
            if frame.kind == .linkProbe { return try forward(frame, from: sender) }
            if frame.kind == .permitNotice { return confirm(try PermitNotice(frame), to: sender) }
            if frame.kind == .archiveWrite {
                let reply = WriteReply(status: .done, epoch: .none, number: .none)
                return network.send(reply.frame(request: frame.request), from: peer, to: sender)
            }
            guard frame.kind == .orders, case .master(let master) = sender else { return }
            obey(try ServerOrders(frame), answering: frame.request, from: master)
        } catch {
            network.meter.fail("disk \(index) cannot decode a \(frame.kind) frame: \(error)")
        }
    }

    private func confirm(_ notice: PermitNotice, to leader: Peer) {
        guard notice.wantsReceipt else { return }
        let receipt = VolumeReceipt(lastBarrier: notice.lastBarrier, fences: template.fences)
        network.send(receipt.frame(), from: peer, to: leader)
    }

    private func forward(_ frame: Frame, from sender: Peer) throws(DecodeError) {
        let probe = try LinkProbe(frame)
        let next: Peer = sender == .master(probe.leader) ? .server(probe.to) : .master(probe.leader)
        network.send(frame, from: peer, to: next)
    }

    private func obey(_ orders: ServerOrders, answering number: UInt64, from master: MasterID) {
        defer { step() }
        guard orders.isLeader else {
            reporter?.refuse(by: master, hint: orders.leader, now: localTime)
            return
        }
        _ = reporter?.accept(
            number, from: master, wantsAllSets: orders.wantsAllSets, now: localTime)
        if orders.fences.sessions != nil { template.fences = orders.fences.version }
        if !orders.drops.isEmpty { dropped = orders.drops.map(\.order) }
        replicas.configure(orders.configurations, on: index)
        for fill in orders.fills { replicas.fill(fill, on: index) }
        for discard in orders.discards { replicas.discard(discard, on: index) }
    }
}
