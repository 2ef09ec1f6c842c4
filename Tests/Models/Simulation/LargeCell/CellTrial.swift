// The events that `bench cell` measures, and whose work `CellModelTests` counts.

package import Base
import Wire

/// Something that happens to a healthy cell.
package enum CellTrialEvent: String, CaseIterable, Sendable {
    /// All disks are idle.
    case rest
    /// All disks report as often as those that serve clients.
    case busy
    /// A scheduled snapshot of every volume falls due, and is removed again.
    case snapshots
    /// All masters write a checkpoint.
    case checkpoint
    /// A host is down under maintenance for longer than the repair delay.
    case restart
    /// The leader is killed while clients are active.
    case leaderChange = "leader-change"
    /// All masters and disks lose power.
    case powerCut = "power-cut"
    case diskLoss = "disk-loss"
    case hostLoss = "host-loss"
    case newHost = "new-host"

    /// Any further election is caused by load.
    package var expectedElections: Int { self == .leaderChange || self == .powerCut ? 1 : 0 }
}

/// What one event cost.
package struct CellResult: Sendable {
    package let reading: CellReading
    /// The time until the cell was healthy or balanced: from the fault, or from the start of the
    /// last disk that returned. For snapshots and checkpoints, their duration. Nil at rest.
    package let recovery: Interval?
    /// The rate in bytes per second from which `recovery` was extrapolated; nil if it was not.
    package let extrapolatedRate: UInt64?
}

