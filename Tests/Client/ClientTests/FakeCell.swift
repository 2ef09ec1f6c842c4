// A cell in the test's own process: one master and three chunk servers behind real sockets, with
// the rules of the real ones that a client depends on, and faults on demand.

import Base
import Client
import ClientData
import ClientSessions
import Glibc
import NIOCore
import NIOPosix
import Synchronization
import Transport
import Wire

/// One listener; `handle` gives the replies to a frame.
private final class FakeServer: LinkOwner {
    private let handle: @Sendable (Frame) -> [Frame]
    private let delay: @Sendable (Frame) -> Interval?
    private let loop: any EventLoop
    init(
        on loop: any EventLoop, delay: @escaping @Sendable (Frame) -> Interval?,
        _ handle: @escaping @Sendable (Frame) -> [Frame]
    ) {
        self.loop = loop
        self.delay = delay
        self.handle = handle
    }
    func linkOpened(_ link: Link) {}
    func linkReceived(_ frame: Frame, on link: Link) {
        guard let delay = delay(frame) else { return answer(frame, on: link) }
        loop.scheduleTask(in: .nanoseconds(delay.nanoseconds)) { self.answer(frame, on: link) }
    }
    private func answer(_ frame: Frame, on link: Link) {
        for var reply in handle(frame) {
            reply.request = frame.request
            link.send(reply)
        }
        link.flush()
    }
    func linkClosed(_ link: Link, because error: TransportError) {}
}

/// What goes wrong.
struct Faults {
    /// Answers a write in place of doing it; nil does it.
    var write: (@Sendable (WriteRequest) -> ChunkStatus?)?
    /// Does the write but loses the answer.
    var losesWriteReply: (@Sendable (WriteRequest) -> Bool)?
    /// Answers a read in place of doing it, by the server's index; nil does it.
    var read: (@Sendable (Int, ReadRequest) -> ChunkStatus?)?
    /// Never answers a read.
    var ignoresRead: (@Sendable (Int) -> Bool)?
    /// The time that a disk needs for a read or write. Its server then answers probes at once.
    var diskLatency: Interval?
    /// Whether the masters believe a server to be down.
    var isDown: (@Sendable (Int) -> Bool)?
    /// The epoch of every set, in place of the state's.
    var epoch: (@Sendable () -> Epoch)?
    /// Servers whose stored bytes are all damaged.
    var damaged: Set<Int> = []
    /// Blocks in one reply.
    var blocksPerReply = 64
    /// Does the change but loses the answer.
    var losesChangeReply: (@Sendable (Change) -> Bool)?
    /// Answers in place of the leader.
    var metadata: (@Sendable (MetadataRequest) -> MetadataReply?)?
}

/// The state of the cell.
struct FakeState {
    struct File {
        var attributes: Attributes
        var truncation: UInt32 = 0
        var cuts: [Cut] = []
        var chunks: [UInt32: LayoutChunk] = [:]
    }
    struct Stored {
        var extent: Extent
        var visible: UInt32
    }
    struct Block: Hashable {
        let chunk: ChunkID
        let block: UInt16
    }
    struct Number: Hashable {
        let session: SessionID
        let number: RequestNumber
        var set = SetID(rawValue: 0)
    }
    static func now() -> Int64 {
        var time = timespec()
        clock_gettime(CLOCK_REALTIME, &time)
        return Int64(time.tv_sec) * 1_000_000_000 + Int64(time.tv_nsec)
    }
    var faults = Faults()
    var volume = FakeVolume()
    var files: [InodeID: File] = [:]
    var names: [[UInt8]: InodeID] = [:]
    var blocks: [Block: [Stored]] = [:]
    var truncations: [ChunkID: UInt32] = [:]
    /// They read as if nobody had ever written there, and take writes for nothing.
    var dropped: Set<ChunkID> = []
    var sessions: Set<SessionID> = []
    var lastSession: UInt64 = 0
    var replies: [Number: Outcome] = [:]
    var written: Set<Number> = []
    var epochs: [SetID: Epoch] = [:]
    /// Nanoseconds since 1970, of the last change.
    var clock = now()
    var opened: [InodeID: Int] = [:]
    /// Who may append to a file, and files to which others want to.
    var appenders: [InodeID: SessionID] = [:]
    var wanted: Set<InodeID> = []
    /// What was done, for tests.
    var changes: [Change] = []
    var reads = 0
    var writes = 0
    var writeRequests = 0
    /// The revalidations of open files.
    var looks = 0
    /// The reads and writes that have arrived, including those that a slow disk still delays.
    var diskRequests = 0
    /// The reads of data, with the index of their server.
    var dataReads: [(server: Int, request: ReadRequest)] = []
    /// The payload bytes in the reply to each `PageRequest`.
    var pageReplies: [Int] = []
}

