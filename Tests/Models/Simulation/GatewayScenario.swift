// The base of scenarios in which two clients without a journal, the gateways, work beside two
// mounts. An operator and a layer worker have clients of their own.

import Base
import Client
import ClientAdmin
import LayerWorker
import Wire

class GatewayScenario: StoryScenario, @unchecked Sendable {
    let volume = VolumeID(rawValue: 1)
    let isVolume: Bool
    /// The directory in which everything happens, and the root of the second gateway's key.
    private(set) var root = InodeID.root
    private(set) var gateways: [Program] = []
    private(set) var admin: Program!
    private var worker: Program!
    let key: UInt64?
    var settings = VolumeSettings()
    private var snapshots: [BarrierNumber] = []

    init(title: String, isVolume: Bool, random: inout SeededRandom) {
        self.isVolume = isVolume
        key = random.chance(1, of: 2) ? 1 : nil
        super.init(title: title, clients: 6, random: &random)
        let others = (2..<6).map {
            Self.program(
                $0, in: world, masters: masters, usesJournal: false, key: $0 == 3 ? key : nil,
                &self.random)
        }
        (gateways, admin, worker) = (Array(others[..<2]), others[2], others[3])
    }

    func prepare() {
        start(admin) { $0.connect() }
        begin(connectingAfter: .seconds(2))
        finish(admin)
        perform(admin) { [self] program in
            root = try program.files.makeNode(
                .root, Program.name(0), kind: .directory, mode: 0o777, user: 7, group: 7, device: 0
            ).inode
            if let key {
                try program.allow(ClientKey(id: key, name: "app", root: root))
                reached.insert("key")
            }
            guard isVolume else { return }
            try submit(.create(root))
            while try status()?.volume.state != .active { program.pause(20_000) }
            reached.insert("volume")
        }
        for gateway in gateways { perform(gateway) { $0.connect() } }
        start(worker) { program in
            program.connect()
            LayerWorker(program.files).run()
        }
    }

    override func end() {
        super.end()
        for program in gateways + [admin!, worker!] { program.process.end() }
    }

    func beginFaults(for interval: Interval) {
        if chaos == nil {
            let swarm = Swarm(random: &random, allowed: FaultKind.usual)
            chaos = Chaos(world: world, swarm: swarm, random: &random)
        }
        chaos?.begin(until: world.now + interval)
    }

    func expectError(_ wanted: FileError, _ check: String, _ body: () throws -> Void) {
        do {
            try body()
            expect(false, check, "a call succeeds instead of failing with \(wanted)")
        } catch {
            expect(error as? FileError == wanted, check, "\(error) instead of \(wanted)")
        }
    }

    // MARK: The operator

    func submit(_ change: VolumeChange) throws {
        while case .refused(let refusal) = try admin.files.submit(change) {
            guard [.leaseHeld, .truncationPending].contains(refusal.cause) else { throw refusal }
        }
    }

    func status() throws -> VolumeStatus? {
        guard
            case .volumeDetails(let all, _, _, _) = try admin.files.ask(
                .volumeDetails(after: .none))
        else {
            throw FileError.io
        }
        return all.first
    }

    /// Returns the path of the new snapshot below `root`.
    func takeSnapshot() throws -> [[UInt8]] {
        let name = "s\(snapshots.count)"
        try submit(.snapshot(volume, name: name, .manual, identity: admin.random.next() | 1))
        guard case .snapshotDetails(let all) = try admin.files.ask(.snapshotDetails(volume)),
            let id = all.last?.id
        else { throw FileError.io }
        snapshots.append(id)
        return [Array(".snapshots".utf8), Array(name.utf8)]
    }

    /// Removes all files and snapshots, and waits until no chunk remains.
    func expectNoLeak() {
        perform(admin) { [self] program in
            for id in snapshots { try submit(.removeSnapshot(id)) }
            try program.removeContent(of: root)
            settings.keepDeletedSeconds = 0
            if isVolume { try submit(.configure(volume, settings)) }
            let deadline = world.now + .seconds(80)
            while world.failure == nil {
                let (chunks, used) = (try chunkCount(), isVolume ? try status()?.used : nil)
                if chunks == 0, used ?? VolumeUsage(files: 1) == VolumeUsage(files: 1) { return }
                expect(
                    world.now < deadline, "space", "\(chunks) chunks and \(used ?? .zero) remain")
                program.pause(500_000)
            }
        }
    }

    func chunkCount() throws -> Int {
        try admin.files.admin.map(after: .none, nil).sets.reduce(0) { $0 + Int($1.chunks) }
    }
}
