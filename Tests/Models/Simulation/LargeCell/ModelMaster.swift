// A real `MasterCore` in a modelled cell. The CPU time of each turn passes in virtual time before
// its effects take place, so an overloaded leader misses heartbeats as a real one does.

import Base
import LogStore
import Master
import Node
import Supervisor
import Wire

final class ModelMaster: CellEndpoint {
    /// The time of one operation on the master's SSD.
    private static let diskTime = Interval.microseconds(200)

    private let id: MasterID
    private unowned let network: CellNetwork
    private let options: CellOptions
    private var disk: SimDisk
    private var core: MasterCore?
    /// Counts starts and stops. An action of an earlier run is dropped.
    private var run: UInt64 = 0
    private var inbox: [NodeEvent] = []
    private var connected: Set<Peer> = []
    /// A turn is scheduled or in progress.
    private var isBusy = false
    private var plannedWake: Instant?
    private(set) var isLeading = false
    private(set) var isUp = false

    init(_ id: MasterID, disk: SimDisk, options: CellOptions, on network: CellNetwork) {
        self.id = id
        self.disk = disk
        self.options = options
        self.network = network
        network.attach(self, as: .master(id))
    }

    var applied: Slot { core?.applied ?? .none }

    func start() {
        run += 1
        core = MasterCore(
            MasterConfiguration(
                cell: CellShape.cell, id: id, masters: CellShape.masters, goal: CellShape.goal,
                disk: CellImage.disk(of: id), seed: run << 16 | UInt64(id.rawValue),
                segmentSize: CellImage.segmentSize))
        isUp = true
        add(.start(disk.start()))
        add(.connected(.master(id), version: Hello.versions.upperBound))
    }

    func stop(losingPower: Bool) {
        run += 1
        (core, inbox, connected, plannedWake) = (nil, [], [], nil)
        (isUp, isBusy, isLeading) = (false, false, false)
        if losingPower { return disk.losePower(at: network.now) }
        disk.killProcess()
        network.disconnect(.master(id))
    }

    func receive(_ frame: Frame, from peer: Peer) {
        if case .client(let connection) = peer {
            // The event loop announces the version only for the clients of older releases.
            if let key = network.clientKeys[peer], connected.insert(peer).inserted {
                add(.clientKey(connection, key: key))
            }
        } else if connected.insert(peer).inserted {
            add(.connected(peer, version: Hello.versions.upperBound))
        }
        add(.frame(from: peer, frame))
    }

    func lose(_ peer: Peer) {
        if connected.remove(peer) != nil { add(.disconnected(peer)) }
    }

    private func after(_ delay: Interval, _ action: @escaping () -> Void) {
        network.after(delay) { [run] in if self.run == run { action() } }
    }

    private func add(_ event: NodeEvent) {
        inbox.append(event)
        scheduleTurn()
    }

    private func scheduleTurn() {
        guard !isBusy else { return }
        isBusy = true
        after(.zero) { self.turn() }
    }

    private func turn() {
        let (events, now) = (inbox, network.now)
        inbox = []
        let time = NodeTime(now: now, wall: CellShape.startTime + (now - .zero))
        let visitsBefore = core!.work.sets
        let began = options.cpuClock()
        let effects = core!.step(events, at: time)
        let wakeTime = core!.wakeTime
        let cost = options.cpuClock() - began
        let wasLeading = isLeading
        isLeading = core!.isLeading
        if isLeading || wasLeading {
            let reports = events.count {
                if case .frame(_, let frame) = $0 { frame.kind == .report } else { false }
            }
            let visits = Int(core!.work.sets - visitsBefore)
            network.meter.addLeaderTurn(cost, reports: reports, setVisits: visits, at: now)
            if !wasLeading { network.meter.addElection() }
        } else {
            network.meter.addFollowerTurn(cost)
        }
        // Time passes even without a CPU clock, so that a core that stays due cannot stop it.
        after(max(cost, .microseconds(wakeTime <= now ? 100 : 1))) { [self] in
            for effect in effects { carryOut(effect) }
            isBusy = false
            if !inbox.isEmpty || wakeTime <= network.now { return scheduleTurn() }
            wake(at: wakeTime)
        }
    }

    private func wake(at time: Instant) {
        if let plannedWake, plannedWake <= time { return }
        plannedWake = time
        after(time - network.now) { [self] in
            guard plannedWake == time else { return }
            plannedWake = nil
            scheduleTurn()
        }
    }

    private func carryOut(_ effect: NodeEffect) {
        switch effect {
        case .disk(let effect):
            disk.issue(effect)
            after(Self.diskTime) { [self, operation = effect.operation] in
                guard let result = disk.complete(operation, at: network.now) else { return }
                add(.disk(operation, result))
            }
        case .send(let peer, let frame): network.send(frame, from: .master(id), to: peer)
        case .halt(let reason): network.meter.fail("master \(id) halted: \(reason)")
        case .report(let text, _): options.log?(network.now, "master \(id): \(text)")
        case .address, .medium, .measured: break
        }
    }
}
