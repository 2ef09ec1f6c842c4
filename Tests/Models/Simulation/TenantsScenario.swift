// Scenario "tenants": one tenant is in trouble for good, and another one must not notice. The seed
// selects the combination: the troubled client is stopped, killed or cut off from the masters, its
// only replica is destroyed, its quota is full, and both tenants have client keys.
//
//  check      what holds
//  isolation  the other tenant's writes, snapshots, schedules, creations, conversions and undeletes
//             finish within a bound that is far below the term of a session; after a crash of its
//             own client, a snapshot waits only for the end of that session
//  content    its snapshots and restored files have what was written

import Base
import Client
import ClientAdmin
import LayerWorker
import MartletKit
import VolumeTools
import Wire

final class TenantsScenario: StoryScenario, Scenario, @unchecked Sendable {
    private enum ClientFault: String, CaseIterable { case unharmed, stopped, killed, partitioned }
    private static let bound = Interval.seconds(3)
    /// The troubled tenant's nested volumes, whose scheduled snapshots cannot finish.
    private static let stuckVolumes = 0..<6
    private static let (troubledKey, healthyKey): (UInt64, UInt64) = (1, 2)

    private let clientFault: ClientFault
    private let losesReplica: Bool
    private let fillsQuota: Bool
    private let hasKeys: Bool
    private var troubled: Program { observer }
    private var worker: Program { writer }
    private var healthy: Program!
    private var admin: Program!
    /// The operator whose commands concern the troubled tenant, and may never return.
    private var stuckAdmin: Program!
    private var service: VolumeService { VolumeService(admin.files) }
    private var home: VolumeStatus!
    private var scratch: [Volume] = []
    private var lostServer: ServerID?

    init(seed: UInt64, random: inout SeededRandom) {
        clientFault = ClientFault.allCases[Int(seed % 4)]
        (losesReplica, fillsQuota) = (seed / 4 % 2 == 1, random.chance(1, of: 2))
        hasKeys = seed / 8 % 2 == 1
        super.init(
            title: clientFault.rawValue, servers: 5, clients: 5,
            observerKey: hasKeys ? Self.troubledKey : nil, random: &random)
        healthy = Self.program(
            2, in: world, masters: masters, key: hasKeys ? Self.healthyKey : nil, &self.random)
        admin = libraryClient(3)
        stuckAdmin = libraryClient(4)
    }

    func run() {
        defer {
            end()
            for program in [healthy, admin, stuckAdmin] { program?.process.end() }
        }
        for node in world.nodes { world.start(node) }
        wait(.seconds(4))
        perform(admin) { [self] _ in try createTenants() }
        for program in [troubled, healthy!, stuckAdmin!, worker] {
            perform(program) { $0.connect() }
        }
        start(worker) { LayerWorker($0.files).run() }
        wait(.seconds(3))
        if losesReplica { destroyReplica() }
        perform(troubled) { [self] _ in try useScratchVolumes() }
        harmClient()
        startStuckCommands()
        // The rounds go on until after the troubled client's session has ended.
        for round in 0..<5 {
            waitRandomly(upTo: 1_000)
            useHealthyTenant(round)
            wait(.seconds(8))
        }
        crashHealthyClient()
    }

    // MARK: The operator

    private func createVolume(_ directory: InodeID, at path: String) throws -> VolumeStatus {
        try service.perform(.create(directory), path)
        while true {
            let status = try service.volume(at: RemotePath(path))
            if status.volume.state == .active { return status }
            admin.pause(20_000)
        }
    }

    private func createTenants() throws {
        admin.connect()
        let top = try createVolume(admin.makeDirectory(0, in: .root), at: "/file-0").volume
        home = try createVolume(admin.makeDirectory(1, in: .root), at: "/file-1")
        var settings = VolumeSettings()
        settings.goal = 1
        if fillsQuota { settings.quota.bytes = 300_000 }
        try service.perform(.configure(top.id, settings), "/file-0")
        scratch = try Self.stuckVolumes.map {
            try createVolume(admin.makeDirectory($0, in: top.root), at: "/file-0/file-\($0)").volume
        }
        guard hasKeys else { return }
        for (id, root) in [(Self.troubledKey, top.root), (Self.healthyKey, home.volume.root)] {
            let key = ClientKey(id: id, name: "tenant-\(id)", root: root, squashesRoot: false)
            try admin.allow(key)
        }
        reached.insert("keys")
    }

    private static var hourly: VolumeSchedule {
        var schedule = VolumeSchedule()
        schedule.kept.hourly = 24
        return schedule
    }

    // MARK: The troubled tenant

