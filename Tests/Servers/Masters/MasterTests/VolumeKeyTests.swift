// What a key with the right to manage volumes can see and change (S12).

import Base
import Master
import Node
import Testing
import Wire

/// The volumes /volume, /volume/home (the key's directory), /volume/home/own and /other.
private final class ManagedCell {
    let cell: VolumeGroup
    let key: ClientKey
    private(set) var home = VolumeID.none
    private(set) var own = VolumeID.none
    private(set) var other = VolumeID.none
    private(set) var session = SessionID.none
    private var number: UInt64 = 0

    init(managesVolumes: Bool = true) throws {
        cell = try VolumeGroup(hasReceipts: true)
        let root = try cell.create("home", in: cell.directory, kind: .directory).attributes.inode
        key = ClientKey(
            id: 5, name: "driver", root: root, squashesRoot: false,
            role: managesVolumes ? .volumes : .files)
        home = try convert(root)
        own = try convert(cell.create("own", in: root, kind: .directory).attributes.inode)
        other = try convert(cell.create("other", in: .root, kind: .directory).attributes.inode)
        try #require(cell.change(.operate(.allow(key))) == .done)
        session = try #require(withKey { cell.group.openSession(2) })
    }

    private func convert(_ directory: InodeID) throws -> VolumeID {
        try #require(cell.change(.volume(.create(directory))) == .done)
        cell.group.run(milliseconds: 1_000)
        return try #require(volumes(cell.group.query(.read(.volume(.volumeAt(directory)))))?.first)
            .volume.id
    }
    private func withKey<Value>(_ body: () -> Value) -> Value {
        cell.group.keyID = key.id
        defer { cell.group.keyID = 0 }
        return body()
    }

    func change(_ change: VolumeChange) -> Outcome? {
        number += 1
        return withKey { cell.group.change(session, number, .volume(change)) }
    }
    /// A query without a session must be restricted too.
    func ask(_ query: MetadataQuery) -> MetadataReply? { withKey { cell.group.query(query) } }

    /// Takes a snapshot with the cell key.
    func snapshot(of volume: VolumeID) throws -> BarrierNumber {
        try #require(
            cell.change(.volume(.snapshot(volume, name: "s", .manual, identity: 1))) == .done)
        guard
            case .volume(.snapshotDetails(let all))? = cell.group.query(
                .read(.volume(.snapshotDetails(volume))))
        else { throw FileError.io }
        return try #require(all.first).id
    }

    func changes(of volume: VolumeID, _ snapshot: BarrierNumber) -> [VolumeChange] {
        var settings = VolumeSettings()
        (settings.quota.bytes, settings.goal) = (1 << 20, 2)
        return [
            .configure(volume, settings), .snapshot(volume, name: "t", .manual, identity: 2),
            .hold(snapshot, tag: "h", isHeld: true), .hold(snapshot, tag: "h", isHeld: false),
            .removeSnapshot(snapshot), .purge([DeletedKey(volume: volume, number: 1)]),
            .reapplyGoal(volume),
        ]
    }
}

private func volumes(_ reply: MetadataReply?) -> [VolumeStatus]? {
    if case .volume(.volumeDetails(let all, _, _, _))? = reply { all } else { nil }
}

@Suite struct VolumeKeyTests {
    @Test("The key manages the volumes strictly below its directory, and no others")
    func scope() throws {
        let managed = try ManagedCell()
        for volume in [managed.cell.volume, managed.home, managed.other] {
            let changes = managed.changes(of: volume, try managed.snapshot(of: volume))
            for change in changes + [.remove(volume)] {
                #expect(managed.change(change) == .failed(.stale), "\(change)")
            }
            #expect(
                managed.ask(.read(.volume(.snapshotDetails(volume)))) == .outcome(.failed(.stale)))
        }
        for change in managed.changes(of: managed.own, try managed.snapshot(of: managed.own)) {
            #expect(managed.change(change) == .done, "\(change)")
        }
        let mixed = [managed.own, managed.other].map { DeletedKey(volume: $0, number: 1) }
        #expect(managed.change(.purge(mixed)) == .failed(.stale))
        let reserved: [VolumeChange] = [
            .limitMetadata(managed.own, .max), .mirror(managed.own, MirrorState()),
            .claim(.rewrite(managed.own)),
        ]
        for change in reserved {
            #expect(managed.change(change) == .failed(.notPermitted), "\(change)")
        }
        let (inside, outside) = (
            try managed.cell.create("new", in: managed.key.root, kind: .directory),
            try managed.cell.create("new", in: .root, kind: .directory)
        )
        #expect(managed.change(.create(managed.key.root)) == .failed(.stale))
        #expect(managed.change(.create(outside.attributes.inode)) == .failed(.stale))
        #expect(managed.change(.create(inside.attributes.inode)) == .done)
    }

    @Test("Listings have only the key's volumes, with paths below its directory")
    func listings() throws {
        let managed = try ManagedCell()
        let listed = try #require(
            volumes(managed.ask(.read(.volume(.volumeDetails(after: .none))))))
        #expect(listed.map(\.path) == [Array("/own".utf8)])
        #expect(listed.map(\.volume.parent) == [.none])
        for directory in [managed.key.root, managed.cell.directory] {
            #expect(volumes(managed.ask(.read(.volume(.volumeAt(directory))))) == [])
        }
        for query in [
            MetadataQuery.firstStatusPage, .read(.volume(.staleMirrors)),
            .read(.volume(.shortfalls(from: 0))),
        ] {
            #expect(managed.ask(query) == .outcome(.failed(.notPermitted)))
        }
    }

    @Test("A key without the right manages nothing")
    func ordinaryKey() throws {
        let managed = try ManagedCell(managesVolumes: false)
        for change in managed.changes(of: managed.own, try managed.snapshot(of: managed.own)) {
            #expect(managed.change(change) == .failed(.notPermitted), "\(change)")
        }
        for query in [VolumeQuery.volumeDetails(after: .none), .snapshotDetails(managed.own)] {
            #expect(managed.ask(.read(.volume(query))) == .outcome(.failed(.notPermitted)))
        }
    }

    @Test("The right changes one byte of a key's released encoding")
    func format() throws {
        let key = ClientKey(id: 5, name: "driver", role: .volumes)
        let ordinary = ClientKey(id: 5, name: "driver", squashesRoot: false)
        func bytes(_ key: ClientKey) -> [UInt8] {
            var writer = ByteWriter(capacity: 64)
            key.encode(into: &writer)
            return writer.bytes
        }
        var reader = ByteReader(bytes(key))
        #expect(try ClientKey(from: &reader) == key)
        #expect(zip(bytes(key), bytes(ordinary)).filter { $0 != $1 }.map(\.0) == [2])

        let group = MasterGroup(masters: 1)
        let session = try #require(group.openSession(1))
        var reading = key
        reading.isReadOnly = true
        #expect(
            group.change(session, 2, .operate(.allow(reading))) == .refused(Refusal(.badSetting, 0))
        )
        #expect(group.change(session, 3, .operate(.allow(key))) == .done)
        #expect(group.query(.firstKeyPage) == .cell(.keys([key])))
    }
}
