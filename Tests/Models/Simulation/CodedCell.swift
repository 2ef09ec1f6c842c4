// A simulated cell with a coded volume, its files as they should be, and the checks of stripes.
//
//  check       what holds
//  content     every file, clone and snapshot reads as it was written, also by SEEK_DATA
//  stripe      every stripe obeys the host limit, and decodes without any m of its shards (E8)
//  recovery    the files of the newest archive have their data (A4)
//  media       data reaches its medium, and a lack of that medium costs no redundancy (E17, E18)
//  rest        at rest, every cold base layer has its code, and the disks have no other shard

import Base
import ChunkServer
import Client
import ClientAdmin
import ClientData
import ClientSessions
import FileTree
import LayerWorker
import LogStore
import Master
import MasterState
import Wire

class CodedCell: StoryScenario, @unchecked Sendable {
    struct Shape {
        let code: ErasureCode
        let servers: Int
        let perHost: Int

        init(_ code: String, servers: Int, perHost: Int = 1) {
            (self.code, self.servers, self.perHost) = (ErasureCode(code)!, servers, perHost)
        }
    }
    struct File {
        let inode: InodeID
        var content: [UInt8]
    }

    let shape: Shape
    let volume = VolumeID(rawValue: 1)
    var root = InodeID.root
    var admin: Program!
    var workers: [Program] = []
    /// The live files of the volume, by the numbers of their names.
    var files: [Int: File] = [:]
    /// The files of snapshots, and clones that nothing writes.
    var kept: [File] = []
    var code: ErasureCode?
    var chunkServers: [SimNode] { Array(world.nodes[masters...]) }

    /// Nil without a leader.
    var metadata: MasterState? {
        let leaders = world.nodes.prefix(masters).compactMap { node -> MasterState? in
            guard let core = node.core as? MasterCore, core.isLeading else { return nil }
            return core.metadata
        }
        return leaders.max { $0.applied < $1.applied }
    }

    init(title: String, _ shape: Shape, capacity: UInt64? = nil, random: inout SeededRandom) {
        self.shape = shape
        let key: UInt64? = random.chance(1, of: 3) ? 1 : nil
        super.init(
            title: title, servers: shape.servers, clients: 8, observerKey: key, random: &random
        ) {
            ($0.serversPerHost, $0.repairDelay, $0.trashTime) = (shape.perHost, .seconds(6), .zero)
            if let capacity { ($0.capacity, $0.spaceHeadroom) = (capacity, 1 << 20) }
        }
        admin = libraryClient(2)
        start(admin) { [self] program in
            program.connect()
            guard let key else { return }
            try program.allow(ClientKey(id: key, name: "guest", squashesRoot: false))
            reached.insert("guest")
        }
    }

    override func end() {
        super.end()
        for program in [admin!] + workers { program.process.end() }
    }

    // MARK: Actions

    /// Starts the cell, and writes two files into a volume without a code.
    func prepare() {
        begin(connectingAfter: .seconds(2))
        finish(admin)
        perform(admin) { [self] program in
            root = try program.makeDirectory(0, in: .root)
            try submit(.create(root))
            while metadata?.tree.volumes[volume]?.state != .active { program.pause(20_000) }
            var settings = VolumeSettings()
            settings.keepDeletedSeconds = 0
            try submit(.configure(volume, settings))
        }
        perform(writer) { [self] _ in for number in 0..<2 { try create(number) } }
    }

    func startWorker(_ number: Int) {
        let worker = libraryClient(number)
        workers.append(worker)
        start(worker) { program in
            program.connect()
            LayerWorker(program.files).run()
        }
    }

    func submit(_ change: VolumeChange) throws {
        while case .refused(let refusal) = try admin.files.submit(change) {
            guard [.leaseHeld, .truncationPending, .conversionOpen].contains(refusal.cause) else {
                throw refusal
            }
            admin.pause(50_000)
        }
    }

    func operate(_ operation: Operation) {
        perform(admin) { if let refusal = try $0.files.admin.operate(operation) { throw refusal } }
    }

    func setCode(_ new: ErasureCode?) {
        code = new
        let options = StorageOptions(code: new.map { $0 }, coldAfterSeconds: 10)
        perform(admin) { [self] _ in try submit(.setStorage(volume, options)) }
    }

    /// A file just above the size that is coded. It may have a hole.
    func create(_ number: Int) throws {
        let extra = [1, Limits.block, 1 + writer.random.below(200_000)][writer.random.below(3)]
        let hasHole = writer.random.chance(1, of: 3)
        try create(number, length: Limits.replicatedChunk + extra, hasHole: hasHole)
    }

