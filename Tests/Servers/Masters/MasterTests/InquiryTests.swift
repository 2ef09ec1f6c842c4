// Inquiries, verdicts and the files that they affect, on the metadata alone (L1 to L6).

import Base
import FileTree
import Master
import MasterState
import Testing
import Wire

/// One set on one disk.
private final class DoubtedCell {
    private(set) var metadata = MasterState()
    private let (server, disk) = (ServerID(rawValue: 1), DiskID(rawValue: 1))
    let (set, volume) = (SetID(rawValue: 1), VolumeID(rawValue: 1))
    private let incarnation = Incarnation(rawValue: 1)
    private(set) var session = SessionID.none
    private var number = RequestNumber(rawValue: 0)
    private var time = Timestamp.zero + .seconds(1_000)
    /// What the server says about the chunks of each file.
    private var presence: [InodeID: ChunkPresence] = [:]
    private(set) var probes = 0

    init() {
        let address = PeerAddress(network: "", socket: "s", machine: "m")
        let record = DiskRecord(id: disk, server: server, incarnation: incarnation, capacity: 1)
        apply(.raise(format: 3))
        apply(
            .registerServer(
                ServerRecord(id: server, name: "s", rack: "", address: address), disks: [record]))
        apply(.createSet(members: [disk], primary: disk, minMembers: 1))
    }

    @discardableResult func apply(_ action: Command.Action) -> Outcome {
        time = time + .milliseconds(1)
        return metadata.apply(Command(time: time, action: action), slot: metadata.applied.next)
    }

    @discardableResult func change(_ change: Change) -> Outcome {
        if !metadata.sessions.contains(session),
            case .session(let id, _) = apply(.openSession(nonce: number.rawValue + 1, label: ""))
        {
            (session, number) = (id, RequestNumber(rawValue: 0))
        }
        number = number.next
        return apply(.client(session, number: number, firstIncomplete: number, change))
    }

