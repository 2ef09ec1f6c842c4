// `martlet up DIR`: starts a cell on this machine, with one process for each server.
//
//   new DIR ─► cell.key, cell.json ─┐
//   a cell  ─► read cell.json ──────┴─► start what is not running ─► wait until it answers
//                                    ─► mount ─► wait until the mount can be written ─► S3 gateway
//
// Invariants:
//  1. cell.json is written before a process starts. A member is deleted from it only if the masters
//     have removed that member.
//  2. If a new cell fails to start, its processes are stopped and its data is kept. A failure never
//     stops the running processes of an existing cell.

import ArgumentParser
import Base
import Glibc
import MartletAdmin
import MartletKit
import Mount
import Platform

struct Up: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "up", abstract: "Start a cell on this machine.",
        discussion: """
            The first run creates the cell. Later runs start the processes that are not running, \
            on the existing data. A higher --chunkservers adds chunk servers.
            """)

    @Argument(help: "The directory of the cell.")
    var folder: String
    @Option(help: "Number of masters: 1, 3, 5 or 7 (default: 3).")
    var masters: Int?
    @Option(help: "Number of chunk servers, 1 to 64 (default: 3).")
    var chunkservers: Int?
    @Option(help: "Disks per chunk server in a new cell; each is a directory (default: 1).")
    var disks: Int?
    @Option(help: "Replicas per chunk in a new cell, 1 to 9 (default: 3).")
    var goal: Int?
    @Option(help: "Mount the cell on this directory.")
    var mount: String?
    @Option(name: .customShort("o"), help: "Mount options, as in `martlet mount`.")
    var options: [String] = []
    @Option(
        help: .init(
            "Serve /s3 through the S3 API on this loopback port, and print credentials.",
            valueName: "port"))
    var s3: Int?
    @Option(help: "Log segment size in a new cell (default: chosen from the disk size).")
    var segmentSize: String?
    @Option(help: "Capacity of each disk in a new cell (default: all free space).")
    var capacity: String?
    @Option(help: ArgumentHelp("Passed on to `master serve`.", visibility: .hidden))
    var repairDelay: Int64?
    @Option(help: ArgumentHelp("Passed on to `master serve`.", visibility: .hidden))
    var trashHours: Int?
    @Option(help: ArgumentHelp("Passed on to `master serve`.", visibility: .hidden))
    var checkpointEntries: UInt64?
    @Option(help: ArgumentHelp("Passed on to `master serve`.", visibility: .hidden))
    var setSize: String?
    @Flag(help: ArgumentHelp("Passed on to `master serve`.", visibility: .hidden))
    var wallError = false
    @Option(help: "Seconds to wait for the cell to start.")
    var deadline: Double = 60
    @Flag(help: "Print the description of the cell as JSON.")
    var json = false

    mutating func run() throws {
        let mountOptions = try options.map { try MountOptions($0) }
        let folder = CellFolder(self.folder)
        let given = Sizing(
            masters: masters, chunkServers: chunkservers, disks: disks, goal: goal,
            segmentSize: try segmentSizeBytes(), capacity: try capacityBytes(),
            mount: try mount.map(Self.mountPath),
            mountOptions: mountOptions.flatMap(\.words), s3Port: s3)
        try given.check()
        _ = try setSize.map(MasterServe.setSizeBytes)
        try Self.checkIsCellOrEmpty(folder)
        if let s3 { try LocalGateway(folder: folder, port: s3).checkPort() }
        try LocalFile.makeDirectories(folder.path)
        try LocalFile.syncDirectory(folder.path.directoryPart)
        try folder.lock()
        let earlier = folder.isCell ? try folder.description() : nil
        let isNew = earlier == nil
        var description =
            try earlier.map { try given.grow($0, in: folder) } ?? given.make(in: folder)
        if !isNew { try CellPorts.settle(&description, in: folder) }
        var starter = CellStarter(
            folder: folder, description: description, isNew: isNew,
            end: BootClock.now() + Interval(nanoseconds: Int64(deadline * 1e9)),
            masterOptions: masterOptions)
        var lacks: [String]
        do throws(MartletError) {
            try starter.startServers()
            lacks = try starter.waitUntilServing()
            try starter.startNotifier()
            try starter.startMount(isWritable: lacks.isEmpty)
        } catch {
            if isNew { starter.undo() }
            // A later `up` must not repeat a mount that has never worked.
            if mount != nil {
                description = starter.description
                description.mount = earlier?.mount
                try folder.write(description)
            }
            throw error
        }
        description = starter.description
        var gatewayLines: [String] = []
        if let port = s3 ?? description.s3Port {
            do throws(MartletError) {
                gatewayLines = try start(
                    LocalGateway(folder: folder, port: port), &description, until: starter.end)
            } catch {
                lacks.append("the S3 gateway was not started: \(error.message)")
            }
        }
        report(folder, description, gatewayLines)
        guard !lacks.isEmpty else { return }
        throw MartletError(
            .partlyDone,
            lacks.joined(separator: "\n")
                + "\nThe cell is running, but degraded: martlet health --cell \(folder.path)")
    }

    /// Returns the lines that explain how to use the gateway. Without --s3, no key is created, so a
    /// revoked one stays revoked. The port is therefore recorded only once the key exists.
    private func start(
        _ gateway: LocalGateway, _ description: inout CellDescription, until end: Instant
    ) throws(MartletError) -> [String] {
        let credentials = s3 == nil ? nil : try gateway.provision()
        if exchange(&description.s3Port, with: gateway.port) != gateway.port {
            try gateway.folder.write(description)
        }
        try gateway.start(until: end)
        let heading = "S3 endpoint \(gateway.endpoint) serves \(LocalGateway.root)"
        guard let credentials else { return [heading] }
        return [
            heading + ":", "  " + credentials.export,
            "  export AWS_ENDPOINT_URL=\(gateway.endpoint) AWS_DEFAULT_REGION=us-east-1",
        ]
    }

    private var masterOptions: [String] {
        var options: [String] = []
        if let repairDelay { options += ["--repair-delay", "\(repairDelay)"] }
        if let trashHours { options += ["--trash-hours", "\(trashHours)"] }
        if let checkpointEntries { options += ["--checkpoint-entries", "\(checkpointEntries)"] }
        if let setSize { options += ["--set-size", setSize] }
        if wallError { options.append("--wall-error") }
        return options
    }

    /// Sends no request to a mount at the path, which may wait for the servers that `up` starts.
    private static func mountPath(_ given: String) throws(MartletError) -> String {
        let point = MountPoint(given)
        if point.isMartlet { return point.path }
        let path = LocalFile.absolute(given)
        if LocalFile.exists(path), !LocalFile.isDirectory(path) {
            throw MartletError(.usage, "--mount \(path) is not a directory")
        }
        return path
    }

    private func segmentSizeBytes() throws(MartletError) -> Int? {
        guard let text = segmentSize else { return nil }
        guard let bytes = Amounts.segment(text) else {
            throw MartletError(.usage, "--segment-size must be from 1MiB to 1GiB: '\(text)'")
        }
        return bytes
    }

    private func capacityBytes() throws(MartletError) -> Int? {
        try capacity.map { (text) throws(MartletError) in
            try Amounts.size(text, of: "--capacity", atLeast: 32 << 20)
        }
    }

    /// Refuses a directory that has other content than a cell.
    private static func checkIsCellOrEmpty(_ folder: CellFolder) throws(MartletError) {
        guard LocalFile.exists(folder.path), !folder.isCell else { return }
        guard LocalFile.isDirectory(folder.path) else {
            throw MartletError(.refusedAsUnsafe, "\(folder.path) is not a directory")
        }
        let names = (try? LocalFile.names(in: Array(folder.path.utf8)).get()) ?? []
        guard names.allSatisfy({ $0.text == "cell.key" }) else {
            throw MartletError(
                .refusedAsUnsafe, "\(folder.path) is not empty and not a cell (it has no cell.json)"
            )
        }
    }

    private func report(
        _ folder: CellFolder, _ description: CellDescription, _ gatewayLines: [String]
    ) {
        if json { return print(description.json.encoded()) }
        print(
            "cell \(folder.path) is up: \(description.masters.count) masters, "
                + "\(description.chunkServers.count) chunk servers, goal \(description.goal)")
        if let mount = description.mount { print("mounted on \(mount.path)") }
        for line in gatewayLines { print(line) }
        print("next: martlet status --cell \(folder.path)     martlet down \(folder.path)")
    }
}

