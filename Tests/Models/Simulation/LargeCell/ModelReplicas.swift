// The replicas of all modelled disks, reduced to what the leader can observe of `SetReplica`.
//
//   order          result
//   configuration  once all members are up, they adopt the epoch and the primary serves
//   fill           a learner that still has the data is ready at once; any other is backfilled at
//                  its share of the slower disk's rate
//   discard        the replica is emptied
//   rebuild        a worker's job fills a new column at its share of the slowest of k+1 disks
//
// A write takes no time. It needs a serving primary, and all members up and in its epoch.

import Base
import Wire

final class ModelReplicas {
    typealias ChangeObserver = (_ disk: Int, _ position: Int, _ isUrgent: Bool) -> Void

    private struct Replica {
        let disk: Int32
        /// The index of the set in the disk's list.
        let position: Int32
        var isServing = false
        var epoch = Epoch.none
        var promised = Epoch.none
        var stored: UInt64 = 0
        var members: [DiskID] = []
    }
    private struct Disk {
        var isUp = false
        var used: UInt64 = 0
        var sets: [SetID] = []
        /// The configurations that cannot start before this disk does.
        var blocked: [SetConfiguration] = []
    }
    private struct Backfill {
        let source: Int
        let target: Int
        let since: Instant
        var copied: UInt64 = 0
        var isReady = false
    }
    private struct Rebuild {
        let column: SetID
        let target: Int
        let sources: [Int]
        var left: UInt64
        let completion: () -> Void
    }
    /// The start of an epoch takes two durable writes on hard disks.
    private static let epochTime = Interval.milliseconds(40)
    private static let copyStep = Interval.milliseconds(250)

    private unowned let network: CellNetwork
    /// The replicas of each set, indexed by its identifier.
    private var replicas: [[Replica]] = [[]]
    private var disks: [Disk]
    private var backfills: [SetID: Backfill] = [:]
    /// The sets whose backfill is not ready, in the order in which they began.
    private var copying: [SetID] = []
    private var rebuilds: [Rebuild] = []
    private let shape: CellShape
    private var observer: ChangeObserver = { _, _, _ in }

    /// The disks of one more host exist, but are empty and down.
    init(_ image: CellImage, on network: CellNetwork) {
        self.network = network
        shape = image.shape
        disks = Array(repeating: Disk(), count: image.shape.disks + image.shape.disksPerHost)
        replicas.reserveCapacity(image.layout.count * 2)
        for set in image.layout + image.shape.columns().joined() {
            while replicas.count < set.set.rawValue { replicas.append([]) }
            replicas.append(
                set.members.map { member in
                    let disk = CellShape.index(of: member)
                    disks[disk].sets.append(set.set)
                    disks[disk].used += Limits.setStored
                    return Replica(
                        disk: Int32(disk), position: Int32(disks[disk].sets.count - 1),
                        isServing: member == set.primary, epoch: set.epoch,
                        promised: set.epoch, stored: Limits.setStored, members: set.members)
                })
        }
        advanceBackfills()
    }

    func observe(_ observer: @escaping ChangeObserver) { self.observer = observer }

    // MARK: Disks

    func used(_ disk: Int) -> UInt64 { disks[disk].used }
    func isUp(_ disk: DiskID) -> Bool { disks[CellShape.index(of: disk)].isUp }

    func start(_ disk: Int) {
        disks[disk].isUp = true
        let blocked = disks[disk].blocked
        disks[disk].blocked = []
        network.after(Self.epochTime) { for next in blocked { self.begin(next) } }
    }

    func stop(_ disk: Int) {
        disks[disk].isUp = false
        for set in disks[disk].sets {
            let (row, column) = place(set, disk)
            replicas[row][column].isServing = false
            replicas[row][column].promised = replicas[row][column].epoch
            if backfills[set]?.source == disk { backfills[set] = nil }
        }
    }

    /// The number of sets that do not serve with all their data on `goal` running disks. It omits
    /// groups and columns.
    var degradedSets: Int {
        replicas.dropFirst().count { set in
            if shape.code != nil, set.count <= 1 { return false }
            let epoch = set.lazy.map(\.epoch).max()
            guard let primary = set.first(where: { $0.isServing && $0.epoch == epoch }) else {
                return true
            }
            return primary.members.count(where: isUp) < CellShape.goal
        }
    }

    // MARK: Writes

