// Scenario "costs": real clients repeat common operations in a cell without faults. The cell has
// three masters and three chunk servers, with the timers of production.
//
//  check    what holds
//  costs    no operation needs more turns, requests, messages or syncs than its bound, or
//           makes its caller wait for more round trips (RoundTrips.swift)
//
// The counts include what timers cause meanwhile. To print them:
//
//     tools/run simulate --scenario costs --seed 0 --trace | grep ' cost of '

import Base
import Client
import ClientData
import ClientSessions
import LogStore
import Node
import Wire

final class CostsScenario: StoryScenario, Scenario, @unchecked Sendable {
    private enum Operation: CaseIterable {
        case idleSecond, query, sharedCreate, createWithData, syncedAppend, pacedAppend
        case uncachedRead, coldRead, lockAndUnlock

        var repetitions: Int { self == .idleSecond ? 20 : self == .coldRead ? 3 : 100 }

        /// Upper bounds for all repetitions together, in the order of `Count`. They leave room for
        /// the differences between seeds. Lower them when an operation becomes cheaper.
        var bounds: [Int] {
            switch self {
            case .idleSecond: [1_880, 390, 100, 1_480, 160]
            case .query: [150, 30, 110, 40, 10]
            case .sharedCreate: [1_100, 30, 370, 530, 380]
            case .createWithData: [890, 890, 210, 890, 630]
            case .syncedAppend: [60, 910, 110, 490, 340]
            case .pacedAppend: [910, 1_330, 185, 1_200, 520]
            case .uncachedRead: [50, 300, 110, 50, 10]
            case .coldRead: [950, 410, 55, 960, 85]
            case .lockAndUnlock: [1_670, 40, 210, 880, 620]
            }
        }
    }

    /// Each count is a sum over all processes. Messages are those between servers.
    private enum Count: CaseIterable {
        case masterTurns, chunkServerTurns, requests, messages, syncs
    }

    private static let page = 4_096

    private var counts: [Count: Int] = [:]
    private var messages: [FrameKind: Int] = [:]
    private var rows: [String] = []
    private var excesses: [String] = []
    private var directory = InodeID.root
    private var handles: [OpenFile] = []
    /// The time of as many queries as RoundTrips.swift repeats each step.
    var roundTrip = Interval.zero

    init(random: inout SeededRandom) {
        super.init(title: "costs", masters: 3, random: &random) { sizes in
            (sizes.segment, sizes.checkpoint) = (8 << 20, 1 << 30)
            (sizes.repairDelay, sizes.trashTime) = (.seconds(600), .seconds(600))
            sizes.cleaner = CleanerConfiguration()
            sizes.alternatesRounds = false
        }
        world.network.nature.spikes = 0
    }

    func run() {
        defer { end() }
        // Sessions that are older than the leadership would delay delegations (K13).
        begin(connectingAfter: .seconds(2))
        measureNames()
        measureData()
        measureLocks()
        for (program, file) in zip([writer, observer], handles) {
            perform(program) { $0.files.release(file) }
        }
        wait(.seconds(10))
        measure(.idleSecond) { wait(.seconds(Int64(Operation.idleSecond.repetitions))) }
        measureColdReads()
        let table = ["counts of \(Count.allCases.map { "\($0)" })"] + rows
        expect(excesses.isEmpty, "costs", (excesses + table).joined(separator: "\n  "))
        measureRoundTrips()
    }

    // MARK: Operations

    private func measureNames() {
        perform(writer) { [self] program in
            directory = try program.makeDirectory(0, in: .root)
            try program.put(1, in: .root)
            try program.files.syncAll()
        }
        measure(.query, by: [writer]) { program, _ in _ = try program.files.statistics() }
        measure(.sharedCreate, by: [writer, observer]) { [self] program, number in
            // The kernel looks a name up before it creates the file.
            expect(try program.get(number, in: directory) == nil, "errors", "a new name exists")
            let file = try program.open(number, in: directory)
            defer { program.files.release(file) }
            try program.files.close(file, by: 0)
        }
        // The root directory is never delegated.
        measure(.createWithData, by: [writer]) { program, number in
            try program.put(10 + number, Program.content(number, length: Self.page), in: .root)
        }
    }