final class FakeCell: Sendable {
    static let servers = 3
    let state = Mutex(FakeState())
    let target: CellTarget
    private let group = MultiThreadedEventLoopGroup(numberOfThreads: 1)
    private let listeners: [Listener]
    private let views: @Sendable (Epoch, SetID) -> SetView

    /// Holds the sockets of all cells. They listen until the process ends.
    private static let folder: String = {
        let path = "/tmp/martlet-test-\(getpid())-\(UInt32.random(in: 0 ... .max))"
        mkdir(path, 0o700)
        atexit {
            var found = glob_t()
            glob(FakeCell.folder + "/*", 0, nil, &found)
            for index in 0..<Int(found.gl_pathc) { unlink(found.gl_pathv[index]!) }
            rmdir(FakeCell.folder)
        }
        return path
    }()

    init() throws {
        let prefix = "\(Self.folder)/\(UInt64.random(in: 0 ... .max))"
        let cell = CellID(high: 1, low: 2)
        let key = CellKey(bytes: [UInt8](repeating: 7, count: 32))!
        let loop = group.next()
        let shared = Shared()
        func listen(
            _ name: String, _ role: PeerRole, _ node: UInt64,
            _ handle: @escaping @Sendable (FakeCell, Frame) -> [Frame]
        ) throws -> Listener {
            let identity = PeerIdentity(cell: cell, role: role, node: node)
            let server = FakeServer(
                on: loop, delay: { shared.cell?.delay(of: $0) },
                { frame in shared.cell.map { handle($0, frame) } ?? [] })
            return try Listener.open(
                network: "", socket: "\(prefix)-\(name)",
                credentials: Credentials(
                    identity: identity, keys: KeyRing(key)),
                owner: server, counters: TransportCounters(), on: loop)
        }
        var listeners = [try listen("master", .master, 1) { $0.master($1) }]
        for index in 0..<Self.servers {
            listeners.append(
                try listen("chunk\(index)", .chunkServer, UInt64(index + 1)) { cell, frame in
                    cell.chunkServer(index, frame)
                })
        }
        self.listeners = listeners
        let addresses = listeners.map(\.address)
        target = CellTarget(
            cell: cell, keys: KeyRing(key),
            masters: [MasterTarget(id: MasterID(rawValue: 1), address: addresses[0])])
        views = { epoch, set in
            let disks = (1...Self.servers).map { DiskID(rawValue: UInt64($0)) }
            let primary = disks[Int(set.rawValue + epoch.rawValue - 1) % Self.servers]
            return SetView(
                configuration: SetConfiguration(
                    set: set, epoch: epoch, primary: primary, members: disks),
                locations: disks.map { disk in
                    DiskLocation(
                        disk: disk, server: ServerID(rawValue: disk.rawValue),
                        address: addresses[Int(disk.rawValue)], isUp: true)
                })
        }
        shared.set(self)
    }
    private final class Shared: Sendable {
        private let held = Mutex<FakeCell?>(nil)
        var cell: FakeCell? { held.withLock { $0 } }
        func set(_ cell: FakeCell) { held.withLock { $0 = cell } }
    }

