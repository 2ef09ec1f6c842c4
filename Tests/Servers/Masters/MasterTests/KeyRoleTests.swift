// What each kind of client key may ask of the masters (S12).

import Base
import Master
import Node
import Testing
import Wire

private typealias Role = ClientKey.Role
private let everyone = Role.allCases
private let observers: [Role] = [.monitor, .admin]
private let managers: [Role] = [.volumes, .admin]
private let takers: [Role] = [.volumes, .backup, .admin]

/// The roles that are not refused for their role, by the name of a request.
private typealias Table = [(roles: [Role], names: String)]

private let operations: Table = [
    (
        [.admin],
        """
        drain removeServer removeDisk startRebalance startBalancing setRebalance scrub useJournals \
        evict configure rest maintainMaster mute revoke renewKey acceptFiles setMedium notify
        """
    ),
    ([], "emptyTrash setTrashHours adopt discard acceptLoss abandonSet auditSet doubtSet"),
    ([], "noteKeyCopy labelDisk"),
]
private let volumeChanges: Table = [
    (everyone, "acquire release refreshed thaw overlay clone cloneContent undelete restoreDeleted"),
    (everyone, "freezeSource share"), (takers, "snapshot hold"),
    (
        managers,
        "create configure remove removeSnapshot purge reapplyGoal limitOwner scheduleNested"
    ),
    ([.admin], "mirror keepSnapshot limitMetadata keepSourceSettings"),
    (
        [],
        "unlockSnapshot bypass freezeCold beginEncoding finishEncoding cancelEncoding moveStripe"
    ),
]
private let volumeQueries: Table = [
    (
        everyone,
        """
        snapshotDirectory space chain flushed deletedFiles spaceWait spaceWaitIn listings stripe \
        permissions hiddenChunks verdicts lostFiles
        """
    ),
    ([.volumes, .backup, .monitor, .admin], "volumeDetails volumeAt snapshotDetails storage"),
    ([.backup, .admin], "changedInodes changedNames changedChunks images places parents"),
    (observers, "staleMirrors"), ([.admin], "shortfalls sourceSettings"), ([], "jobs undecodable"),
]
private let accountQueries: Table = [
    (everyone, "totals quotas start changes rooms gather committed"),
    ([.volumes, .backup, .monitor, .admin], "owners histories"), (observers, "crowded audit"),
]
private let cellQueries: Table = [
    (everyone, "master"),
    (
        observers,
        """
        diagnostics grayFaults clients status losses summary sets faults archive space keyUse \
        hosts storage groups encryption notifications diskLabels
        """
    ),
    ([.admin], "keys keyActivity"), ([.admin, .gateway], "key"), ([], "orphans checkIn"),
    ([.gateway], "certificate"),
]

private func encoded(_ value: some Coded) -> [UInt8] {
    var writer = ByteWriter()
    value.encode(into: &writer)
    return writer.bytes
}

/// A value for every tag that the decoder knows after `prefix`, except those in `skipped`.
func samplesOfTags<Value>(
    after prefix: [UInt8] = [], except skipped: [UInt8] = [],
    _ read: (inout ByteReader) throws(DecodeError) -> Value
) -> [Value] {
    var random = SeededRandom(seed: 1)
    func decode(_ bytes: [UInt8]) -> Result<Value, DecodeError> {
        var reader = ByteReader(prefix + bytes)
        return Result { () throws(DecodeError) in try read(&reader) }
    }
    var all: [Value] = []
    tags: for tag in 0...UInt8.max where !skipped.contains(tag) {
        if case .failure(.invalid) = decode([tag]) { continue }
        for _ in 0..<50_000 {
            let bytes: [UInt8] = (0..<120).map { _ in random.chance(1, of: 8) ? 1 : 0 }
            guard case .success(let value) = decode([tag] + bytes) else { continue }
            all.append(value)
            continue tags
        }
        Issue.record("no sample for tag \(tag)")
    }
    return all
}

