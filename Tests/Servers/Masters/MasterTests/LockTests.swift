// Locks of files (K8) at the masters: the log has them, the leader tells those who wait.

import Base
import Master
import Node
import Testing
import Wire

extension MasterGroup {
    fileprivate func lock(
        _ session: SessionID, _ number: UInt64, _ wish: FileLock, waits: Bool = false
    ) -> FileLock? {
        switch change(session, number, .lock(wish, waits: waits)) {
        case .opened: return nil
        case .held(_, let lock): return lock
        case let reply:
            Issue.record("\(wish): \(String(describing: reply))")
            return wish
        }
    }
    /// Sends a question that the leader may answer later, under `id`.
    fileprivate func ask(_ query: MetadataQuery, _ session: SessionID, id: UInt64) throws {
        let request = MetadataRequest(session: session, query: query)
        deliver(
            request.frame(request: id),
            from: .client(ConnectionID(rawValue: session.rawValue + 1)), to: try #require(leader))
    }
    static func withFile() throws -> (MasterGroup, [SessionID], InodeID) {
        let group = MasterGroup(masters: 3, servers: 3)
        group.run(milliseconds: 1_500)
        let sessions = try (1...3).map { try #require(group.openSession($0)) }
        return (group, sessions, try #require(group.create(sessions[0], 1, "file")).inode)
    }
}

@Suite struct LockTests {
    @Test("A silent mount is replaced by one with its label only if that has its address too")
    func namesakes() throws {
        let (group, _, file) = try MasterGroup.withFile()
        var seen = NodeSurroundings(space: DiskSpace(free: 1 << 40), connections: .init())
        func mount(from host: String) throws -> SessionID {
            let nonce = UInt64(100 + seen.clientHosts.count)
            let opened = group.change(.none, 0, .openSession(nonce: nonce, label: "mount a:/mnt"))
            guard case .session(let session, _)? = opened else { throw FileError.io }
            seen.clientHosts[ConnectionID(rawValue: session.rawValue + 1)] = host
            group.deliver(.surroundings(seen), to: try #require(group.leader))
            _ = group.change(session, 1, .renewSession)
            return session
        }
        func sessions() -> [SessionID] {
            guard case .clients(let views)? = group.query(.admin(.clients(after: .none))) else {
                return []
            }
            return views.map(\.session)
        }
        let silent = try mount(from: "10.0.0.1")
        #expect(group.lock(silent, 2, FileLock(inode: file, flavour: .flock, owner: 7)) == nil)
        _ = try mount(from: "10.0.0.2")
        group.run(milliseconds: 33_000)
        #expect(sessions() == [silent])
        let successor = try mount(from: "10.0.0.1")
        group.run(milliseconds: 3_000)
        #expect(sessions() == [successor])
    }

    @Test("A lock outlives its leader, and is free when its session is closed")
    func leaders() throws {
        let (group, sessions, file) = try MasterGroup.withFile()
        let lock = FileLock(inode: file, flavour: .flock, owner: 7)
        #expect(group.lock(sessions[0], 2, lock) == nil)
        group.crash(try #require(group.leader))
        #expect(group.lock(sessions[1], 1, lock) == lock)
        #expect(
            group.query(.read(.obstacle(to: lock)), sessions[1])
                == .outcome(.held(sessions[0], lock)))
        #expect(group.query(.read(.obstacle(to: lock)), sessions[0]) == .outcome(.done))
        #expect(group.change(sessions[0], 3, .closeSession) == .done)
        #expect(group.lock(sessions[1], 2, lock) == nil)
    }

    @Test("Who waits is told when it is free, the first to come first; nobody is told for nothing")
    func turns() throws {
        let (group, sessions, file) = try MasterGroup.withFile()
        let lock = FileLock(inode: file, flavour: .posix, owner: 7, first: 5, last: 9)
        #expect(group.lock(sessions[0], 2, lock) == nil)
        for (place, session) in sessions.dropFirst().enumerated() {
            let query = MetadataQuery.session(.awaitLock(lock, atMost: Limits.lockPark))
            try group.ask(query, session, id: 1_000_001 + UInt64(place))
        }
        group.run(milliseconds: 300)
        #expect(group.replies[1_000_001] == nil && group.replies[1_000_002] == nil)
        #expect(group.change(sessions[0], 3, .unlock([lock])) == .done)
        group.run(milliseconds: 10)
        #expect(group.replies[1_000_001] == .outcome(.done) && group.replies[1_000_002] == nil)
        // It is the second one's turn: who would wait does, and who would not may be quicker.
        let number = RequestNumber(rawValue: 4)
        let early = MetadataRequest(
            session: sessions[0], number: number, firstIncomplete: number,
            change: .lock(lock, waits: true))
        group.deliver(
            early.frame(request: 1_000_003), from: .client(ConnectionID(rawValue: 9)),
            to: try #require(group.leader))
        group.run(milliseconds: 10)
        #expect(group.replies[1_000_003] == nil)
        #expect(group.lock(sessions[1], 1, lock, waits: true) == nil)
        group.run(milliseconds: 1_100)
        #expect(group.replies[1_000_002] == .outcome(.held(sessions[1], lock)))
        #expect(group.replies[1_000_003]?.plainOutcome == .held(sessions[1], lock))
        #expect(group.change(sessions[1], 2, .unlock([lock])) == .done)
        #expect(group.lock(sessions[0], 5, lock, waits: true) == nil)
    }

    @Test("Who asks about a directory of another waits until it is given back, as is wanted then")
    func directories() throws {
        let (group, sessions, _) = try MasterGroup.withFile()
        let creation = Creation(
            parent: .root, name: Array("own".utf8), kind: .directory, mode: 0o755, isHeld: true)
        guard case .created(let own, _)? = group.change(sessions[0], 2, .create(creation)) else {
            Issue.record("there is no directory")
            return
        }
        let backlog = Backlog(unsent: 3, lost: 4)
        let leader = try group.watch(sessions[0], backlog, id: 1_000_001)
        let clients = group.ask(
            MetadataRequest(session: .none, query: .admin(.clients(after: .none))))
        guard case .clients(let views)? = clients else {
            Issue.record("no clients: \(String(describing: clients))")
            return
        }
        #expect(views.map(\.backlog) == [backlog] + views.dropFirst().map { _ in Backlog() })
        let question = MetadataRequest(
            session: sessions[1], query: .read(.lookup(parent: own.inode, name: Array("x".utf8))))
        #expect(group.ask(question, of: try #require(group.leader)) == .outcome(.retry))
        #expect(group.run { $0.replies[1_000_001] == .wanted([own.inode], leader: leader) })
        let right = FileLock(inode: own.inode, flavour: .names, owner: 0)
        #expect(group.change(sessions[0], 3, .unlock([right])) == .done)
        #expect(group.ask(question) == .outcome(.failed(.notFound)))
    }

    @Test(
        "A directory that was there already is not delegated while another client has a file open")
    func olderDirectories() throws {
        let (group, sessions, _) = try MasterGroup.withFile()
        func make(_ name: String, _ number: UInt64) throws -> FileLock {
            let creation = Creation(
                parent: .root, name: Array(name.utf8), kind: .directory, mode: 0o755)
            let outcome = group.change(sessions[0], number, .create(creation))
            guard case .created(let made, _)? = outcome else { throw FileError.io }
            return FileLock(inode: made.inode, flavour: .names, owner: 0)
        }
        let own = try make("own", 2)
        let shared = try make("shared", 3)
        let creation = Creation(
            parent: shared.inode, name: Array("x".utf8), kind: .file, mode: 0o644, isOpen: true)
        _ = group.change(sessions[1], 1, .create(creation))
        #expect(group.lock(sessions[0], 4, own) == nil)
        #expect(group.lock(sessions[0], 5, shared) != nil)
    }

    @Test("Who waits at a leader that is gone asks the next one")
    func lostWaiters() throws {
        let (group, sessions, file) = try MasterGroup.withFile()
        let lock = FileLock(inode: file, flavour: .flock, owner: 7)
        #expect(group.lock(sessions[0], 2, lock) == nil)
        let leader = try #require(group.leader)
        // The others do not hear it any more.
        group.holds = { place, frame in place != leader && frame.kind == .paxos }
        group.run(milliseconds: 600)
        try group.ask(
            .session(.awaitLock(lock, atMost: Limits.lockPark)), sessions[1], id: 1_000_001)
        group.run(milliseconds: 900)
        #expect(group.replies[1_000_001] == .outcome(.retry))
    }

    @Test("Who may append hears at once that others want to, or to truncate the file")
    func appends() throws {
        let (group, sessions, file) = try MasterGroup.withFile()
        let lock = FileLock(inode: file, flavour: .append, owner: 0)
        #expect(group.lock(sessions[0], 2, lock) == nil)
        let leader = try group.watch(sessions[0], id: 1_000_001)
        group.run(milliseconds: 300)
        #expect(group.replies[1_000_001] == nil)
        try group.ask(
            .session(.awaitLock(lock, atMost: Limits.lockPark)), sessions[1], id: 1_000_002)
        group.run(milliseconds: 10)
        #expect(
            group.replies[1_000_001] == .wanted([file], leader: leader)
                && group.replies[1_000_002] == nil)
        #expect(group.change(sessions[0], 3, .unlock([lock])) == .done)
        group.run(milliseconds: 10)
        #expect(group.replies[1_000_002] == .outcome(.done))
        #expect(group.lock(sessions[1], 1, lock, waits: true) == nil)

        _ = try group.watch(sessions[1], id: 1_000_003)
        let request = MetadataRequest(
            session: sessions[0], number: RequestNumber(rawValue: 4),
            firstIncomplete: RequestNumber(rawValue: 4), change: .truncate(file, size: 0))
        #expect(group.ask(request, of: try #require(group.leader)) == .outcome(.retry))
        group.run(milliseconds: 10)
        #expect(group.replies[1_000_003] == .wanted([file], leader: leader))
        #expect(group.change(sessions[1], 2, .unlock([lock])) == .done)
        guard case .outcome(.opened) = group.ask(request) else {
            Issue.record("not truncated")
            return
        }
    }

    @Test("The lock of a session that expired is free when every set refuses its writes (K8, C16)")
    func fencing() throws {
        let (group, sessions, file) = try MasterGroup.withFile()
        let lock = FileLock(inode: file, flavour: .flock, owner: 7)
        #expect(group.lock(sessions[0], 2, lock) == nil)
        var number: UInt64 = 1
        for _ in 0..<4 {
            group.run(milliseconds: 7_400)
            number += 1
            for session in sessions.dropFirst() {
                _ = group.change(session, number, .renewSession)
            }
        }
        #expect(group.status()?.sessions == 3)
        // The leader does not hear that the servers have the list.
        group.holds = { _, frame in frame.kind == .report }
        for _ in 0..<150 where group.status()?.sessions == 3 { group.run(milliseconds: 10) }
        #expect(group.status()?.sessions == 2)
        group.run(milliseconds: 300)
        #expect(
            group.query(.read(.obstacle(to: lock)), sessions[1])
                == .outcome(.held(sessions[0], lock)))
        group.holds = { _, _ in false }
        group.release()
        group.run(milliseconds: 300)
        #expect(group.query(.read(.obstacle(to: lock)), sessions[1]) == .outcome(.done))
        #expect(group.lock(sessions[1], number + 1, lock) == nil)
        #expect(group.alarms.isEmpty && group.halts.isEmpty)
    }
}

extension MasterGroup {
    /// A session waits for others to want what it has; returns the leadership.
    func watch(
        _ session: SessionID, _ backlog: Backlog = Backlog(), id: UInt64
    ) throws -> UInt64 {
        let first = MetadataRequest(session: session, query: .session(.wanted(backlog, leader: 0)))
        guard case .wanted(_, _, let leader)? = ask(first) else { throw FileError.io }
        try ask(.session(.wanted(backlog, leader: leader)), session, id: id)
        return leader
    }
}
