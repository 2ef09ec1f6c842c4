// Which silent clients delay a new volume (V27), and the pace of scheduled snapshots.

import Base
import Master
import Node
import Testing
import Wire

extension VolumeGroup {
    fileprivate func status(at root: InodeID) throws -> VolumeStatus {
        guard
            case .volume(.volumeDetails(let found, _, _, _))? = group.query(
                .read(.volume(.volumeAt(root))))
        else { throw FileError.io }
        return try #require(found.first)
    }
    fileprivate func makeFilledDirectory() throws -> (root: InodeID, file: InodeID) {
        let root = try create("new", in: .root, kind: .directory).attributes.inode
        return (root, try create("f", in: root).attributes.inode)
    }
    /// Starts a creation, and returns the session that it still waits for a second later.
    fileprivate func awaitedSession(creating root: InodeID) throws -> SessionID? {
        try #require(change(.volume(.create(root))) == .done)
        group.run(milliseconds: 1_000)
        let status = try status(at: root)
        #expect((status.volume.state == .active) == (status.awaited == nil))
        return status.awaited
    }
    fileprivate func lease(_ directory: InodeID, to session: SessionID) throws {
        let term = try group.watch(session, id: 1_000_001)
        guard
            case .granted? = group.query(
                .lease(directory, number: 1, leader: term), session)
        else { throw FileError.io }
    }
}

@Suite struct VolumeIsolationTests {
    @Test(
        "A creation waits for a client only if it has a file in it open and may write",
        arguments: [(true, false), (false, false), (true, true)])
    func openFiles(isInside: Bool, isReadOnly: Bool) throws {
        let cell = try VolumeGroup()
        let (root, file) = try cell.makeFilledDirectory()
        let other = try cell.create("f", in: cell.directory).attributes.inode
        let key = ClientKey(id: 5, name: "guest", isReadOnly: isReadOnly)
        #expect(cell.change(.operate(.allow(key))) == .done)
        cell.group.keyID = key.id
        let silent = try #require(cell.group.openSession(2))
        _ = cell.group.query(.session(.open(isInside ? file : other)), silent)
        cell.group.keyID = 0
        #expect(try cell.awaitedSession(creating: root) == (isInside && !isReadOnly ? silent : nil))
    }

    @Test("A new leader waits for the clients whose open files it does not know")
    func newLeader() throws {
        let cell = try VolumeGroup()
        let root = try cell.makeFilledDirectory().root
        cell.group.crash(0)
        cell.group.start(0)
        #expect(try cell.awaitedSession(creating: root) == cell.session)
    }

    @Test("A creation does not wait for a client that only caches a subdirectory")
    func cachedDirectory() throws {
        let cell = try VolumeGroup()
        let root = try cell.makeFilledDirectory().root
        let inner = try cell.create("d", in: root, kind: .directory).attributes.inode
        let silent = try #require(cell.group.openSession(2))
        try cell.lease(inner, to: silent)
        #expect(try cell.awaitedSession(creating: root) == nil)
    }

    @Test("A creation does not recall the lease of the parent directory")
    func cachedParent() throws {
        let cell = try VolumeGroup()
        let root = try cell.makeFilledDirectory().root
        try cell.lease(.root, to: try #require(cell.group.openSession(2)))
        let number = RequestNumber(rawValue: 100)
        let request = MetadataRequest(
            session: cell.session, number: number, firstIncomplete: number,
            change: .volume(.create(root)))
        #expect(cell.group.ask(request, of: 0) == .outcome(.done))
    }

    @Test("Scheduled snapshots that wait for a silent client delay no other")
    func stuckSchedules() throws {
        let cell = try VolumeGroup()
        let silent = try #require(cell.group.openSession(2))
        var settings = VolumeSettings()
        settings.hourly = 1
        let roots = try (1...20 as ClosedRange<UInt64>).map { number in
            let root = try cell.create("\(number)", in: .root, kind: .directory).attributes.inode
            try #require(cell.change(.volume(.create(root))) == .done)
            let id = try cell.status(at: root).volume.id
            if number < 20 {
                _ = cell.group.change(silent, number, .volume(.acquire(id, number: 1, need: .zero)))
            }
            try #require(cell.change(.volume(.configure(id, settings))) == .done)
            return root
        }
        cell.group.run(milliseconds: 1_000)
        #expect(try roots.filter { try cell.status(at: $0).snapshots == 1 } == [roots[19]])
    }

    @Test("A round lists the due volumes once, and serves them in order at a bounded rate")
    func rotation() {
        let all = (1...2_000).map { VolumeID(rawValue: $0) }
        var (timer, served, listings) = (ScheduleTimer(), [VolumeID](), 0)
        func list() -> [VolumeID] {
            listings += 1
            return all
        }
        for interval in 0..<all.count / ScheduleTimer.batch.size {
            let now = Instant.zero + ScheduleTimer.batch.interval * Int64(interval)
            served += timer.takeBatch(now: now, due: list) { _ in true }
            if interval == 0 { timer.expedite(after: .schedule(all[1_999], VolumeSchedule())) }
            #expect(!timer.isBatchDue(now: now))
        }
        #expect(served.remove(at: ScheduleTimer.batch.size) == all.last)
        #expect(served == Array(all.dropLast()) && listings == 1)
    }
}