    @discardableResult
    func add(
        _ name: String, _ found: ChunkPresence = .absent, isSparse: Bool = false, chunks: Int = 1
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
            truncation: metadata.tree.firstTruncation, modified: .zero, isSparse: isSparse)
        change(.extend([end]))
        presence[inode] = found
        return inode
    }

    func remove(_ name: String, holders: [SessionID] = []) {
        change(.unlink(parent: .root, name: Array(name.utf8), holders: holders))
    }

    /// Makes the root a volume.
    func convert(keepsDeleted: Bool) {
        change(.volume(.create(.root)))
        for _ in 0..<4 { apply(.maintainVolumes(isShortOfSpace: false)) }
        var settings = VolumeSettings()
        settings.keepDeletedSeconds = keepsDeleted ? 3_600 : 0
        #expect(change(.volume(.configure(volume, settings))) == .done)
    }

    /// Takes the first snapshot, whose name is `s`.
    func snapshot() -> BarrierNumber {
        #expect(change(.volume(.snapshot(volume, name: "s", .manual, identity: 1))) == .done)
        return BarrierNumber(rawValue: 1)
    }

    func restore() throws {
        #expect(metadata.startOver() == nil)
        apply(.operate(.adopt(withoutMissing: false)))
        var next = try #require(metadata.cluster.set(set)).configuration
        let base = next.epoch
        next.epoch = Epoch(rawValue: base.rawValue + Limits.loadedEpochs)
        #expect(apply(.adoptSet(next, base: base, incarnations: [incarnation])) == .set(next))
    }

    /// Accepts the loss of the records after this one.
    func doubt(after record: UInt64) {
        apply(.raise(format: Release.current.format))
        let operation = Operation.doubtSet(set, intactThrough: RecordNumber(rawValue: record))
        #expect(apply(.operate(operation)) == .done)
    }

    func inquiry() throws -> Inquiry { try #require(metadata.doubts.inquiries[set]) }

    func place(of file: InodeID) throws -> LayoutChunk {
        try #require(metadata.tree.layers(of: file).first).place
    }

    func chunk(of file: InodeID) throws -> RecordedChunk {
        let place = try place(of: file)
        return try #require(metadata.tree.recordedChunk(place))
    }

    func verdicts(on files: [InodeID]) throws -> [ChunkVerdict] {
        try files.map { metadata.verdict(on: try place(of: $0)) }
    }

    func judge(
        _ file: InodeID, _ verdict: ChunkVerdict, asOf slot: Slot? = nil, closes: Bool = false
    ) throws {
        let chunks = [JudgedChunk(place: try place(of: file), verdict: verdict)]
        let verdicts = Verdicts(
            asOf: slot ?? metadata.applied, chunks: chunks, closed: closes ? [set] : [])
        #expect(apply(.judge(verdicts)) == .done)
    }

    /// Judges every chunk that is in doubt, and closes the inquiry.
    func check() throws {
        let (inquiry, state) = (try inquiry(), metadata)
        var (cursor, verdicts) = (ChunkCursor.start, Verdicts(asOf: state.applied, closed: [set]))
        while true {
            if case .end = cursor { break }
            let chunks = state.tree.nextChunks(&cursor) { state.inquiry(into: $0) != nil }
            for chunk in chunks {
                let verdict = inquiry.verdict(
                    on: chunk, presence[chunk.place.chunk.inode] ?? .unknown)
                verdicts.chunks.append(JudgedChunk(place: chunk.place, verdict: verdict))
            }
        }
        probes += verdicts.chunks.count
        #expect(apply(.judge(verdicts)) == .done)
    }

    /// The paths of all versions with a failed chunk. A question mark follows a doubtful one.
    var affected: [String] {
        let (tree, doubts) = (metadata.tree, metadata.doubts)
        let versions = tree.inodeSlots.flatMap { slot in
            tree.versions(at: slot) { doubts.failure(of: $0.place) != nil } ?? []
        }
        let paths = tree.anyPaths(of: versions.map(\.inode), limit: LostRange.pathLimit)
        return zip(versions, paths).map { version, path in
            let isLost = version.chains.joined().contains { doubts.failure(of: $0.place) == .lost }
            let marks = (isLost ? "" : "?") + (version.isDeleted ? " (deleted)" : "")
            return String(decoding: path, as: UTF8.self) + marks
        }
    }
}

extension Inquiry {
    fileprivate func verdict(
        on chunk: RecordedChunk, _ presence: ChunkPresence, isLonger: Bool = false,
        intactBefore: Timestamp = .zero, lacksWrites: Bool = false
    ) -> ChunkVerdict {
        var facts = ChunkFacts(presence)
        facts.isLonger = isLonger
        return verdict(on: chunk, facts, intactBefore: intactBefore, lacksWrites: lacksWrites)
    }
}

struct InquiryTests {
    @Test("After a restore, missing data is lost, or doubtful if it may always have been a hole")
    func restoredChunks() throws {
        let cell = DoubtedCell()
        try cell.add("whole", .complete)
        try cell.add("dropped", .deleted, isSparse: true)
        try cell.add("forgotten", .absent)
        try cell.add("cut", .truncated)
        try cell.add("holes", .partial, isSparse: true)
        try cell.add("never-written", .unwritten, isSparse: true)
        try cell.add("only-holes", .absent, isSparse: true)
        try cell.add("image", .absent, isSparse: true, chunks: 2)
        #expect(!cell.metadata.doubts.isActive)
        try cell.restore()
        let new = try cell.add("new", .absent)
        #expect(try cell.verdicts(on: [new]) == [.intact])
        try cell.check()
        #expect(cell.affected == ["/dropped", "/forgotten", "/cut?", "/only-holes?", "/image?"])
        #expect(cell.probes == 9, "each restored chunk is probed once")
    }