    func client(
        deadline: Interval? = .seconds(20), cacheBytes: Int = 1 << 20, memory: ClientMemory? = nil
    ) throws -> FileSystem {
        var options = ClientOptions(
            label: "test", cacheBytes: cacheBytes, writeBufferBytes: 8 << 20, deadline: deadline)
        options.memory = memory
        let client = FileSystem(target: target, options: options)
        try client.connect()
        return client
    }
    private func delay(of frame: Frame) -> Interval? {
        if Self.isParked(frame) { return .milliseconds(20) }
        let usesDisk = frame.kind == .writeRequest || (try? ReadRequest(frame))?.count ?? 0 > 0
        guard usesDisk else { return nil }
        return state.withLock { state in
            state.diskRequests += 1
            return state.faults.diskLatency
        }
    }
    func setFaults(_ change: (inout Faults) -> Void) {
        state.withLock { change(&$0.faults) }
    }
    func view(_ set: SetID, _ state: FakeState) -> SetView {
        let epoch = state.faults.epoch?() ?? state.epochs[set] ?? Epoch(rawValue: 1)
        var view = views(epoch, set)
        view.isDoubted = state.volume.lostLayer != nil
        for index in view.locations.indices {
            view.locations[index].isUp = state.faults.isDown?(index) != true
        }
        return view
    }
}

// The master.
extension FakeCell {
    /// Questions that are answered when there is news.
    fileprivate static func isParked(_ frame: Frame) -> Bool {
        guard frame.kind == .metadataRequest, let request = try? MetadataRequest(frame) else {
            return false
        }
        switch request.body {
        case .query(.session(.wanted)), .query(.session(.awaitLock)): return true
        default: return false
        }
    }

    private func lock(
        _ wish: FileLock, _ session: SessionID, _ state: inout FakeState
    ) -> Outcome {
        guard let file = state.files[wish.inode] else { return .failed(.stale) }
        let holder = state.appenders[wish.inode] ?? session
        if holder != session, state.sessions.contains(holder) {
            state.wanted.insert(wish.inode)
            return .held(holder, wish)
        }
        state.appenders[wish.inode] = session
        return .opened(file.attributes, layout(wish.inode, 0, 1, state))
    }

    private func master(_ frame: Frame) -> [Frame] {
        guard let request = try? MetadataRequest(frame) else { return [] }
        return state.withLock { state in
            if let reply = state.faults.metadata?(request) { return [reply.frame()] }
            switch request.body {
            case .query(let query): return [answer(query, request.session, &state).frame()]
            case .change(let change):
                let number = FakeState.Number(session: request.session, number: request.number)
                let isOpening = if case .openSession = change { true } else { false }
                guard isOpening || state.sessions.contains(request.session) else {
                    return [MetadataReply.outcome(.sessionDead).frame()]
                }
                let outcome: Outcome
                if !isOpening, let known = state.replies[number] {
                    outcome = known
                } else {
                    state.clock = max(state.clock + 1, FakeState.now())
                    outcome = apply(change, request.session, &state)
                    state.changes.append(change)
                    if !isOpening { state.replies[number] = outcome }
                }
                let isLost = state.faults.losesChangeReply?(change) == true
                return isLost ? [] : [reply(to: change, outcome, state).frame()]
            }
        }
    }