    private func measureData() {
        @Sendable func append(_ program: Program, _ number: Int) throws {
            let bytes = Program.content(number, length: Self.page)
            try program.write(bytes, to: handles[0], at: number * Self.page)
            try program.files.sync(handles[0])
        }
        perform(writer) { [self] in handles.append(try $0.open(2, in: .root)) }
        measure(.syncedAppend, by: [writer], append)
        // The pauses reveal work that the servers start soon after a write, such as synced marks.
        measure(.pacedAppend, by: [writer]) { program, number in
            try append(program, Operation.syncedAppend.repetitions + number)
            program.sleep(.milliseconds(50))
        }
        perform(writer) { [self] in try $0.files.close(handles[0], by: 0) }
        perform(observer) { [self] program in
            handles.append(
                try program.files.open(handles[0].inode, options: OpenOptions(read: true)).0)
        }
        measure(.uncachedRead, by: [observer]) { [self] in try read(page: $1, by: $0) }
    }

    private func read(page number: Int, by program: Program) throws {
        let pages = Operation.syncedAppend.repetitions + Operation.pacedAppend.repetitions
        // A read at the start of the file would trigger read-ahead.
        let index = (number + 1) * 73 % pages
        var bytes = [UInt8](repeating: 0, count: Self.page)
        _ = try bytes.withUnsafeMutableBytes {
            try program.files.read(
                handles[1], at: UInt64(index * Self.page), into: $0, isDirect: true)
        }
        expect(bytes == Program.content(index, length: Self.page), "errors", "wrong content")
    }

    /// The primary's read lease has lapsed before each of these reads.
    private func measureColdReads() {
        perform(observer) { [self] program in
            let options = OpenOptions(read: true)
            handles[1] = try program.files.open(handles[0].inode, options: options).0
        }
        wait(.seconds(3))
        measure(.coldRead, by: [observer]) { [self] program, number in
            try read(page: number, by: program)
            program.sleep(.seconds(3))
        }
        // The lease takes a request to each backup and its answer. Timers hide these in the sum.
        let (count, bound) = (messages[.replication] ?? 0, 4 * Operation.coldRead.repetitions)
        if count > bound { excesses.append("coldRead: \(count) lease messages > \(bound)") }
    }

    private func measureLocks() {
        measure(.lockAndUnlock, by: [writer]) { [self] program, _ in
            let file = handles[0]
            let range = FileLock(inode: file.inode, flavour: .posix, owner: 1, first: 0, last: 0)
            try program.lock(range, file)
            try program.files.unlock(range, Cancellation())
        }
    }

    // MARK: Counting

    /// Divides the repetitions among programs that run concurrently.
    private func measure(
        _ operation: Operation, by programs: [Program],
        _ step: @escaping @Sendable (Program, Int) throws -> Void
    ) {
        measure(operation) {
            for (first, program) in programs.enumerated() {
                start(program) { program in
                    for number in 0..<operation.repetitions where number % programs.count == first {
                        try step(program, number)
                    }
                }
            }
            programs.forEach(finish)
        }
    }

    private func measure(_ operation: Operation, _ body: () -> Void) {
        wait(Self.second)
        guard world.failure == nil else { return }
        (counts, messages, writer.process.sent, observer.process.sent) = ([:], [:], [:], [:])
        let syncsBefore = syncs
        body()
        let requests = writer.process.sent.merging(observer.process.sent, uniquingKeysWith: +)
        counts[.requests] = requests.values.reduce(0, +)
        counts[.messages] = messages.values.reduce(0, +)
        counts[.syncs] = syncs - syncsBefore

        let found = Count.allCases.map { counts[$0] ?? 0 }
        for (index, bound) in operation.bounds.enumerated() where found[index] > bound {
            excesses.append("\(operation): \(found[index]) \(Count.allCases[index]) > \(bound)")
        }
        let kinds = [requests.map { "\($0) \($1)" }, messages.map { "\($0) \($1)" }]
        let details = kinds.map { $0.sorted().joined(separator: ", ") }.joined(separator: "; ")
        let row = "cost of \(operation.repetitions) × \(operation): \(found) (\(details))"
        rows.append(row)
        world.say(row)
    }

    private var syncs: Int { world.nodes.reduce(0) { $0 + $1.disk.syncs } }

    override func stepped(_ node: SimNode) {
        counts[node.place < masters ? .masterTurns : .chunkServerTurns, default: 0] += 1
    }

    override func sends(_ node: SimNode, _ frame: Frame, to peer: Peer) {
        if case .client = peer { return }
        messages[frame.kind, default: 0] += 1
    }
}
