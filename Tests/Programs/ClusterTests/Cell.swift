// A real cell of a test: real processes in a folder of its own, ended and removed with the test,
// however that ends.
//
// Invariants:
//  1. The folder names the test process (id and start time); the next run ends what a dead one
//     left, and nothing else.
//  2. Every wait has a deadline.

import Base
import Glibc
import Synchronization
import Testing

final class Cell {
    /// The folder for cells and for the output of commands, created on first use. Its path is
    /// short, because the paths of Unix sockets are bounded.
    static let root: String = {
        let path = "/tmp/martlet-test"
        mkdir(path, 0o755)
        return path
    }()
    /// The program: MARTLET, or what lies beside the tests.
    static let program: String = {
        if let path = getenv("MARTLET") { return String(cString: path) }
        let own = CommandLine.arguments[0].split(separator: "/").dropLast().joined(separator: "/")
        return "/\(own)/martlet"
    }()

    /// What its servers and mounts are started with: this release, or an older one.
    var program = Cell.program
    /// The test's folder; the cell is in `cell` below it.
    let folder: String
    /// On a network too long for Unix sockets.
    var path: String {
        folder + "/cell" + String(repeating: "-", count: network == nil ? 0 : 80)
    }
    var mount: String { folder + "/mnt" }
    private var started: [Running] = []
    /// Members that the test killed at some time.
    private(set) var killed: Set<String> = []
    /// Seconds after which members are replaced, and nothing stays in the trash; defaults if nil.
    private var repairDelay: Int?
    /// What masters are told of that.
    var delays: [String] {
        repairDelay.map { ["--repair-delay", "\($0)", "--trash-hours", "0"] } ?? []
    }
    /// Where every process has a host of its own.
    private(set) var network: Network?

    /// Starts a cell, does `body`, and takes everything away.
    static func with(
        _ options: [String] = [], mounted: Bool = true, repairDelay: Int? = nil,
        program: String = Cell.program, _ body: (Cell) throws -> Void
    ) throws {
        func start(_ cell: Cell) throws {
            cell.program = program
            try cell.up(options + (mounted ? ["--mount", cell.mount] : []))
        }
        try with(repairDelay: repairDelay, body, start: start)
    }
    /// The same on hosts of a network, and mounted on one of them.
    static func withHosts(
        masters: Int = 3, servers: Int, isSecure: Bool = true,
        _ body: (Cell, Network) throws -> Void
    ) throws {
        func start(_ cell: Cell) throws {
            let network = Network(Network.prefix + (cell.folder.split(separator: "/").last ?? ""))
            cell.network = network
            try cell.makeHosts(network, masters: masters, servers: servers)
            if !isSecure { try run(["sed", "-i", "s/ tls//", cell.path + "/cell.key"]) }
            try cell.up()
            try cell.mount(cell.mount, on: "client-1")
        }
        try with(repairDelay: 10, { try body($0, $0.network!) }, start: start)
    }
    private static func with(
        repairDelay: Int?, _ body: (Cell) throws -> Void, start: (Cell) throws -> Void
    ) throws {
        let cell = try Cell()
        cell.repairDelay = repairDelay
        defer { cell.remove() }
        // The matcher sees thrown errors and failed expectations, and excuses none of them.
        let hasFailed = Mutex(false)
        defer { if hasFailed.withLock({ $0 }) { cell.showLogs() } }
        try withKnownIssue(isIntermittent: true) {
            try start(cell)
            try body(cell)
        } matching: { _ in
            hasFailed.withLock { $0 = true }
            return false
        }
    }

    /// A folder without a cell yet.
    init() throws {
        _ = Self.removeLeftovers
        folder = "\(Self.root)/\(getpid())-\(Self.next())"
        guard mkdir(folder, 0o755) == 0 else { throw TestFailure("\(folder): errno \(errno)") }
        try writeFile(folder + "/owner", Array("\(getpid()) \(Self.startTime(getpid()))\n".utf8))
    }

    nonisolated(unsafe) private static var count = 0
    private static func next() -> Int {
        count += 1
        return count
    }