    private func answer(
        _ query: MetadataQuery, _ session: SessionID, _ state: inout FakeState
    ) -> MetadataReply {
        switch query {
        case .read(.lookup(_, let name)):
            guard let inode = state.names[name], let file = state.files[inode] else {
                return .outcome(.failed(.notFound))
            }
            return .outcome(.entry(file.attributes))
        case .read(.attributes(let inode)):
            return .outcome(
                state.files[inode].map { .entry($0.attributes) } ?? .failed(.stale))
        case .session(.open(let inode)), .session(.openForWriting(let inode)):
            guard state.sessions.contains(session) else { return .outcome(.sessionDead) }
            guard let file = state.files[inode] else { return .outcome(.failed(.stale)) }
            state.opened[inode, default: 0] += 1
            return .outcome(.opened(file.attributes, layout(inode, 0, 1, state)))
        case .session(.close(let inode)):
            state.opened[inode, default: 0] -= 1
            return .outcome(.done)
        case .read(.layout(let inode, let first, let count)):
            return .outcome(.layout(layout(inode, first, count, state)))
        case .read(.look(let files)):
            state.looks += 1
            let outcomes = files.map { known -> FileEndOutcome in
                guard let file = state.files[known.inode] else { return .failed(.stale) }
                return file.truncation == known.truncation
                    ? .done(file.attributes)
                    : .outdated(file.attributes, layout(known.inode, 0, 0, state))
            }
            return .outcome(.extended(outcomes))
        case .read(.sets(let sets)): return .sets(sets.map { view($0, state) })
        case .session(.awaitLock(let wish, _)):
            let holder = state.appenders[wish.inode] ?? session
            let isHeld = holder != session && state.sessions.contains(holder)
            return .outcome(isHeld ? .held(holder, wish) : .done)
        case .read(.volume(let query)): return answer(query, &state)
        case .session(.wanted) where !state.volume.recalls.isEmpty:
            return .volume(.recalls(exchange(&state.volume.recalls, with: [])))
        case .session(.wanted):
            return .wanted(state.wanted.filter { state.appenders[$0] == session }.sorted())
        case .session(.abandoned(let version)):
            return .abandoned(AbandonedFiles(fenceVersion: version, inodes: [], isComplete: true))
        case .session(.writing): return .outcome(.done)
        // This master takes no announcements of overwrites, which the current format needs.
        case .read(.format): return .format(Release.previous.format)
        case .read(.statistics):
            return .statistics(CellStatistics(capacity: 1, free: 1, files: 1))
        default: return .outcome(.failed(.notSupported))
        }
    }

    func layout(
        _ inode: InodeID, _ first: UInt32, _ count: UInt32, _ state: FakeState
    ) -> Layout {
        guard let file = state.files[inode] else {
            return Layout(inode: inode, truncation: 0, cuts: [], chunks: [], sets: [])
        }
        let chunks = (first..<first + count).compactMap { file.chunks[$0] }
        var layout = Layout(
            inode: inode, truncation: file.truncation, cuts: file.cuts, chunks: chunks,
            sets: Set(chunks.map(\.set)).sorted().map { view($0, state) })
        layout.stamp = state.volume.stamps[inode] ?? .none
        layout.isLayered = state.volume.frozen[inode] != nil
        return layout
    }

    func place(_ inode: InodeID, _ index: UInt32, _ version: UInt32) -> LayoutChunk {
        LayoutChunk(
            chunk: ChunkID(inode: inode, index: index, version: version),
            set: SetID(rawValue: (inode.rawValue + UInt64(index)) % 4 + 1))
    }

    private func apply(
        _ change: Change, _ session: SessionID, _ state: inout FakeState
    ) -> Outcome {
        let now = Timestamp(nanoseconds: state.clock)
        switch change {
        case .openSession:
            state.lastSession += 1
            state.sessions.insert(SessionID(rawValue: state.lastSession))
            return .session(SessionID(rawValue: state.lastSession), time: now)
        case .renewSession: return .orphans([], time: now)
        case .create(let creation):
            if state.names[creation.name] != nil { return .failed(.exists) }
            let inode = InodeID(rawValue: UInt64(state.files.count + 2))
            var file = FakeState.File(
                attributes: Attributes(
                    inode: inode, kind: creation.kind, mode: creation.mode, modified: now,
                    changed: now))
            file.chunks[0] = place(inode, 0, 0)
            file.attributes.volume = state.volume.id
            state.volume.stamps[inode] = state.volume.barrier
            state.files[inode] = file
            state.names[creation.name] = inode
            if creation.isOpen { state.opened[inode, default: 0] += 1 }
            return .created(file.attributes, layout(inode, 0, 1, state))
        case .extend(let files, _): return .extended(files.map { extend($0, now, &state) })
        case .truncate(_, Change.currentSize): return .done
        case .truncate(let inode, let size): return truncate(inode, size, now, &state)
        case .allocate(let inode, let first, let sets):
            let count = UInt32(sets.count)
            for index in first..<first + count where state.files[inode]?.chunks[index] == nil {
                let version = state.files[inode]?.truncation ?? 0
                state.files[inode]?.chunks[index] = place(inode, index, version)
            }
            return .layout(layout(inode, first, count, state))
        case .reallocate(let place, _): return reallocate(place, &state)
        case .setAttributes(let inode, let changes):
            guard var file = state.files[inode] else { return .failed(.stale) }
            if let mode = changes.mode { file.attributes.mode = mode }
            if case .at(let time)? = changes.modified { file.attributes.modified = time }
            file.attributes.changed = now
            state.files[inode] = file
            return .entry(file.attributes)
        case .lock(let wish, _): return lock(wish, session, &state)
        case .unlock(let ranges):
            for range in ranges where state.appenders[range.inode] == session {
                state.appenders[range.inode] = nil
                state.wanted.remove(range.inode)
            }
            return .done
        case .volume(let change): return apply(change, session, &state)
        case .closeSession: return .done
        default: return .failed(.notSupported)
        }
    }