/// Runs events on a modelled cell. After a lasting change, the next event gets a new cell.
package final class CellTrial {
    /// Longer than a disk takes to become idle.
    private static let restTime = Interval.seconds(6)
    private static let downTime = Limits.repairDelay + .seconds(10)
    /// The disks of a starting host become ready one by one during this time.
    private static let startSpread = Interval.seconds(10)

    private let image: CellImage
    private let options: CellOptions
    private var healthyCell: ModelCell?

    package init(_ shape: CellShape, options: CellOptions = CellOptions()) throws(CellFailure) {
        image = try CellImage(shape)
        self.options = options
    }

    private func prepareCell() throws(CellFailure) -> ModelCell {
        let cell: ModelCell
        if let healthyCell { cell = healthyCell } else { cell = try .init(image, options: options) }
        healthyCell = cell
        cell.network.meter.restart(at: cell.now)
        return cell
    }

    /// Replays the requests of a command. The length of the reading is its response time.
    package func run(_ command: CellCommand) throws(CellFailure) -> CellReading {
        let cell = try prepareCell()
        try cell.run(command)
        return cell.network.meter.reading(at: cell.now)
    }

    package func run(_ event: CellTrialEvent) throws(CellFailure) -> CellResult {
        let cell = try prepareCell()
        let host = cell.shape.disks(of: 0)
        healthyCell = nil
        var recovery: Interval?
        switch event {
        case .rest, .busy: try observe(cell, isBusy: event == .busy)
        case .snapshots: recovery = try cell.cycleSnapshots()
        case .checkpoint: recovery = try writeCheckpoint(of: cell)
        case .restart: recovery = try restart(host, of: cell)
        case .leaderChange: recovery = try changeLeader(of: cell)
        case .powerCut: recovery = try cutPower(of: cell)
        case .diskLoss: return try lose(host.prefix(1), of: cell)
        case .hostLoss: return try lose(host, of: cell)
        case .newHost: return try addHost(to: cell)
        }
        healthyCell = cell
        let reading = cell.network.meter.reading(at: cell.now)
        return CellResult(reading: reading, recovery: recovery, extrapolatedRate: nil)
    }

    private func observe(_ cell: ModelCell, isBusy: Bool) throws(CellFailure) {
        for disk in cell.disks { disk.setBusy(isBusy) }
        try cell.network.run(for: isBusy ? .seconds(1) : Self.restTime)
        cell.network.meter.restart(at: cell.now)
        try cell.network.run(for: Self.restTime)
        for disk in cell.disks { disk.setBusy(false) }
    }

    private func writeCheckpoint(of cell: ModelCell) throws(CellFailure) -> Interval {
        guard let leader = cell.leader else { throw CellFailure("the cell has no leader") }
        let began = cell.now
        let reply = try cell.ask(.admin(.checkpoint(since: leader.applied.next)))
        guard case .checkpoint = reply else { throw CellFailure("the checkpoint is \(reply)") }
        return cell.now - began
    }

    private func recoveryTime(of cell: ModelCell) throws(CellFailure) -> Interval {
        let began = cell.now
        try cell.waitUntilHealthy()
        return cell.now - began
    }

    private func restart(_ host: Range<Int>, of cell: ModelCell) throws(CellFailure) -> Interval {
        func maintenance(seconds: UInt32) -> Operation {
            .together(cell.disks[host].map { .rest($0.server, seconds: seconds) }, isForced: false)
        }
        try cell.operate(maintenance(seconds: 1_800))
        for disk in cell.disks[host] { disk.stop(losingPower: false) }
        cell.start(host, after: Self.downTime, within: Self.startSpread)
        try cell.network.run(for: Self.downTime + Self.startSpread)
        let recovery = try recoveryTime(of: cell)
        try cell.operate(maintenance(seconds: 0))
        return recovery
    }

    private func changeLeader(of cell: ModelCell) throws(CellFailure) -> Interval {
        let clients = try cell.addClients(max(0, options.clients - options.writers - 1))
        try cell.network.run(for: .seconds(2))
        guard let leader = cell.leader else { throw CellFailure("the cell has no leader") }
        cell.network.meter.restart(at: cell.now)
        let began = cell.now
        leader.stop(losingPower: false)
        let recovery = try recoveryTime(of: cell)
        leader.start()
        // A session that was not renewed expires within a term, and its client then notices.
        try cell.network.run(for: began + Limits.sessionTerm + .seconds(5) - cell.now)
        for client in clients { client.stop() }
        try cell.network.run(for: .seconds(2))
        return recovery
    }

    private func cutPower(of cell: ModelCell) throws(CellFailure) -> Interval {
        for disk in cell.disks { disk.stop(losingPower: true) }
        for master in cell.masters { master.stop(losingPower: true) }
        for master in cell.masters { master.start() }
        cell.start(0..<cell.shape.disks, after: .seconds(5), within: Self.startSpread)
        try cell.network.run(for: .seconds(5) + Self.startSpread)
        return try recoveryTime(of: cell)
    }

    private func lose(_ disks: Range<Int>, of cell: ModelCell) throws(CellFailure) -> CellResult {
        let bytes = disks.reduce(0) { $0 + cell.replicas.used($1) }
        for disk in cell.disks[disks] { disk.stop(losingPower: true) }
        try cell.network.run(for: Limits.repairDelay)
        return try watchCopies(of: bytes, in: cell, isDone: cell.isHealthy) {
            cell.network.meter.reading(at: cell.now).copiedBytes
        }
    }

    /// The new host is filled once its disks are within the balancing threshold of the others.
    private func addHost(to cell: ModelCell) throws(CellFailure) -> CellResult {
        let shape = cell.shape
        let host = shape.disks(of: shape.hosts)
        let threshold = shape.diskCapacity / 100 * UInt64(Limits.balancePercent)
        let perDisk = shape.bytesPerDisk - threshold
        let bytes = perDisk * UInt64(shape.disks) / UInt64(shape.hosts + 1)
        func stored() -> UInt64 { host.reduce(0) { $0 + cell.replicas.used($1) } }
        cell.start(host, after: .zero, within: Self.startSpread)
        try cell.wait("move to the new host") {
            cell.network.meter.reading(at: cell.now).copiedBytes > 0
        }
        return try watchCopies(of: bytes, in: cell, isDone: { stored() >= bytes }, progress: stored)
    }

    /// Simulates copies for at most `options.window`, and extrapolates the rest at their mean rate.
    private func watchCopies(
        of bytes: UInt64, in cell: ModelCell, isDone: () throws(CellFailure) -> Bool,
        progress: () -> UInt64
    ) throws(CellFailure) -> CellResult {
        let (began, before) = (cell.now, progress())
        while cell.now - began < options.window {
            if try isDone() {
                let reading = cell.network.meter.reading(at: cell.now)
                return CellResult(reading: reading, recovery: reading.length, extrapolatedRate: nil)
            }
            try cell.network.run(for: .seconds(1))
        }
        let rate = (progress() - before) / UInt64((cell.now - began).wholeSeconds)
        guard rate > 0 else { throw CellFailure("nothing was copied") }
        let reading = cell.network.meter.reading(at: cell.now)
        let left = Interval.seconds(Int64((bytes - min(bytes, progress())) / rate))
        return CellResult(reading: reading, recovery: reading.length + left, extrapolatedRate: rate)
    }
}