    @Test("A restored chunk that has grown is doubtful, unless a truncation has yet to reach it")
    func longerChunks() throws {
        let cell = DoubtedCell()
        let file = try cell.add("file")
        try cell.restore()
        var (inquiry, chunk) = (try cell.inquiry(), try cell.chunk(of: file))
        #expect(inquiry.verdict(on: chunk, .complete, isLonger: true) == .doubtful)
        chunk.isBeingCut = true
        #expect(inquiry.verdict(on: chunk, .complete, isLonger: true) == .intact)
        #expect(inquiry.verdict(on: chunk, .unknown) == .pending)
        #expect(inquiry.verdict(on: chunk, .partial) == .intact)
        #expect(inquiry.verdict(on: chunk, .partial, lacksWrites: true) == .doubtful)
        cell.doubt(after: 5)
        inquiry = try cell.inquiry()
        #expect(inquiry.restoredAt != nil && inquiry.intactThrough == RecordNumber(rawValue: 5))
    }

    @Test("In an outdated set, only a complete chunk that predates the lost writes is intact")
    func outdatedChunks() throws {
        let cell = DoubtedCell()
        let files = [try cell.add("dense"), try cell.add("sparse", isSparse: true)]
        cell.doubt(after: 5)
        let inquiry = try cell.inquiry()
        let (dense, sparse) = (try cell.chunk(of: files[0]), try cell.chunk(of: files[1]))
        let later = sparse.lastWrite + .seconds(1)
        #expect(inquiry.verdict(on: dense, .complete, intactBefore: later) == .intact)
        #expect(inquiry.verdict(on: dense, .complete, intactBefore: dense.lastWrite) == .pending)
        #expect(inquiry.verdict(on: dense, .unwritten, intactBefore: later) == .lost)
        for presence in [ChunkPresence.partial, .absent, .unwritten] {
            #expect(inquiry.verdict(on: sparse, presence, intactBefore: later) == .doubtful)
        }

        var facts = ChunkFacts(.complete)
        let times = [0, 5, 6].map { (record: UInt64) in
            facts.firstRecord = RecordNumber(rawValue: record)
            return inquiry.intactTime(provedBy: dense, facts)
        }
        #expect(times == [.zero, dense.born + Limits.journalDrift * -2, .zero])
    }

    @Test("A further loss voids intact verdicts, and an earlier check cannot end its inquiry (L4)")
    func furtherLoss() throws {
        let cell = DoubtedCell()
        let files = [try cell.add("a"), try cell.add("b")]
        cell.doubt(after: 5)
        let early = cell.metadata.applied
        #expect(try cell.verdicts(on: files) == [.pending, .pending])
        try cell.judge(files[0], .intact, asOf: early)
        try cell.judge(files[1], .doubtful, asOf: early)
        #expect(try cell.verdicts(on: files) == [.intact, .doubtful])

        cell.doubt(after: 9)
        #expect(try cell.inquiry().intactThrough == RecordNumber(rawValue: 5))
        try cell.judge(files[0], .intact, asOf: early, closes: true)
        #expect(try cell.verdicts(on: files) == [.pending, .doubtful])
        try cell.judge(files[1], .intact, closes: true)
        #expect(try cell.verdicts(on: files) == [.intact, .doubtful], "only an operator clears it")
        #expect(cell.metadata.doubts.inquiries.isEmpty && cell.metadata.doubts.isDoubted(cell.set))
    }

    @Test("A checkpoint keeps inquiries and verdicts, and the digest covers them")
    func checkpoint() throws {
        let cell = DoubtedCell()
        let files = try ["a", "b", "c", "d"].map { try cell.add($0) }
        try cell.restore()
        cell.doubt(after: 5)
        let verdicts: [ChunkVerdict] = [.intact, .doubtful, .lost, .pending]
        for (file, verdict) in zip(files, verdicts) { try cell.judge(file, verdict) }
        var (encoder, decoder) = (CheckpointEncoder(cell.metadata), CheckpointDecoder())
        encoding: while true {
            switch encoder.advance(items: 1) {
            case .more: break
            case .block(let block): try decoder.add(block[...])
            case .end: break encoding
            }
        }
        let loaded = try decoder.finish()
        #expect(try files.map { loaded.verdict(on: try cell.place(of: $0)) } == verdicts)
        #expect(try loaded.doubts.inquiries[cell.set] == cell.inquiry())
        #expect(loaded.digest() == cell.metadata.digest())

        let place = try cell.place(of: files[3])
        let digests = verdicts.map { verdict in
            var state = loaded
            let chunks = [JudgedChunk(place: place, verdict: verdict)]
            let action = Command.Action.judge(Verdicts(asOf: state.applied, chunks: chunks))
            _ = state.apply(Command(time: .zero, action: action), slot: state.applied.next)
            return state.digest()
        }
        #expect(digests.dropFirst().allSatisfy { $0 != digests[0] } && digests[1] != digests[2])
    }

