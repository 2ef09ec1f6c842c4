// Chooses replica sets for new archive chunks, and checks the health of the sets already in use.

import Base
import Consensus
import FileTree
import MasterState
import Supervisor
import Wire

/// The inputs of one step of the archiver.
struct ArchiveContext {
    let metadata: MasterState
    let paxos: PaxosNode
    let masters: KnownMasters
    let cluster: LiveCluster
    let versions: [Peer: UInt16]
    /// The cell's goal, and the highest goal of the cell or a volume.
    let goal: (cell: Redundancy, highest: Redundancy)
    /// The slot of this master's newest checkpoint.
    let checkpoint: Slot
    let logTime: Timestamp
    let now: Instant

    func server(of disk: DiskID) -> ServerRecord? {
        metadata.cluster.disk(disk).flatMap { metadata.cluster.server($0.server) }
    }

    fileprivate func isFull(_ disk: DiskID) -> Bool {
        metadata.cluster.disk(disk).map(cluster.servers.refusesData) ?? false
    }
}

struct ArchivePlacement: Sendable {
    /// The archive may use 1/50 of a full disk, which is less than half of the disk's reserve.
    private static let reserveShare: UInt64 = 50
    /// A set with this many chunks gets no more while another set is as good.
    private static let chunksPerSet = 16
    /// `choose` stops after comparing this many sets with enough replicas and no recent failure.
    private static let comparedSets = 128
    /// A set counts as lost when it has not served for this long. A primary that failed to answer
    /// is avoided for the same time.
    private static let outage = Interval.seconds(30)

    /// The *loans*: the bytes that each chunk has written to the reserve of full disks.
    private var borrowed: [ChunkID: UInt64] = [:]
    private var failures: [(primary: DiskID, time: Instant)] = []

    var loans: [ArchiveLoan] {
        borrowed.map { ArchiveLoan(chunk: $0.key, bytes: $0.value) }.sorted { $0.chunk < $1.chunk }
    }

    /// Loads the reserve usage that earlier leaders logged, and drops that of deleted chunks.
    mutating func followLoans(of state: ArchiveState) {
        for loan in state.loans where borrowed[loan.chunk] == nil {
            borrowed[loan.chunk] = loan.bytes
        }
        guard !borrowed.isEmpty else { return }
        let live = Set(state.chunks.map(\.id))
        borrowed = borrowed.filter { live.contains($0.key) }
    }

    /// The configuration of a set, if the set can store this many bytes now.
    func writable(_ id: SetID, bytes: Int, _ cell: ArchiveContext) -> SetConfiguration? {
        guard let set = cell.cluster.configuration(ofServing: id), !isLost(id, cell) else {
            return nil
        }
        let accepts = set.members.allSatisfy { disk in
            cell.server(of: disk).flatMap { cell.versions[.server($0.id)] } != nil
                && (!cell.isFull(disk) || mayBorrow(bytes, on: disk, cell))
        }
        return accepts && set.acceptsWrites ? set : nil
    }

    /// Whether the archive may use this much of a full disk's reserve. Deletions and the cleaner
    /// need the rest of that reserve (A3).
    private func mayBorrow(_ bytes: Int, on disk: DiskID, _ cell: ArchiveContext) -> Bool {
        let cluster = cell.metadata.cluster
        var total = UInt64(bytes)
        for chunk in cell.metadata.archive.chunks {
            guard let bytes = borrowed[chunk.id] else { continue }
            if cluster.set(chunk.set)?.configuration.members.contains(disk) == true {
                total += bytes
            }
        }
        return total <= (cluster.disk(disk)?.capacity ?? 0) / Self.reserveShare
    }

    /// The best set for a new chunk; nil if none can store this many bytes.
    func choose(bytes: Int = 0, _ cell: ArchiveContext) -> SetConfiguration? {
        let used = cell.metadata.archive.chunks.map(\.set)
        let counts = Dictionary(used.map { ($0, 1) }, uniquingKeysWith: +)
        let hosts = cell.masters.membership.members.map(\.address)
        var best: (set: SetConfiguration, cost: [Int])?
        var compared = 0
        // Sets already in use win ties, because fewer sets mean less exposure to failures.
        for id in Set(used).sorted() + cell.cluster.openSets where compared < Self.comparedSets {
            guard let set = writable(id, bytes: bytes, cell) else { continue }
            let cost = [
                failures.count { $0.primary == set.primary && cell.now - $0.time < Self.outage },
                cell.goal.highest.missing(set.goal(or: cell.goal.cell).members),
                cell.goal.highest.missing(set.members.count),
                set.members.count(where: cell.isFull),
                set.members.count { disk in
                    cell.server(of: disk).map { hosts.contains(where: $0.address.sharesHost) }
                        ?? false
                }, counts[id, default: 0] / Self.chunksPerSet,
            ]
            if cost.starts(with: [0, 0, 0]) { compared += 1 }
            if best.map({ cost.lexicographicallyPrecedes($0.cost) }) ?? true { best = (set, cost) }
        }
        return best?.set
    }

    mutating func noteWrite(of bytes: Int, to chunk: ArchiveChunk, _ cell: ArchiveContext) {
        let members = cell.metadata.cluster.set(chunk.set)?.configuration.members ?? []
        guard members.contains(where: cell.isFull) else { return }
        borrowed[chunk.id, default: 0] += UInt64(bytes)
    }

    mutating func noteFailure(of set: SetID, _ cell: ArchiveContext) {
        guard let primary = cell.metadata.cluster.set(set)?.configuration.primary else { return }
        failures.removeAll { cell.now - $0.time >= Self.outage }
        failures.append((primary, cell.now))
    }

    /// Whether one of the chunks may be unreadable.
    func isLost(_ chunks: [ArchiveChunk], _ cell: ArchiveContext) -> Bool {
        chunks.contains { isLost($0.set, cell) }
    }

    /// Whether one of the chunks could be stored in a set with a higher replication goal.
    func isWeak(_ chunks: [ArchiveChunk], _ cell: ArchiveContext) -> Bool {
        let goals = chunks.compactMap {
            cell.metadata.cluster.set($0.set)?.configuration.goal(or: cell.goal.cell)
        }
        guard let lowest = goals.min(), lowest < cell.goal.highest else { return false }
        return choose(cell)?.goal(or: cell.goal.cell) ?? 0 > lowest
    }

    private func isLost(_ set: SetID, _ cell: ArchiveContext) -> Bool {
        cell.cluster.mayBeLost(set, after: Self.outage, now: cell.now)
    }
}