    /// The start time of a process, in clock ticks; empty if it does not run.
    static func startTime(_ pid: pid_t) -> String {
        let fields =
            readText("/proc/\(pid)/stat").split(separator: ")").last?
            .split(separator: " ") ?? []
        guard fields.count > 19 else { return "" }
        // Of one that was killed other threads may be there a moment longer, with its sockets.
        return fields[0] != "Z" || Int(fields[17]) ?? 0 > 1 ? String(fields[19]) : ""
    }

    // MARK: Commands

    /// Runs martlet for this cell.
    @discardableResult
    func martlet(_ words: String..., limit: Double = 120) throws -> Outcome {
        try run(
            prefix(Network.desk) + words, environment: ["MARTLET_CELL": path], limit: limit)
    }
    private func prefix(_ host: String) -> [String] {
        (network?.enter(host) ?? []) + [program]
    }

    /// Runs martlet and hands back how it ended, whatever that is.
    func attempt(_ words: [String], limit: Double = 60) throws -> Outcome {
        try start(words).wait(limit: limit)
    }

    /// Starts martlet in the background.
    func start(_ words: [String], on host: String = Network.desk) throws -> Running {
        let running = try Running(prefix(host) + words, environment: ["MARTLET_CELL": path])
        started.append(running)
        return running
    }

    /// Starts the cell, or whatever of it is not running.
    func up(_ options: [String] = []) throws {
        let isNew = access(path + "/cell.json", F_OK) != 0
        let segment = isNew ? ["--segment-size", "8MiB"] : []
        if let network { try startServers(network) }
        try run(prefix(Network.desk) + ["up", path] + segment + delays + options, limit: 90)
    }

    /// A mount in a process of its own.
    func mount(_ point: String, on host: String = Network.desk, options: [String] = []) throws {
        mkdir(point, 0o755)
        _ = try start(["mount", path, point, "--foreground"] + options, on: host)
        try eventually("\(point) is mounted") {
            readText("/proc/self/mountinfo").contains(" \(point) ")
        }
    }

    typealias Place = (primary: String, backups: [String], epoch: Int)

    /// Members of the set of a file of one chunk.
    func place(of file: String) throws -> Place {
        // The primary comes first.
        let json = try martlet("info", file, "--json").output
        let names = json.split(separator: "\n").filter { $0.contains("\"chunkserver\":") }
            .compactMap { $0.split(separator: "\"").last { $0.hasPrefix("chunkserver-") } }
        guard let primary = names.first, let epoch = number("epoch", in: json) else {
            throw TestFailure("no chunk server has \(file): \(json)")
        }
        return (String(primary), names.dropFirst().map(String.init), Int(epoch))
    }

    /// The process of a member.
    func pid(_ name: String) throws -> pid_t {
        guard
            let pid = readText("\(path)/pids/\(name)").split(separator: "\n").first
                .flatMap({ pid_t($0) })
        else { throw TestFailure("\(name) has no pid file") }
        return pid
    }

    /// SIGKILL, and the wait until it is gone.
    func kill(_ names: String...) throws {
        let running = try names.map { name in
            let pid = try pid(name)
            return (name, pid, Self.startTime(pid))
        }
        for (name, pid, _) in running {
            killed.insert(name)
            Glibc.kill(pid, SIGKILL)
        }
        for (name, pid, start) in running {
            try eventually("\(name) is gone") { Self.startTime(pid) != start || start.isEmpty }
        }
    }

    /// Where a member listens.
    func address(of name: String) -> String? {
        let json = readText(path + "/cell.json")
        guard let member = json.firstRange(of: "\"name\": \"\(name)\""),
            let field = json[member.upperBound...].firstRange(of: "\"address\": \"")
        else { return nil }
        return String(json[field.upperBound...].prefix { $0 != "\"" })
    }
    /// SIGSTOP or SIGCONT. The threads of a process run on until one of them has taken the stop.
    func signal(_ name: String, _ number: Int32) throws {
        let process = try pid(name)
        Glibc.kill(process, number)
        guard number == SIGSTOP else { return }
        let threads = "/proc/\(process)/task"
        try eventually("\(name) has stopped") {
            !names(in: threads).map { readText("\(threads)/\($0)/stat") }
                .contains { $0.contains(") R ") || $0.contains(") S ") }
        }
    }