    func create(_ number: Int, length: Int, hasHole: Bool = false) throws {
        let file = try writer.open(number, in: root)
        defer { writer.files.release(file) }
        files[number] = File(
            inode: try writer.files.lookup(root, Program.name(number)).inode, content: [])
        let hole = hasHole ? 100_000..<400_000 : 10_000..<10_000
        try write(0..<hole.lowerBound, of: number, through: file)
        try write(hole.upperBound..<length, of: number, through: file)
        try writer.files.close(file, by: 0)
    }

    func write(_ range: Range<Int>, of number: Int, through file: OpenFile) throws {
        let bytes = Program.content(writer.random.below(1 << 30), length: range.count)
        try writer.write(bytes, to: file, at: range.lowerBound)
        try writer.files.sync(file)
        resizeModel(number, to: max(range.upperBound, files[number]?.content.count ?? 0))
        files[number]?.content.replaceSubrange(range, with: bytes)
    }

    func resizeModel(_ number: Int, to size: Int) {
        guard let old = files[number]?.content, old.count != size else { return }
        files[number]?.content =
            Array(old.prefix(size)) + repeatElement(0, count: max(0, size - old.count))
    }

    func takeSnapshot() throws {
        let identity = admin.random.next() | 1
        try submit(.snapshot(volume, name: "s\(identity)", .manual, identity: identity))
        guard case .snapshotDetails(let all) = try admin.files.ask(.snapshotDetails(volume)),
            let id = all.last?.id
        else { throw FileError.io }
        kept += files.keys.sorted().compactMap { files[$0] }.map {
            File(inode: $0.inode.inSnapshot(id), content: $0.content)
        }
    }

    func removeSnapshots() throws {
        guard case .snapshotDetails(let all) = try admin.files.ask(.snapshotDetails(volume)) else {
            throw FileError.io
        }
        kept.removeAll(where: \.inode.isHistorical)
        for snapshot in all { try submit(.removeSnapshot(snapshot.id)) }
    }

    /// Clones the last file, as of a new snapshot.
    func cloneFromSnapshot(into directory: InodeID) throws {
        try takeSnapshot()
        guard let source = kept.last else { return }
        let name = Program.name(10 + kept.count { !$0.inode.isHistorical })
        try submit(.clone([CloneItem(source.inode, .create, directory, name: name)]))
        kept.append(
            File(inode: try admin.files.lookup(directory, name).inode, content: source.content))
        reached.insert("clone")
    }

    /// Stops all clients and masters, and adopts the cell with masters from the dump that `dump`
    /// then writes. Client 5 becomes the administrator.
    func restoreMasters(from dump: (([UInt8]) -> Void) throws -> Void) {
        for program in [writer, observer, admin] + workers { program?.process.die() }
        for node in world.nodes.prefix(masters) { world.crash(node, power: true) }
        do {
            var bytes: [UInt8] = []
            try dump { bytes += $0 }
            var loaded = try MetadataDump(bytes: bytes)
            try loaded.startOver()
            world.startMasters(
                masters, from: loaded, segmentSize: ReplicasScenario.masterSegment, random: &random)
        } catch {
            return expect(false, "errors", "\(error)")
        }
        workers.append(admin)
        admin = libraryClient(5)
        perform(admin) { $0.connect() }
        wait(.seconds(5))
        operate(.adopt(withoutMissing: chunkServers.contains(where: \.isDestroyed)))
    }

    func withChaos(_ kinds: [FaultKind] = FaultKind.usual, _ body: () -> Void) {
        // Planned faults refer to their `Chaos` by number, so a run has only one.
        if chaos == nil {
            let swarm = Swarm(random: &random, allowed: kinds)
            chaos = Chaos(world: world, swarm: swarm, random: &random)
        }
        chaos?.begin(until: world.now + .seconds(3))
        body()
        wait(.seconds(3))
        chaos?.calm()
    }

    func destroy(_ node: SimNode) {
        node.isDestroyed = true
        world.crash(node, power: true)
    }

    // MARK: The state of the cell

    var allFiles: [File] { files.keys.sorted().compactMap { files[$0] } + kept }

    func base(of file: File) -> ChunkLayer? {
        try? metadata?.tree.chain(of: file.inode, index: 0).layers.last
    }

    /// The servers of the shards of a file, by position.
    func holders(of file: File?) -> [SimNode] {
        (file.flatMap(base)?.stripe?.columns ?? []).compactMap {
            metadata?.cluster.set($0).map { node(of: $0.configuration.primary) }
        }
    }

    func node(of disk: DiskID) -> SimNode { chunkServers[Int(disk.rawValue) - 1] }
    func disk(of node: SimNode) -> DiskID { DiskID(rawValue: UInt64(node.place - masters + 1)) }

    var isEncoding: Bool { metadata?.tree.stripes.encodings.isEmpty == false }

    /// Polls often enough to stop within an encoding or a rebuild.
    @discardableResult func run(atMost limit: Interval, until holds: () -> Bool) -> Bool {
        let deadline = world.now + limit
        while !holds(), world.now < deadline, world.failure == nil { wait(.milliseconds(5)) }
        return holds()
    }