/// A request for every tag that the decoder knows, with its row. `special` has those requests whose
/// rights depend on their arguments.
private func rows<Value: Coded>(_ table: Table, special: [(Value, [Role])] = []) throws
    -> [(Value, [Role])]
{
    let samples = samplesOfTags(except: special.map { encoded($0.0)[0] }, Value.init(from:))
    return try special
        + samples.map { value in
            let name = "\(value)".prefix { $0 != "(" }
            let row = table.first { $0.names.split(separator: " ").contains(name) }
            return (value, try #require(row, "\(name) has no row").roles)
        }
}

/// The volumes /volume and /other, and a session for a key of each role. The keys for files,
/// backups and gateways have /volume as their directory.
private final class RoleCell {
    let cell: VolumeGroup
    let file: InodeID
    private var sessions: [Role: SessionID] = [:]
    private var number: UInt64 = 0

    static func id(_ role: Role) -> UInt64 { 70 + UInt64(everyone.firstIndex(of: role) ?? 0) }

    init() throws {
        cell = try VolumeGroup(hasReceipts: true)
        file = try cell.create("secret", in: cell.directory).attributes.inode
        for role in everyone {
            let root = [.files, .backup, .gateway].contains(role) ? cell.directory : .root
            let key = ClientKey(id: Self.id(role), name: "\(role)", root: root, role: role)
            try #require(cell.change(.operate(.allow(key))) == .done)
            let session: SessionID = try #require(with(role) { cell.group.openSession(key.id) })
            sessions[role] = session
        }
    }

    private func with<Value>(_ role: Role, _ body: () -> Value) -> Value {
        cell.group.keyID = Self.id(role)
        defer { cell.group.keyID = 0 }
        return body()
    }
    func change(_ change: Change, as role: Role) -> Outcome? {
        number += 1
        return with(role) { cell.group.change(sessions[role] ?? .none, number, change) }
    }
    func ask(_ query: MetadataQuery, as role: Role) -> MetadataReply? {
        with(role) { cell.group.query(query, sessions[role] ?? .none) }
    }
    func connection(of role: Role) -> ConnectionID {
        ConnectionID(rawValue: Self.id(role) << 48 + (sessions[role]?.rawValue ?? 0) + 1)
    }
    func surround(_ change: (inout NodeSurroundings) -> Void) {
        var facts = NodeSurroundings(
            space: DiskSpace(fileSystem: 1, free: 1 << 40), connections: .init())
        change(&facts)
        cell.group.deliver(.surroundings(facts), to: 0)
    }

    func check(changes: [(Change, [Role])]) throws {
        for (request, roles) in changes {
            for role in everyone {
                let outcome = try #require(change(request, as: role), "\(request)")
                #expect(
                    (outcome != .failed(.notPermitted)) == roles.contains(role),
                    "\(role): \(request): \(outcome)")
            }
        }
    }
    func check(queries: [(MetadataQuery, [Role])]) throws {
        for (request, roles) in queries {
            for role in everyone {
                let reply = try #require(ask(request, as: role), "\(request)")
                #expect(
                    (reply != .outcome(.failed(.notPermitted))) == roles.contains(role),
                    "\(role): \(request): \(reply)")
            }
        }
    }
}

struct KeyRoleTests {
    @Test("Every operation has a row, and only its roles may order it")
    func operationTable() throws {
        let roles = try RoleCell()
        let (server, long) = (ServerID(rawValue: 99), ClientKey(id: 9, name: "long", role: .admin))
        let special: [(Operation, [Role])] = [
            (.allow(ClientKey(id: 8, name: "new", role: .backup)), [.admin]), (.allow(long), []),
            (.allow(ClientKey(id: 7, name: "token", sealed: [1])), []),
            (.setGoal(3), [.admin]), (.setGoal(2), []),
            (.together([.removeServer(server)], isForced: false), [.admin]),
            (.together([.rest(server, seconds: 1)], isForced: true), [.admin]),
        ]
        let conditional: [(Operation, [Role])] = [
            (.together([.removeServer(server)], isForced: true), []),
            (.together([.mute("A", seconds: 1), .emptyTrash], isForced: false), []),
            (.renewKey("admin", seconds: 0), []), (.renewKey("backup", seconds: 0), [.admin]),
        ]
        let all = try rows(operations, special: special) + conditional
        try roles.check(changes: all.map { (.operate($0), $1) })
    }

    @Test("Every change of volumes has a row, and only its roles may make it")
    func volumeChangeTable() throws {
        let roles = try RoleCell()
        let (id, snapshot) = (VolumeID(rawValue: 9), BarrierNumber(rawValue: 99))
        var coded = StorageOptions()
        coded.code = ErasureCode(data: 2, parity: 1)
        let limit = Limits.administratorLock
        let special: [(VolumeChange, [Role])] = [
            (.claim(nil), everyone), (.claim(.rewrite(id)), [.admin]),
            (.schedule(id, VolumeSchedule()), managers),
            (.schedule(id, VolumeSchedule(), lockSeconds: 0), [.admin]),
            (.schedule(id, VolumeSchedule(), lockSeconds: limit + 1), []),
            (.lockSnapshot(snapshot, seconds: limit), [.admin]),
            (.lockSnapshot(snapshot, seconds: limit + 1), []),
            (.setStorage(id, StorageOptions()), managers), (.setStorage(id, coded), [.admin]),
            (.snapshot(id, name: "s", .manual, identity: 1), takers),
            (.snapshot(id, name: "s", .daily, identity: 1), managers),
            (.hold(snapshot, tag: "t", isHeld: true), takers),
            (.keepSnapshot(snapshot, name: "s", .init(.manual), identity: 1), [.admin]),
            (.configure(id, VolumeSettings()), managers), (.keepChanges(id, .standard), managers),
        ]
        try roles.check(changes: rows(volumeChanges, special: special).map { (.volume($0), $1) })
    }

