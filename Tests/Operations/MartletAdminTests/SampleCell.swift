// A small cell for reports: one master, four chunk servers, and one set on the first three.

import Base
import MartletAdmin
import MartletKit
import Wire

struct SampleCell {
    var down: Set<UInt64> = []
    var members: [UInt64] = [1, 2, 3]
    /// The set's fixed goal; 0 for the cell's goal.
    var goal: UInt8 = 0
    var task: TaskStatus?
    var facts = CellFacts()
    var serverCount: UInt64 = 4
    /// The servers whose disks are full.
    var full: Set<UInt64> = []
    /// The file system of each disk, on its own host.
    var space = DiskSpace()
    /// Servers that have the name and the address of another one.
    var places: [UInt64: UInt64] = [:]

    static var lostRange: LostRange {
        var range = LostRange(
            of: InodeID(rawValue: 5), in: SetID(rawValue: 7), offset: 0, length: 10, .lost)
        range.path = Array("/lost".utf8)
        return range
    }

    static func address(_ number: UInt64) -> PeerAddress {
        PeerAddress(network: "host-\(number):7421", socket: "", machine: "host-\(number)")
    }

    /// Server N has disk 100 + N.
    func server(_ number: UInt64) -> ServerStatus {
        let stored: UInt64 = members.contains(number) ? 1 << 30 : 0
        let disk = DiskReport(
            disk: DiskID(rawValue: 100 + number), incarnation: Incarnation(rawValue: 1),
            capacity: 1 << 40, used: full.contains(number) ? 1 << 40 : stored, stored: stored,
            logical: 2 * stored, recentBytes: 0, hasFailed: false, space: space)
        return ServerStatus(
            id: ServerID(rawValue: 200 + number), name: "server-\(places[number] ?? number)",
            rack: "",
            address: Self.address(places[number] ?? number), isUp: !down.contains(number),
            disks: [disk])
    }

    var set: SetStatus {
        let disks = members.map { DiskID(rawValue: 100 + $0) }
        let epoch = Epoch(rawValue: 1)
        let copies = disks.map {
            CopyStatus(
                disk: $0, epoch: epoch, prepared: RecordNumber(rawValue: 9), stored: 1 << 30,
                chunks: 16, hasRot: false, wasMember: true)
        }
        var configuration = SetConfiguration(
            set: SetID(rawValue: 7), epoch: epoch, primary: disks[0], members: disks, minMembers: 2)
        configuration.goal = goal
        return SetStatus(
            configuration: configuration,
            isFull: false, isServing: true, isFrozen: false, keepsTrash: false, idle: 0, held: nil,
            chunks: 16, copies: copies, task: task)
    }

    var overview: CellOverview { overview(.all([set])) }

    func overview(_ sets: CellOverview.Sets) -> CellOverview {
        let slot = Slot(rawValue: 10)
        let master = MasterStatus(
            id: MasterID(rawValue: 1), address: Self.address(9), isLeader: true, isUp: true,
            hasRot: false, isVoter: true, isStranger: false, durable: slot, chosen: slot,
            checkpoint: slot, firstKept: slot)
        let short: UInt64 = members.count < 3 ? 1 : 0
        let waiting: UInt64 = members.allSatisfy { down.contains($0) } ? 1 : 0
        let status = CellStatus(
            cell: CellID(high: 1, low: 2), goal: 3, configuration: 1, round: 1, chosen: slot,
            applied: slot, masters: [master], servers: (1...serverCount).map(server),
            sets: SetCounts(
                total: 1, healthy: 1 - max(short, waiting), waiting: waiting, underReplicated: short
            ),
            files: 1, directories: 1, sessions: 0, fileBytes: 2 << 30)
        let operations = CellOperations(
            draining: [], rebalance: nil, unknownSets: [], repairBytes: short << 30,
            copyRate: short << 26)
        return CellOverview(
            status: status, sets: sets, operations: operations, facts: facts,
            diagnostics: CellDiagnostics())
    }
}

/// A leader that reports must not query, because their overview has every set.
struct UnaskedLeader: SetSource {
    func reply(to query: CellQuery, _ what: String) throws(MartletError) -> CellReply {
        throw MartletError(.failed, "\(what) was requested although all sets are known")
    }
    func map(after last: SetID) throws(MartletError) -> SetMap {
        throw MartletError(.failed, "the map was requested twice")
    }
}