    func awaitArchive() {
        run(atMost: .seconds(10)) { metadata != nil }
        let slot = metadata?.applied ?? .none
        perform(admin) { try $0.makeEmptyFile(Int(slot.rawValue) + 100, in: .root) }
        world.expect("recovery", within: .seconds(60)) {
            metadata?.archive.through ?? .none >= slot ? [] : ["the archive lags"]
        }
    }

    // MARK: Checks

    func read(_ file: File, by program: Program) throws -> [UInt8] {
        let open = try program.files.open(file.inode, options: OpenOptions(read: true)).0
        defer { program.files.release(open) }
        return try read(open, by: program)
    }

    func read(_ file: OpenFile, by program: Program) throws -> [UInt8] {
        var (content, part) = ([UInt8](), [UInt8](repeating: 0, count: 1 << 18))
        while true {
            let count = try part.withUnsafeMutableBytes {
                try program.files.read(file, at: UInt64(content.count), into: $0)
            }
            guard count > 0 else { return content }
            content += part[..<count]
        }
    }

    func checkContent(by program: Program? = nil) {
        perform(program ?? observer) { [self] program in
            for file in allFiles {
                expect(try read(file, by: program) == file.content, "content", "\(file.inode)")
            }
        }
    }

    func awaitRest() {
        world.expect("rest", within: .seconds(200), every: .seconds(1)) {
            guard let state = metadata else { return ["no master leads"] }
            let live = files.keys.sorted().compactMap { files[$0] }.filter { file in
                let base = base(of: file)
                // A code that is weaker than the goal leaves the layers of clones alone (E4).
                if code?.parity == 1,
                    kept.contains(where: { self.base(of: $0)?.chunk == base?.chunk })
                {
                    return false
                }
                let isLarge =
                    min(Int(base?.bounds.length ?? 0), file.content.count) > Limits.replicatedChunk
                return base?.stripe?.code != code && (isLarge || code == nil && base?.stripe != nil)
            }
            let moving = state.tree.stripes.groups.filter { group in
                group.stripes > 0 && group.replacement != nil
                    || state.disks(of: group.columns).contains { node(of: $0).isDestroyed }
            }
            return live.map { "\($0.inode) is in \(String(describing: base(of: $0)))" }
                + moving.map { "group \($0.key) is degraded" } + (isEncoding ? ["an encoding"] : [])
                + surplusShards(state)
        }
    }

    private func surplusShards(_ state: MasterState) -> [String] {
        guard state.restore.count == 0 else { return [] }
        let stripes = state.tree.stripes
        return chunkServers.flatMap { node -> [String] in
            guard let store = (node.core as? ChunkServerCore)?.store else { return [] }
            return (1...state.cluster.lastSet).map(SetID.init).compactMap { set in
                let record = state.cluster.set(set)
                guard record?.isColumn ?? true else { return nil }
                let isMember = record?.configuration.primary == disk(of: node)
                let wanted =
                    isMember ? stripes.groups(listing: set).reduce(0) { $0 + $1.stripes } : 0
                let found = store.usage(set).chunks
                return found == wanted
                    ? nil : "\(node.name) has \(found) of \(wanted) shards in \(set)"
            }
        }
    }

    func checkStripes() {
        guard world.failure == nil else { return }
        guard let state = metadata else { return expect(false, "stripe", "no master leads") }
        let stopped = StoppedCell(chunkServers.filter { !$0.isDestroyed })
        for file in allFiles {
            guard let code = base(of: file)?.stripe?.code else { continue }
            let hosts = holders(of: file).map { ($0.place - masters) / shape.perHost }
            expect(
                Set(holders(of: file).map(\.place)).count == code.width
                    && hosts.allSatisfy { host in hosts.count { $0 == host } <= code.parity },
                "stripe", "\(file.inode) is on \(holders(of: file).map(\.name))")
            let lost = Array((0..<code.width).shuffled(using: &random).prefix(code.parity))
            let attributes = try? state.tree.attributes(of: file.inode)
            let content = attributes.flatMap {
                try? stopped.content(of: $0, in: state, without: lost)
            }
            expect(content == file.content, "stripe", "\(file.inode) differs without \(lost)")
        }
    }

    /// Requires that no file has changed since `awaitArchive`.
    func checkRecovery() {
        guard world.failure == nil else { return }
        let stopped = StoppedCell(chunkServers.filter { !$0.isDestroyed })
        guard let state = try? stopped.recover()?.state else {
            return expect(false, "recovery", "the disks hold no archive")
        }
        for file in allFiles {
            let attributes = try? state.tree.attributes(of: file.inode)
            let content = attributes.flatMap { try? stopped.content(of: $0, in: state) }
            expect(content == file.content, "recovery", "\(file.inode) at slot \(state.applied)")
        }
    }
}