/// The options of `up` that describe the cell; nil for an option that was not given.
struct Sizing {
    var masters: Int?
    var chunkServers: Int?
    var disks: Int?
    var goal: Int?
    var segmentSize: Int?
    var capacity: Int?
    var mount: String?
    var mountOptions: [String]
    var s3Port: Int?

    func check() throws(MartletError) {
        if let masters, ![1, 3, 5, 7].contains(masters) {
            throw MartletError(.usage, "--masters must be 1, 3, 5 or 7, not \(masters)")
        }
        if let chunkServers, !(1...64).contains(chunkServers) {
            throw MartletError(.usage, "--chunkservers must be from 1 to 64, not \(chunkServers)")
        }
        if let disks, !(1...ServerID.disks).contains(disks) {
            throw MartletError(
                .usage, "--disks must be from 1 to \(ServerID.disks), not \(disks)")
        }
        if let goal, !(1...Limits.members).contains(goal) {
            throw MartletError(.usage, "--goal must be from 1 to \(Limits.members), not \(goal)")
        }
        if let goal, let chunkServers, Redundancy(members: goal).isShort(chunkServers) {
            write(
                error:
                    "martlet: \(chunkServers) chunk servers can hold only \(chunkServers) "
                    + "of \(goal) replicas: add more with `martlet up --chunkservers \(goal)`")
        }
    }

