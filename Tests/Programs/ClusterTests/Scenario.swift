// Fault scenarios with real processes: their selection, their cell and workload, and the checks
// that end each of them.
//
// tools/test finds each scenario by its call of `isChosen`, and names it in MARTLET_SCENARIOS.
// MARTLET_ALL selects the long form of a test. MARTLET_OLDER lists the commits from which the
// rolling upgrade starts.

import Base
import Glibc
import Testing

struct Scenario {
    /// Scales the latency bounds, because twelve processes may share two cores.
    static let slowness = 2.5
    /// Whether tests run at full length.
    static let isFull = getenv("MARTLET_ALL") != nil
    static let older = list("MARTLET_OLDER")

    static func isChosen(_ name: String) -> Bool { list("MARTLET_SCENARIOS").contains(name) }

    private static func list(_ variable: String) -> [String] {
        (getenv(variable).map { String(cString: $0) } ?? "").split(separator: ",").map(String.init)
    }

    let cell: Cell
    let workload: Workload
    var writing: String { cell.mount }
    private let name: String
    /// Servers that were removed from the cell, and don't come back.
    var isShrunk = false
    /// Members whose disk was made to fail, so that they stopped.
    var halted: Set<String> = []

    /// A cell with two mounts under workload W, then `body`, then the common end.
    static func run(
        _ name: String, servers: Int = 4, options: [String] = [], pause: Int = 200_000,
        isStorm: Bool = false, program: String = Cell.program,
        _ body: (inout Scenario) throws -> Void
    ) throws {
        let all = ["--chunkservers", "\(servers)"] + options
        try Cell.with(all, repairDelay: 10, program: program) { cell in
            try run(name, cell, pause: pause, isStorm: isStorm, body)
        }
    }

    /// The same on a network.
    static func runOnHosts(
        _ name: String, masters: Int = 3, servers: Int = 4, pause: Int = 200_000,
        isStorm: Bool = false, _ body: (inout Scenario, Network) throws -> Void
    ) throws {
        if let lack = Network.lack { try Test.cancel("\(name): \(lack)") }
        try Cell.withHosts(masters: masters, servers: servers) { cell, network in
            try run(name, cell, pause: pause, isStorm: isStorm) { try body(&$0, network) }
        }
    }

    private static func run(
        _ name: String, _ cell: Cell, pause: Int, isStorm: Bool,
        _ body: (inout Scenario) throws -> Void
    ) throws {
        let reading = cell.folder + "/mnt2"
        try cell.mount(reading, on: "client-2", options: ["-o", "cache=1MiB"])
        let workload = try Workload(
            writing: cell.mount, reading: reading, pause: pause, isStorm: isStorm)
        var scenario = Scenario(cell: cell, workload: workload, name: name)
        try body(&scenario)
        try scenario.finish()
    }

    /// Members of the set of the file that is being written.
    func place() throws -> Cell.Place { try cell.place(of: "/written") }

    /// Waits until the file has so many copies, none of them on servers of `without`.
    func copies(_ count: Int, without: Set<String> = [], limit: Double) throws {
        try eventually("\(count) copies without \(without.sorted())", limit: limit) {
            let place = try place()
            return place.backups.count + 1 == count
                && without.isDisjoint(with: place.backups + [place.primary])
        }
    }

    /// Checks the longest calls against the bounds, and resets them.
    func expectStalls(
        write: Double, read: Double, _ location: SourceLocation = #_sourceLocation
    ) throws {
        let stalls = try workload.stalls()
        print(
            "    \(name): longest write \(seconds(stalls.write)), read \(seconds(stalls.read))")
        #expect(stalls.write <= write * Self.slowness, sourceLocation: location)
        #expect(stalls.read <= read * Self.slowness, sourceLocation: location)
        workload.resetStalls()
    }

    /// All that was synced is there, all copies are there and the same, nothing has leaked, and
    /// nothing has died that the test did not kill.
    private func finish() throws {
        try workload.end(limit: 60)
        for member in cell.members where !cell.killed.contains(member) {
            let pid = try cell.pid(member)
            #expect(!Cell.startTime(pid).isEmpty, "\(name): \(member) has died")
        }
        if !isShrunk { try cell.up() }
        for member in cell.members where !halted.contains(member) {
            let log = readText("\(cell.path)/\(member)/log")
            let crash = log.split(separator: "\n").first {
                $0.contains("halted") || $0.contains("Fatal error") || $0.contains("Crash")
            }
            #expect(crash == nil, "\(name): \(member)")
        }
        try cell.awaitCleanCheck(limit: 60 * Self.slowness)
        try workload.compare()
        try cell.martlet("verify", "/")
        try Running(["rm", "-r"] + names(in: writing).map { writing + "/" + $0 }).succeed()
        try eventually("nothing is stored any more", limit: 60) {
            number("stored", in: try cell.martlet("status", "--json").output.tail) == 0
        }
    }
}

extension String {
    /// What comes after the lists of members in the output of status.
    fileprivate var tail: Substring {
        firstRange(of: "\"sessions\"").map { self[$0.lowerBound...] } ?? self[...]
    }
}

/// A time in words.
func seconds(_ time: Double) -> String {
    let hundredths = Int((time * 100).rounded())
    return "\(hundredths / 100).\(hundredths % 100 < 10 ? "0" : "")\(hundredths % 100) s"
}
