// The audit after a metadata restore, against a scripted chunk server.

import Base
import FileTree
import Master
import MasterState
import Node
import Testing
import Wire

private final class RestoredCell {
    private(set) var metadata = MasterState()
    private(set) var audit = RestoreAudit()
    private let (server, disk) = (ServerID(rawValue: 1), DiskID(rawValue: 1))
    private let (set, incarnation) = (SetID(rawValue: 1), Incarnation(rawValue: 1))
    private(set) var session = SessionID.none
    private var number = RequestNumber(rawValue: 0)
    private var now = Instant.zero
    /// What the server says about the chunks of each file.
    var presence: [InodeID: ChunkPresence] = [:]
    var isConnected = true
    var isSilent = false
    private(set) var probes = 0

    init() {
        let address = PeerAddress(network: "", socket: "s", machine: "m")
        let record = DiskRecord(id: disk, server: server, incarnation: incarnation, capacity: 1)
        apply(
            .registerServer(
                ServerRecord(id: server, name: "s", rack: "", address: address), disks: [record]))
        apply(.createSet(members: [disk], primary: disk, minMembers: 1))
    }

    @discardableResult private func apply(_ action: Command.Action) -> Outcome {
        metadata.apply(Command(time: .zero, action: action), slot: metadata.applied.next)
    }
    @discardableResult func change(_ change: Change) -> Outcome {
        if !metadata.sessions.contains(session),
            case .session(let id, _) = apply(.openSession(nonce: number.rawValue + 1, label: ""))
        {
            (session, number) = (id, RequestNumber(rawValue: 0))
        }
        number = number.next
        let outcome = apply(.client(session, number: number, firstIncomplete: number, change))
        if case .volume(let change) = change { audit.didApply(change, outcome, metadata) }
        return outcome
    }

    @discardableResult
    func add(
        _ name: String, _ found: ChunkPresence, isSparse: Bool = false, chunks: Int = 1
    ) throws -> InodeID {
        change(
            .create(
                Creation(
                    parent: .root, name: Array(name.utf8), kind: .file, mode: 0o644, user: 0,
                    group: 0, device: 0, target: [], set: set)))
        let inode = try metadata.tree.lookup(.root, Array(name.utf8)).inode
        change(.allocate(inode, first: 0, sets: Array(repeating: set, count: chunks)))
        let end = FileEnd(
            inode: inode, end: UInt64(chunks * Limits.chunk),
            truncation: metadata.tree.firstTruncation,
            modified: .zero, isSparse: isSparse)
        change(.extend([end]))
        presence[inode] = found
        return inode
    }

    /// Makes the root a volume.
    func convert() {
        apply(.raise(format: 3))
        change(.volume(.create(.root)))
        for _ in 0..<4 { apply(.maintainVolumes(isShortOfSpace: false)) }
    }

    func restore() throws {
        #expect(metadata.startOver() == nil)
        apply(.operate(.adopt(withoutMissing: false)))
        var next = try #require(metadata.cluster.set(set)).configuration
        let base = next.epoch
        next.epoch = Epoch(rawValue: base.rawValue + Limits.loadedEpochs)
        #expect(apply(.adoptSet(next, base: base, incarnations: [incarnation])) == .set(next))
    }

    /// Runs the audit for ten seconds and joins all pages of its result.
    func run() throws -> RestoreLosses {
        for _ in 0..<100 {
            now = now + .milliseconds(100)
            let versions = isConnected ? [Peer.server(server): Release.current.version] : [:]
            for (_, frame) in audit.step(metadata, versions: versions, now: now) {
                let asked = try AuditRequest(frame).probes
                probes += asked.count
                let reply = AuditReply(
                    probes: asked, results: asked.map { presence[$0.chunk.inode] ?? .unknown })
                if !isSilent { audit.receive(try AuditReply(reply.frame())) }
            }
        }
        var all = audit.losses(after: 0, in: metadata)
        while let next = all.next {
            let page = audit.losses(after: next, in: metadata)
            #expect(page.files.count <= RestoreLosses.page)
            all.files += page.files
            all.next = page.next
        }
        return all
    }
}

extension RestoreLosses {
    fileprivate var names: [String] {
        files.map { String(decoding: $0.path, as: UTF8.self) + ($0.isCertain ? "" : "?") }
    }
}