    /// Stops members for a copy of their files, which a running server would change or rename.
    func whileStopped(_ members: [String], _ body: () throws -> Void) throws {
        for member in members { try signal(member, SIGSTOP) }
        try body()
        for member in members { try signal(member, SIGCONT) }
    }

    /// Restarts members on disks that can be made to fail (tools/testing/lossyfs).
    /// With `encrypts`, the first disk and every second one after it are encrypted.
    func makeLossy(_ members: [String], encrypts: Bool = false) throws {
        if encrypts { try martlet("encrypt", "cell") }
        var isEncrypted = false
        try moveDisks(of: members) { below, disk in
            isEncrypted = encrypts && !isEncrypted
            if isEncrypted { try martlet("encrypt", "disk", below) }
            try startLossy(below, disk)
        }
    }
    private func startLossy(_ below: String, _ disk: String) throws {
        let program = Self.program.dropLast("martlet".count) + "lossyfs"
        started.append(try Running([String(program), below, disk]))
        try eventually("\(disk) is mounted") {
            readText("/proc/self/mountinfo").contains(" \(disk) ")
        }
    }

    /// Restarts members on file systems of so many MiB each.
    func makeSmall(_ members: [String], mebibytes: Int) throws {
        try moveDisks(of: members) { below, disk in
            try makeSmall(mebibytes: mebibytes, at: disk)
            try run(["cp", "-a", below + "/.", disk])
        }
    }
    /// Restarts a member on a disk of 4 GiB of which a part exists, in its folder `device`: a file
    /// with holes is a device with a file system. `isCached`: lossyfs is on top, which writes
    /// through the page cache.
    func makeOverbooked(_ member: String, isCached: Bool) throws {
        let device = "\(path)/\(member)/device"
        try makeSmall(mebibytes: 384, at: device)
        try run(["truncate", "-s", "4G", device + "/image"])
        try run(["mkfs.ext4", "-q", "-O", "^has_journal", "-E", "nodiscard", device + "/image"])
        try moveDisks(of: [member]) { below, disk in
            let store = isCached ? "\(path)/\(member)/store" : disk
            mkdir(store, 0o700)
            try run(["mount", "-o", "loop", device + "/image", store])
            try run(["cp", "-a", below + "/.", store])
            // A server does not sync old segments again, so the full device would lose this copy.
            try run(["sync", "-f", store])
            if isCached { try startLossy(store, disk) }
        }
    }
    private func makeSmall(mebibytes: Int, at path: String) throws {
        mkdir(path, 0o700)
        try run(["mount", "-t", "tmpfs", "-o", "size=\(mebibytes)m", "tmpfs", path])
    }
    /// Takes all that is left on the file system of a member's disk, or gives it back.
    func fillDisk(of member: String, _ isFull: Bool = true) throws {
        try fill(member + "/disk", isFull)
    }
    /// The same of any folder of the cell.
    func fill(_ folder: String, _ isFull: Bool = true) throws {
        let path = "\(path)/\(folder)/ballast"
        guard isFull else {
            unlink(path)
            return
        }
        let outcome = try Running(["dd", "if=/dev/zero", "of=\(path)", "bs=4k"]).wait(limit: 30)
        #expect(outcome.errors.contains("No space left"))
    }

    private func moveDisks(
        of members: [String], _ mount: (_ below: String, _ disk: String) throws -> Void
    ) throws {
        for member in members { try kill(member) }
        for member in members {
            let (disk, below) = ("\(path)/\(member)/disk", "\(path)/\(member)/below")
            guard rename(disk, below) == 0, mkdir(disk, 0o700) == 0 else {
                throw TestFailure("\(disk): errno \(errno)")
            }
            try mount(below, disk)
        }
        try up()
    }

    /// A command to the disk of a member.
    func tellDisk(of member: String, _ command: String) throws {
        try writeFile("\(path)/\(member)/disk/.lossy", Array(command.utf8))
    }