    private func destroyReplica() {
        perform(troubled) { [self] program in
            try program.put(9, in: scratch[0].root)
            try program.files.syncAll()
        }
        perform(admin) { [self] program in
            let sets = try program.files.admin.map(after: .none, nil).sets
            let disk = sets.first { $0.chunks > 0 }?.configuration.primary
            lostServer = try program.files.admin.status().servers.first {
                $0.disks.contains { $0.disk == disk }
            }?.id
        }
        guard let place = lostServer.flatMap({ world.place(of: .server($0)) }) else {
            return expect(false, "errors", "no server has the troubled tenant's file")
        }
        world.crash(world.nodes[place], power: true)
        reached.insert("replica-lost")
        // The healthy tenant's sets may have a member on that server, and must first replace it.
        wait(.seconds(15))
    }

    /// Leaves the client with write leases, open files and unsynced data.
    private func useScratchVolumes() throws {
        let files = try scratch.map { try troubled.open(0, in: $0.root) }
        for file in files { try troubled.write(Program.content(0), to: file) }
        try troubled.files.syncAll()
        if fillsQuota {
            do {
                let bytes = Program.content(1, length: 50_000)
                for piece in 0..<9 { try troubled.write(bytes, to: files[0], at: piece * 50_000) }
            } catch FileError.quota { reached.insert("quota-full") }
        }
        for file in files { try troubled.write([1], to: file) }
    }

    private func harmClient() {
        if clientFault == .killed { troubled.process.die() }
        guard clientFault == .stopped || clientFault == .partitioned else { return }
        let place = world.nodes.count + troubled.process.number
        for node in 0..<(clientFault == .stopped ? world.nodes.count : masters) {
            world.block(place, node, true, holds: true)
            world.block(node, place, true, holds: true)
        }
    }

    /// These commands wait for the troubled tenant, or are refused because of it.
    private func startStuckCommands() {
        guard world.failure == nil else { return }
        let changes: [VolumeChange] =
            scratch.dropLast().map { .schedule($0.id, Self.hourly) } + [
                .snapshot(scratch[0].id, name: "stuck", .manual, identity: 1),
                .remove(scratch[scratch.count - 1].id),
            ]
        for change in changes {
            start(stuckAdmin) { _ = try $0.files.submit(change) }
        }
    }

    // MARK: The healthy tenant

    private func expectPrompt(
        _ what: String, by program: Program, _ body: @escaping @Sendable (Program) throws -> Void
    ) {
        let began = world.now
        perform(program, body)
        expect(world.now - began <= Self.bound, "isolation", "\(what) took \(world.now - began)")
    }

    private func useHealthyTenant(_ round: Int) {
        guard world.failure == nil else { return }
        let (root, content) = (home.volume.root, Program.content(round))
        expectPrompt("a synced write", by: healthy) { program in
            try program.put(round, in: root)
            try program.put(0, in: program.makeDirectory(100 + round, in: root))
            try program.files.syncAll()
        }
        expectPrompt("a snapshot", by: admin) { [self] program in
            let id = try service.takeSnapshot("s\(round)", of: home).id
            expect(try program.get(round, in: root.inSnapshot(id)) == content, "content", "\(id)")
        }
        expectPrompt("a write after a snapshot", by: healthy) { program in
            try program.put(round, in: root)
            try program.files.unlink(root, Program.name(round))
            try program.files.syncAll()
        }
        expectPrompt("an undelete", by: admin) { [self] program in
            let deleted = try DeletedFiles(service, at: RemotePath("/file-1/file-\(round)"))
            let result = try deleted.restore(DeletedFiles.Options(), ToolProgress())
            expect(try program.get(round, in: root) == content, "content", "\(result)")
        }
        expectPrompt("a new volume's scheduled snapshot", by: admin) { [self] program in
            let directory = try program.makeDirectory(2 + round, in: .root)
            let new = try createVolume(directory, at: "/file-\(2 + round)")
            try service.perform(.schedule(new.volume.id, Self.hourly), "the schedule")
            while try service.snapshots(of: new).isEmpty { program.pause(50_000) }
        }
        // A client without a key may have any file open, so a conversion must wait for it (V9).
        guard hasKeys else { return }
        expectPrompt("a conversion", by: admin) { [self] program in
            let directory = try program.files.lookup(root, Program.name(100 + round)).inode
            _ = try createVolume(directory, at: "/file-1/file-\(100 + round)")
        }
    }

    private func crashHealthyClient() {
        perform(healthy) { [self] program in
            let file = try program.open(50, in: home.volume.root)
            try program.write(Program.content(50), to: file)
            try program.files.sync(file)
            try program.write([Program.content(50)[0]], to: file)
        }
        healthy.process.die()
        wait(Limits.sessionTerm + Self.bound)
        expectPrompt("a snapshot after a crash", by: admin) { [self] program in
            let id = try service.takeSnapshot("after", of: home).id
            let found = try program.get(50, in: home.volume.root.inSnapshot(id))
            expect(found == Program.content(50), "content", "the synced file differs")
        }
    }
}