struct RestoreAuditTests {
    @Test("Missing data is a loss, unless the file may always have had a hole there")
    func verdicts() throws {
        let cell = RestoredCell()
        try cell.add("whole", .complete)
        try cell.add("dropped", .destroyed)
        try cell.add("forgotten", .absent)
        try cell.add("holes", .partial, isSparse: true)
        try cell.add("only-holes", .absent, isSparse: true)
        try cell.add("image", .absent, isSparse: true, chunks: 2)
        #expect(try cell.run() == RestoreLosses() && cell.probes == 0)
        try cell.restore()
        try cell.add("new", .absent)
        #expect(try cell.run().names == ["/dropped", "/forgotten", "/only-holes?", "/image"])
        #expect(cell.probes == 7, "unchanged files are probed once")
    }

    @Test("A loss ends with removal or a complete rewrite, but not with a partial one")
    func endOfLoss() throws {
        let cell = RestoredCell()
        let files = try ["removed", "emptied", "rewritten", "patched"].map {
            try cell.add($0, .absent)
        }
        try cell.restore()
        #expect(try cell.run().lost == 4)
        cell.change(.unlink(parent: .root, name: Array("removed".utf8), holders: []))
        cell.change(.truncate(files[1], size: 0))
        cell.presence = [files[2]: .complete, files[3]: .partial]
        for file in files[2...] { cell.change(.truncate(file, size: 100)) }
        let result = try cell.run()
        #expect(result.names == ["/patched"] && result.lost == 1)
        let failing = try files[1...].map {
            cell.audit.hasLostData(try cell.metadata.tree.attributes(of: $0))
        }
        #expect(failing == [false, false, true])
    }

    @Test("Files stay unchecked while their server is absent or silent; then all are listed")
    func unanswered() throws {
        let cell = RestoredCell()
        for index in 0..<1_500 { try cell.add("\(index)", .absent) }
        try cell.restore()
        cell.isConnected = false
        #expect(try cell.run() == RestoreLosses(unchecked: 1_500) && cell.probes == 0)
        (cell.isConnected, cell.isSilent) = (true, true)
        #expect(try cell.run() == RestoreLosses(unchecked: 1_500))
        cell.isSilent = false
        let result = try cell.run()
        #expect(result.names == (0..<1_500).map { "/\($0)" } && result.unchecked == 0)
    }

    @Test("Losses in snapshots are listed until their removal, and deleted files once restored")
    func volumes() throws {
        let (cell, volume) = (RestoredCell(), VolumeID(rawValue: 1))
        cell.convert()
        let emptied = try cell.add("emptied", .absent)
        #expect(cell.change(.volume(.snapshot(volume, name: "s", .manual, identity: 1))) == .done)
        cell.change(.truncate(emptied, size: 0))
        let (deleted, name) = (try cell.add("deleted", .absent), Array("deleted".utf8))
        cell.change(.unlink(parent: .root, name: name, holders: []))
        try cell.restore()
        #expect(try cell.run().names == ["/.snapshots/s/emptied"])
        #expect(!cell.audit.hasLostData(try cell.metadata.tree.attributes(of: emptied)))
        cell.change(.volume(.removeSnapshot(BarrierNumber(rawValue: 1))))
        #expect(try cell.run() == RestoreLosses())
        cell.change(
            .volume(.undelete(DeletedKey(volume: volume, number: 1), parent: .root, name: name)))
        #expect(
            try cell.metadata.tree.chain(of: deleted, index: 0).frozen.map(\.bounds.mustExist) == [
                true
            ])
        #expect(cell.audit.losses(after: 0, in: cell.metadata).unchecked == 1)
        #expect(try cell.run().names == ["/deleted"])
    }

    @Test("A snapshot's loss is listed while its removed file is open, and passes to its clones")
    func clones() throws {
        let (cell, volume) = (RestoredCell(), VolumeID(rawValue: 1))
        let snapshot = BarrierNumber(rawValue: 1)
        cell.convert()
        let file = try cell.add("file", .absent)
        #expect(cell.change(.volume(.snapshot(volume, name: "s", .manual, identity: 1))) == .done)
        try cell.restore()
        cell.change(.renewSession)
        #expect(try cell.run().names == ["/file"])
        cell.change(.unlink(parent: .root, name: Array("file".utf8), holders: [cell.session]))
        #expect(try cell.run().names == ["/.snapshots/s/file"])
        cell.change(.releaseOrphans([file]))
        #expect(try cell.run().names == ["/.snapshots/s/file"])
        let copy = CloneItem(file.inSnapshot(snapshot), .create, .root, name: Array("copy".utf8))
        cell.change(.volume(.clone([copy])))
        cell.change(.volume(.removeSnapshot(snapshot)))
        #expect(cell.audit.losses(after: 0, in: cell.metadata).unchecked == 1)
        #expect(try cell.run().names == ["/copy"])
    }
}