    /// Adds one block to every member, and to a learner that has caught up. Returns false if the
    /// write must wait.
    func writeBlock(to set: SetID) -> Bool {
        guard Int(set.rawValue) < replicas.count,
            let primary = replicas[Int(set.rawValue)].filter(\.isServing)
                .max(by: { $0.epoch < $1.epoch })
        else { return false }
        var targets = primary.members.map(CellShape.index)
        if let learner = backfills[set]?.target, replica(set, learner).stored == primary.stored {
            targets.append(learner)
        }
        guard targets.allSatisfy({ disks[$0].isUp && replica(set, $0).promised == primary.epoch })
        else { return false }
        for disk in targets {
            update(set, disk, isUrgent: false) { $0.stored += UInt64(Limits.block) }
        }
        return true
    }

    // MARK: Reports

    func count(on disk: Int) -> Int { disks[disk].sets.count }

    func report(at position: Int, on disk: Int) -> SetReport {
        let set = disks[disk].sets[position]
        let replica = replica(set, disk)
        return SetReport(
            set: set, disk: CellShape.id(ofDisk: disk), epoch: replica.epoch,
            members: replica.members, prepared: Self.records(replica.stored), hasRot: false,
            isServing: replica.isServing, stored: replica.stored,
            chunks: UInt32(replica.stored / UInt64(Limits.chunk)),
            learner: replica.isServing ? learner(of: set, filledBy: disk) : nil)
    }

    private static func records(_ bytes: UInt64) -> RecordNumber {
        RecordNumber(rawValue: bytes / UInt64(Limits.block))
    }

    private func learner(of set: SetID, filledBy disk: Int) -> LearnerProgress? {
        guard let fill = backfills[set], fill.source == disk else { return nil }
        return LearnerProgress(
            disk: CellShape.id(ofDisk: fill.target),
            durable: Self.records(replica(set, fill.target).stored), isCounted: fill.isReady,
            isReady: fill.isReady, copied: fill.copied,
            milliseconds: UInt64((network.now - fill.since).nanoseconds / 1_000_000))
    }

    // MARK: Orders

    func configure(_ views: [SetView], on disk: Int) {
        let id = CellShape.id(ofDisk: disk)
        var starting: [SetConfiguration] = []
        for view in views where view.configuration.members.contains(id) {
            let next = view.configuration
            let (row, column) = place(next.set, disk)
            guard next.epoch > replicas[row][column].promised else { continue }
            replicas[row][column].promised = next.epoch
            if replicas[row][column].isServing { update(next.set, disk) { $0.isServing = false } }
            if next.primary == id { starting.append(next) }
        }
        guard !starting.isEmpty else { return }
        network.after(Self.epochTime) { for next in starting { self.begin(next) } }
    }

    private func begin(_ next: SetConfiguration) {
        let primary = CellShape.index(of: next.primary)
        let source = replica(next.set, primary)
        guard disks[primary].isUp, source.promised == next.epoch, source.epoch < next.epoch,
            !replicas[Int(next.set.rawValue)].contains(where: { $0.epoch > next.epoch })
        else { return }
        if let absent = next.members.first(where: { !isUp($0) }) {
            return disks[CellShape.index(of: absent)].blocked.append(next)
        }
        backfills[next.set] = nil
        for member in next.members {
            update(next.set, CellShape.index(of: member)) { replica in
                if replica.stored != source.stored {
                    network.meter.fail("disk \(member) joins set \(next.set) without its data")
                }
                replica.epoch = next.epoch
                replica.promised = max(replica.promised, next.epoch)
                replica.members = next.members
                replica.isServing = member == next.primary && replica.promised == next.epoch
            }
        }
    }

    func fill(_ order: FillOrder, on disk: Int) {
        let target = CellShape.index(of: order.learner.disk)
        let source = replica(order.set, disk)
        let current = backfills[order.set]
        guard source.isServing, source.epoch == order.epoch, disks[target].isUp,
            !source.members.contains(order.learner.disk), current?.target != target,
            current?.isReady != true
        else { return }
        update(order.set, target) { learner in
            // A learner that is far behind starts over, unless it began in this epoch.
            let logged = UInt64(Limits.preparedRecords * Limits.block)
            if learner.stored + logged < source.stored, learner.epoch < source.epoch {
                learner.stored = 0
                network.meter.addWholeCopy()
            }
            (learner.epoch, learner.promised) = (source.epoch, source.epoch)
            (learner.members, learner.isServing) = (source.members, false)
        }
        let isCurrent = replica(order.set, target).stored == source.stored
        backfills[order.set] = Backfill(source: disk, target: target, since: network.now)
        noteChange(order.set, disk, isUrgent: false)
        if isCurrent {
            return network.after(Self.epochTime) { self.finishBackfill(order.set, to: target) }
        }
        if !copying.contains(order.set) { copying.append(order.set) }
    }