    @Test("Every operator's query has a row, and only its roles get an answer")
    func queryTables() throws {
        let roles = try RoleCell()
        let accounts = try rows(accountQueries).map {
            (VolumeQuery.account(AccountRequest($0)), $1)
        }
        try roles.check(
            queries: rows(volumeQueries, special: accounts).map { (.read(.volume($0)), $1) })
        let secrets: [(CellQuery, [Role])] = [
            (.keySecrets(RoleCell.id(.files)), [.admin]), (.keySecrets(RoleCell.id(.admin)), []),
            (.keySecrets(1), []),
        ]
        try roles.check(
            queries: rows(cellQueries, special: secrets).map { (.admin(.cell($0)), $1) })
        let others: [(AdminQuery, [Role])] = [
            (.map(after: .none), observers), (.operations, observers), (.facts, observers),
            (.clients(after: .none), observers), (.events(after: 0), observers),
            (.order(.transfer(MasterID(rawValue: 1))), []), (.checkpoint(since: .none), []),
        ]
        try roles.check(queries: others.map { (.admin($0), $1) })
    }

    @Test("A monitor reaches no file, and a backup key changes none")
    func files() throws {
        let roles = try RoleCell()
        let (directory, file) = (roles.cell.directory, roles.file)
        try #require(roles.cell.snapshot("s") == .done)
        let old = try #require(roles.cell.snapshots.first).id
        let reads: [Read] = [
            .attributes(.root), .attributes(file), .attributes(file.inSnapshot(old)),
            .readDirectory(directory, after: 0, limit: 9, withAttributes: false),
            .layout(file, first: 0, count: 1),
            .volume(.account(AccountRequest(.totals(directory, after: 0)))),
            .volume(.account(AccountRequest(.start(path: [], seconds: 9)))),
        ]
        for read in reads {
            #expect(roles.ask(.read(read), as: .monitor) == .outcome(.failed(.stale)), "\(read)")
            if case .outcome(.failed(let error))? = roles.ask(.read(read), as: .backup) {
                Issue.record("\(read): \(error)")
            }
        }
        let changes: [Change] = [
            .unlink(parent: directory, name: Array("secret".utf8)), .truncate(file, size: 9),
            .volume(.acquire(roles.cell.volume, number: 1, need: .zero)),
        ]
        for change in changes {
            #expect(roles.change(change, as: .backup) == .failed(.readOnly))
            #expect(roles.change(change, as: .monitor) == .failed(.readOnly))
        }
    }