    private func extend(
        _ end: FileEnd, _ now: Timestamp, _ state: inout FakeState
    ) -> FileEndOutcome {
        guard var file = state.files[end.inode] else { return .failed(.stale) }
        guard file.truncation == end.truncation else {
            return .outdated(file.attributes, layout(end.inode, 0, 0, state))
        }
        file.attributes.size = max(file.attributes.size, end.end)
        file.attributes.modified = end.modified
        file.attributes.changed = now
        state.files[end.inode] = file
        return .done(file.attributes)
    }

    private func truncate(
        _ inode: InodeID, _ size: UInt64, _ now: Timestamp, _ state: inout FakeState
    ) -> Outcome {
        guard var file = state.files[inode] else { return .failed(.stale) }
        if size < file.attributes.size {
            file.truncation += 1
            let cut = UInt32(size / UInt64(Limits.chunk))
            let from = UInt32(size % UInt64(Limits.chunk))
            for (index, place) in file.chunks {
                if index > cut || (index == cut && from == 0) {
                    file.chunks[index] = nil
                    state.dropped.insert(place.chunk)
                    for key in state.blocks.keys where key.chunk == place.chunk {
                        state.blocks[key] = nil
                    }
                } else if index == cut {
                    // The order to the primary is carried out at once.
                    trim(place.chunk, from, &state)
                    state.truncations[place.chunk] = file.truncation
                }
            }
        }
        file.attributes.size = size
        file.attributes.modified = now
        file.attributes.changed = now
        state.files[inode] = file
        return .opened(file.attributes, layout(inode, 0, 1, state))
    }

    /// Moves the only chunk of a file to the next set.
    private func reallocate(_ old: LayoutChunk, _ state: inout FakeState) -> Outcome {
        let inode = old.chunk.inode
        guard var file = state.files[inode], file.attributes.size == 0 else {
            return .failed(.noSpace)
        }
        file.truncation += 1
        file.chunks[0] = LayoutChunk(
            chunk: ChunkID(inode: inode, index: 0, version: file.truncation),
            set: SetID(rawValue: old.set.rawValue % 4 + 1))
        state.files[inode] = file
        state.dropped.insert(old.chunk)
        return .opened(file.attributes, layout(inode, 0, 1, state))
    }

    private func trim(_ chunk: ChunkID, _ from: UInt32, _ state: inout FakeState) {
        let block = Int(from) / Limits.block
        for key in state.blocks.keys where key.chunk == chunk {
            if Int(key.block) > block { state.blocks[key] = nil }
            guard Int(key.block) == block else { continue }
            let end = from % UInt32(Limits.block)
            for index in state.blocks[key]!.indices {
                let start = state.blocks[key]![index].extent.start
                let kept = end > start ? end - start : 0
                state.blocks[key]![index].visible = min(
                    state.blocks[key]![index].visible, kept)
            }
        }
    }
}