    /// Writes the first missing shard of a stripe.
    func rebuild(_ old: Stripe, as new: Stripe, completion: @escaping () -> Void) {
        func home(_ column: SetID) -> Int { Int(replicas[Int(column.rawValue)][0].disk) }
        guard let column = new.columns.first(where: { !old.columns.contains($0) }) else { return }
        let sources = old.columns.map(home).filter { disks[$0].isUp }.prefix(old.code.data)
        rebuilds.append(
            Rebuild(
                column: column, target: home(column), sources: Array(sources),
                left: Limits.setStored / UInt64(shape.stripes), completion: completion))
    }

    private func advanceRebuilds(budget: UInt64, shares: [UInt64]) {
        for var job in exchange(&rebuilds, with: []) {
            let busiest = job.sources.reduce(shares[job.target]) { max($0, shares[$1]) }
            let bytes = min(job.left, budget / busiest)
            update(job.column, job.target, isUrgent: false) { $0.stored += bytes }
            network.meter.addCopied(bytes)
            job.left -= bytes
            if job.left > 0 { rebuilds.append(job) } else { job.completion() }
        }
    }

    private func finishBackfill(_ set: SetID, to target: Int) {
        guard let fill = backfills[set], fill.target == target else { return }
        backfills[set]?.isReady = true
        noteChange(set, fill.source, isUrgent: true)
    }

    private func advanceBackfills() {
        network.after(Self.copyStep) { self.advanceBackfills() }
        copying.removeAll { backfills[$0]?.isReady != false }
        let running = copying.map { (set: $0, fill: backfills[$0]!) }
            .filter { disks[$0.fill.target].isUp }
        guard !running.isEmpty || !rebuilds.isEmpty else { return }
        var shares = [UInt64](repeating: 0, count: disks.count)
        for (_, fill) in running {
            shares[fill.source] += 1
            shares[fill.target] += 1
        }
        for job in rebuilds { for disk in job.sources + [job.target] { shares[disk] += 1 } }
        let budget = shape.diskRate * UInt64(Self.copyStep.nanoseconds) / 1_000_000_000
        advanceRebuilds(budget: budget, shares: shares)
        for (set, fill) in running {
            let missing = replica(set, fill.source).stored - replica(set, fill.target).stored
            let bytes = min(missing, budget / max(shares[fill.source], shares[fill.target]))
            update(set, fill.target, isUrgent: false) { $0.stored += bytes }
            backfills[set]?.copied += bytes
            network.meter.addCopied(bytes)
            noteChange(set, fill.source, isUrgent: false)
            if bytes == missing { finishBackfill(set, to: fill.target) }
        }
    }

    func discard(_ next: SetConfiguration, on disk: Int) {
        guard !next.members.contains(CellShape.id(ofDisk: disk)),
            next.epoch > replica(next.set, disk).epoch
        else { return }
        update(next.set, disk) { replica in
            (replica.epoch, replica.promised) = (next.epoch, next.epoch)
            (replica.members, replica.isServing, replica.stored) = (next.members, false, 0)
        }
    }

    // MARK: The table

    /// The position of a replica in `replicas`. A disk that has none gets an empty one.
    private func place(_ set: SetID, _ disk: Int) -> (row: Int, column: Int) {
        let row = Int(set.rawValue)
        while replicas.count <= row { replicas.append([]) }
        if let column = replicas[row].firstIndex(where: { $0.disk == disk }) {
            return (row, column)
        }
        replicas[row].append(Replica(disk: Int32(disk), position: Int32(disks[disk].sets.count)))
        disks[disk].sets.append(set)
        return (row, replicas[row].count - 1)
    }

    private func replica(_ set: SetID, _ disk: Int) -> Replica {
        let (row, column) = place(set, disk)
        return replicas[row][column]
    }

    private func noteChange(_ set: SetID, _ disk: Int, isUrgent: Bool) {
        observer(disk, Int(replica(set, disk).position), isUrgent)
    }

    private func update(
        _ set: SetID, _ disk: Int, isUrgent: Bool = true, _ change: (inout Replica) -> Void
    ) {
        let (row, column) = place(set, disk)
        let before = replicas[row][column].stored
        change(&replicas[row][column])
        disks[disk].used = disks[disk].used - before + replicas[row][column].stored
        observer(disk, Int(replicas[row][column].position), isUrgent)
    }
}