    @Test("Accepting a file clears its doubtful chunks, also in snapshots, but no lost ones (L5)")
    func acceptance() throws {
        let cell = DoubtedCell()
        cell.convert(keepsDeleted: false)
        let files = [try cell.add("a", .truncated), try cell.add("b", .truncated)]
        let snapshot = cell.snapshot()
        let lost = try cell.add("lost")
        try cell.restore()
        try cell.check()
        #expect(cell.affected == ["/a?", "/.snapshots/s/a?", "/b?", "/.snapshots/s/b?", "/lost"])
        #expect(cell.apply(.operate(.acceptFiles([files[0], lost]))) == .done)
        #expect(cell.affected == ["/b?", "/.snapshots/s/b?", "/lost"])
        #expect(cell.apply(.operate(.acceptFiles([files[1].inSnapshot(snapshot)]))) == .done)
        #expect(try cell.verdicts(on: files + [lost]) == [.intact, .intact, .lost])
    }

    @Test("A loss ends when the file gives up its chunk, and the verdict with the deletion")
    func endOfLoss() throws {
        let cell = DoubtedCell()
        let files = try ["removed", "emptied", "shortened"].map { try cell.add($0) }
        cell.doubt(after: 5)
        try cell.check()
        #expect(cell.affected == ["/removed", "/emptied", "/shortened"])
        let kept = try cell.place(of: files[2]).chunk
        cell.remove("removed")
        cell.change(.truncate(files[1], size: 0))
        cell.change(.truncate(files[2], size: 100))
        #expect(cell.affected == ["/shortened"])
        #expect(cell.metadata.doubts.failedChunks(in: cell.set).count == 3)
        cell.apply(.tick)
        cell.apply(.confirmDrops([cell.metadata.tree.chunks.lastOrder]))
        #expect(cell.metadata.doubts.failedChunks(in: cell.set) == [kept])
    }

    @Test("Losses in snapshots are listed until their removal, and so are deleted files")
    func volumes() throws {
        let cell = DoubtedCell()
        cell.convert(keepsDeleted: true)
        let emptied = try cell.add("emptied")
        let snapshot = cell.snapshot()
        cell.change(.truncate(emptied, size: 0))
        try cell.add("deleted")
        cell.remove("deleted")
        try cell.restore()
        try cell.check()
        #expect(cell.affected == ["/.snapshots/s/emptied", "/deleted (deleted)"])
        cell.change(.volume(.removeSnapshot(snapshot)))
        #expect(cell.affected == ["/deleted (deleted)"])
        let key = DeletedKey(volume: cell.volume, number: 1)
        cell.change(.volume(.undelete(key, parent: .root, name: Array("back".utf8))))
        #expect(cell.affected == ["/back"])
    }

    @Test("A snapshot's loss is listed while its removed file is open, and passes to its clones")
    func clones() throws {
        let cell = DoubtedCell()
        cell.convert(keepsDeleted: false)
        let file = try cell.add("file")
        let snapshot = cell.snapshot()
        try cell.restore()
        try cell.check()
        cell.change(.renewSession)
        #expect(cell.affected == ["/file", "/.snapshots/s/file"])
        cell.remove("file", holders: [cell.session])
        #expect(cell.affected == ["/.snapshots/s/file"])
        cell.change(.releaseOrphans([file]))
        #expect(cell.affected == ["/.snapshots/s/file"])
        let copy = CloneItem(file.inSnapshot(snapshot), .create, .root, name: Array("copy".utf8))
        cell.change(.volume(.clone([copy])))
        cell.change(.volume(.removeSnapshot(snapshot)))
        #expect(cell.affected == ["/copy"])
    }
}