    /// Members lose their power at one moment, and what they had not synced; a seed picks pages
    /// that were written all the same, 0 none.
    func cutPower(of members: [String], seed: Int) throws {
        for member in members { try signal(member, SIGSTOP) }
        for member in members { try kill(member) }
        for member in members { try tellDisk(of: member, "drop \(seed)") }
    }

    /// The servers, mounts and gateways with a pid file.
    var members: [String] { names(in: path + "/pids").filter { $0 != "notifier" } }

    /// The name of the leading master.
    func leader() throws -> String {
        var name = ""
        try eventually("there is a leader") {
            let outcome = try attempt(["status", "--json", "--deadline", "5"])
            guard outcome.status == 0 else { return false }
            name = "master-\(Int(number("leader", in: outcome.output) ?? 0))"
            return name != "master-0"
        }
        return name
    }

    /// Waits until no replica set waits for a member or a new epoch. One that lost all members but
    /// one waits for `Limits.repairDelay` (decision 0010).
    func settled() throws {
        try eventually("no set waits", limit: 120) {
            let outcome = try attempt(["status", "--json", "--deadline", "5"])
            return outcome.status == 0 && number("waiting", in: outcome.output) == 0
        }
    }

    /// Waits until fsck has no finding. The leader changes sets in the background, and fsck reports
    /// each set that it has not finished.
    func awaitCleanCheck(limit: Double = 60) throws {
        try eventually("fsck is clean", limit: limit) { try attempt(["fsck"]).status == 0 }
    }

    // MARK: The end

    /// Prints the ends of the logs.
    private func showLogs() {
        for name in names(in: path) where access("\(path)/\(name)/log", F_OK) == 0 {
            let lines = readText("\(path)/\(name)/log").split(separator: "\n").suffix(8)
            print(lines.map { "    \(name): \($0)" }.joined(separator: "\n"))
        }
    }

    func remove() {
        for running in started { running.signal(SIGKILL) }
        for running in started { _ = try? running.wait(limit: 10) }
        Self.remove(folder)
    }

    private static func remove(_ folder: String) {
        for line in readText("/proc/self/mountinfo").split(separator: "\n").reversed() {
            let fields = line.split(separator: " ")
            if fields.count > 4, fields[4].hasPrefix(folder + "/") {
                // Without force, the unmount would wait for a stopped mount or a dead cell.
                umount2(String(fields[4]), Int32(MNT_FORCE | MNT_DETACH))
            }
        }
        for name in names(in: folder) where access("\(folder)/\(name)/cell.json", F_OK) == 0 {
            _ = try? run(
                [program, "down", "\(folder)/\(name)", "--destroy", "--patience", "5"], limit: 60)
        }
        Network.remove(Network.prefix + (folder.split(separator: "/").last ?? ""))
        _ = try? run(["rm", "-rf", "--one-file-system", folder], limit: 60)
    }

    /// Ends what earlier runs left whose process is gone.
    private static let removeLeftovers: Void = {
        for name in names(in: root) {
            let folder = "\(root)/\(name)"
            let words = readText(folder + "/owner").split(whereSeparator: {
                $0 == " " || $0 == "\n"
            })
            guard words.count == 2, let pid = pid_t(words[0]) else { continue }
            if startTime(pid) != words[1] { remove(folder) }
        }
    }()
}

/// The names in a directory, sorted.
func names(in path: String) -> [String] {
    guard let directory = opendir(path) else { return [] }
    defer { closedir(directory) }
    var names: [String] = []
    while let entry = readdir(directory) {
        let name = withUnsafeBytes(of: &entry.pointee.d_name) { bytes in
            String(decoding: bytes.prefix { $0 != 0 }, as: UTF8.self)
        }
        if name != ".", name != ".." { names.append(name) }
    }
    return names.sorted()
}

/// The number after `"field": ` in JSON.
func number(_ field: String, in json: some StringProtocol) -> Double? {
    guard let range = json.firstRange(of: "\"\(field)\": ") else { return nil }
    return Double(json[range.upperBound...].prefix { $0.isNumber || $0 == "." })
}