    @Test("A backup key works on the snapshots of its tree, and removes only its temporary ones")
    func backups() throws {
        let roles = try RoleCell()
        let cell = roles.cell
        for (name, kind) in [("kept", VolumeSnapshot.Kind.manual), ("brief", .temporary)] {
            let take = VolumeChange.snapshot(cell.volume, name: name, kind, identity: 1)
            #expect(roles.change(.volume(take), as: .backup) == .done)
        }
        let removals = cell.snapshots.map {
            roles.change(.volume(.removeSnapshot($0.id)), as: .backup)
        }
        #expect(removals == [.failed(.notPermitted), .done])
        let other = try cell.create("other", in: .root, kind: .directory).attributes.inode
        try #require(cell.change(.volume(.create(other))) == .done)
        cell.group.run(milliseconds: 1_000)
        let take = VolumeChange.snapshot(VolumeID(rawValue: 2), name: "s", .manual, identity: 1)
        #expect(roles.change(.volume(take), as: .backup) == .failed(.stale))
        try #require(roles.change(.volume(take), as: .admin) == .done)
        let foreign = BarrierNumber(rawValue: try #require(cell.snapshots.last).id.rawValue + 2)
        let pair = SnapshotPair(old: nil, new: foreign)
        for query: VolumeQuery in [.images(foreign, [other]), .changedNames(pair, other, after: 0)]
        {
            #expect(roles.ask(.read(.volume(query)), as: .backup) == .outcome(.failed(.stale)))
            #expect(roles.ask(.read(.volume(query)), as: .admin)?.plainOutcome == nil)
        }
    }

    @Test("A monitor gets no path of a lost file, and an administrator no sealed cell key")
    func redaction() throws {
        let roles = try RoleCell()
        let group = roles.cell.group
        var report = ClientReport()
        (report.lostFiles, report.lostPaths) = (1, ["/volume/secret"])
        _ = group.query(.session(.report(report)), roles.cell.session)
        for query: CellQuery in [.diagnostics, .clients(after: .none)] {
            let texts = observers.map { "\(roles.ask(.admin(.cell(query)), as: $0) as Any)" }
            #expect(texts.map { $0.firstRange(of: "secret") != nil } == [false, true])
        }
        var range = LostRange(of: roles.file, in: .none, offset: 0, length: 1, .lost)
        let nameless = CellReply.losses(LossPage(ranges: [range]))
        range.path = [47, 97]
        #expect(CellReply.losses(LossPage(ranges: [range])).withoutFileNames == nameless)
        let token = ClientKey(id: 7, name: "token", sealed: [1, 2, 3])
        try #require(roles.cell.change(.operate(.allow(token))) == .done)
        guard case .cell(.keys(let keys))? = roles.ask(.admin(.cell(.key(7))), as: .admin) else {
            throw FileError.io
        }
        #expect(keys.map(\.sealed) == [[0]])
    }

    @Test("An administrator opens only the secrets of the cell key from which its own derives")
    func secrets() throws {
        let roles = try RoleCell()
        let cellKeys = try [1, 2].map {
            try #require(CellKey(bytes: .init(repeating: $0, count: 32)))
        }
        func key(_ role: Role) -> CellKey {
            cellKeys[1].clientKey(.init(id: RoleCell.id(role), authority: []))
        }
        roles.surround { $0.keys = cellKeys }
        let id = RoleCell.id(.backup)
        guard
            case .cell(.keySecrets(let secrets))? = roles.ask(
                .admin(.cell(.keySecrets(id))), as: .admin)
        else { throw FileError.io }
        #expect(secrets.map { key(.admin).open($0, of: id) } == [nil, key(.backup)])
        #expect(!secrets.contains { $0.sealed == key(.backup).bytes })
    }

    @Test("A gateway learns only of the plain access keys within its directory")
    func gateways() throws {
        let roles = try RoleCell()
        let (inside, owner) = (roles.cell.directory, ClientKey.Owner(user: 1, group: 1))
        let keys = [
            ClientKey(id: 1, name: "served", root: inside, owner: owner),
            ClientKey(id: 2, name: "outside", owner: owner),
            ClientKey(id: 3, name: "mount", root: inside),
            ClientKey(id: 4, name: "manager", root: inside, role: .volumes, owner: owner),
        ]
        for key in keys {
            try #require(roles.cell.change(.operate(.allow(key))) == .done)
            let known = roles.ask(.admin(.cell(.key(key.id))), as: .gateway)
            #expect(known == .cell(.keys(key.id == 1 ? [key] : [])))
            let secrets = roles.ask(.admin(.cell(.keySecrets(key.id))), as: .gateway)
            #expect((secrets == .outcome(.failed(.notPermitted))) == (key.id != 1))
        }
    }

    @Test("The last use of a key survives its leader, and each new address is one event")
    func activity() throws {
        let roles = try RoleCell()
        let group = roles.cell.group
        for address in ["10.0.0.1", "10.0.0.1", "10.0.0.2", "10.0.0.1", "10.0.0.3"] {
            roles.surround { $0.clientHosts[roles.connection(of: .files)] = address }
            _ = roles.ask(.read(.statistics), as: .files)
            group.run(milliseconds: 5_100)
        }
        group.crash(0)
        group.start(0)
        guard case .events(let events)? = group.query(.admin(.events(after: 0))),
            case .cell(.keyActivity(let uses))? = group.query(
                .admin(.cell(.keyActivity(everyone.map(RoleCell.id)))))
        else { throw FileError.io }
        let used = events.filter { $0.kind == .keyUsed }
        #expect(used.map(\.name) == (1...3).map { "files 10.0.0.\($0)" })
        #expect(used.allSatisfy { $0.count == 1 } && uses.map(\.address) == ["10.0.0.3"])
    }

    @Test("The leader ends a lock on time, although its wall clock is a year ahead (V40)")
    func lockEnds() throws {
        let cell = try VolumeGroup(hasReceipts: true)
        try #require(cell.snapshot("s") == .done)
        let id = try #require(cell.snapshots.first).id
        #expect(cell.change(.volume(.lockSnapshot(id, seconds: 9))) == .done)
        cell.group.wallErrors[0] = .seconds(365 * 86_400)
        cell.group.run(milliseconds: 8_800)
        #expect(cell.change(.volume(.removeSnapshot(id))) == .refused(Refusal(.snapshotLocked, 0)))
        cell.group.run(milliseconds: 800)
        #expect(cell.change(.volume(.removeSnapshot(id))) == .done)
    }
}