    /// Creates the key and the description of a new cell in its folder.
    func make(in folder: CellFolder) throws(MartletError) -> CellDescription {
        let count = (masters: masters ?? 3, servers: chunkServers ?? max(3, goal ?? 3))
        var ports = try FreePorts(
            count: count.masters + count.servers * (disks ?? 1), except: s3Port)
        let description = CellDescription(
            cell: newCellID(), goal: goal ?? min(3, count.servers),
            segmentSize: segmentSize, disks: disks ?? 1, capacity: capacity,
            masters: (1...count.masters).map {
                Member(id: $0, name: "master-\($0)", address: ports.next())
            },
            chunkServers: (1...count.servers).map {
                Member(id: $0, name: "chunkserver-\($0)", address: ports.next(disks ?? 1))
            },
            mount: mount.map { MountRecord(path: $0, options: mountOptions) }, s3Port: nil)
        unlink(folder.keyPath)
        try KeyFile.make(at: folder.keyPath, cell: description.cell)
        try folder.write(description)
        return description
    }

    /// Updates an existing cell. Only added chunk servers and another mount are accepted.
    func grow(
        _ old: CellDescription, in folder: CellFolder
    ) throws(MartletError) -> CellDescription {
        func same(_ given: Int?, _ has: Int, _ what: String) throws(MartletError) {
            if let given, given != has {
                throw MartletError(
                    .usage, "the cell has \(what) \(has); `up` cannot change it to \(given)")
            }
        }
        if let masters, masters != old.masters.count {
            throw MartletError(
                .usage,
                "the cell has \(old.masters.count) masters; use martlet master add or "
                    + "remove to change the number")
        }
        if let goal, goal != old.goal {
            throw MartletError(
                .usage,
                "--goal applies to a new cell only, and this cell has goal \(old.goal): change it "
                    + "with martlet settings goal \(goal)")
        }
        try same(disks, old.disks, "--disks")
        try same(segmentSize, old.segmentSize ?? 0, "--segment-size")
        try same(capacity, old.capacity ?? 0, "--capacity")
        var new = old
        let has = old.chunkServers.count
        if let wanted = chunkServers, wanted < has {
            throw MartletError(.usage, "the cell has \(has) chunk servers; `up` cannot remove any")
        }
        if let wanted = chunkServers, wanted > has {
            var ports = try FreePorts(
                count: (wanted - has) * old.disks, except: s3Port ?? old.s3Port)
            var number = old.chunkServers.map(\.id).max() ?? 0
            for _ in has..<wanted {
                number += 1
                // The folder of a removed server is not reused.
                while LocalFile.exists(folder.folder(of: "chunkserver-\(number)")) { number += 1 }
                new.chunkServers.append(
                    Member(
                        id: number, name: "chunkserver-\(number)",
                        address: ports.next(old.disks)))
            }
        }
        if let mount { new.mount = MountRecord(path: mount, options: mountOptions) }
        if mount != nil || new.chunkServers.count > has { try folder.write(new) }
        return new
    }
}
