// A master with scripted chunk servers and one volume.

import Base
import Master
import Node
import Testing
import Wire

/// A cell of goal 3 on five servers, with one volume.
final class VolumeGroup {
    let group = MasterGroup(masters: 1, servers: 5, repairDelay: .seconds(1))
    let session: SessionID
    private(set) var directory = InodeID.root
    private(set) var volume = VolumeID.none
    private var number: UInt64 = 0

    /// With `hasReceipts` the leader also probes links, which the scripted servers ignore.
    init(goal: UInt8? = nil, hasReceipts: Bool = false, reportPause: Interval? = nil) throws {
        if let reportPause { group.reportPause = reportPause }
        for server in group.servers where hasReceipts { group.connect(server) }
        session = try #require(group.openSession(1))
        group.run(milliseconds: 1_000)
        directory = try create("volume", in: .root, kind: .directory).attributes.inode
        try #require(change(.volume(.create(directory))) == .done)
        group.run(milliseconds: 3_000)
        guard
            case .volume(.volumeDetails(let all, _, _, _))? = group.query(
                .read(.volume(.volumeDetails(after: .none))))
        else { throw FileError.io }
        volume = try #require(all.first).volume.id
        try set(goal: goal)
    }

    func change(_ change: Change) -> Outcome? {
        number += 1
        return group.change(session, number, change)
    }
    func set(goal: UInt8?) throws {
        var settings = VolumeSettings()
        settings.goal = goal
        try #require(change(.volume(.configure(volume, settings))) == .done)
        group.run(milliseconds: 4_000)
    }
    func create(_ name: String, in parent: InodeID, kind: FileKind = .file) throws
        -> (attributes: Attributes, set: SetID?)
    {
        let creation = Creation(parent: parent, name: Array(name.utf8), kind: kind, mode: 0o755)
        guard case .created(let attributes, let layout)? = change(.create(creation)) else {
            throw FileError.io
        }
        return (attributes, layout.chunks.first?.set)
    }
    var sets: [SetConfiguration] {
        guard case .map(let map)? = group.query(.admin(.map(after: .none))) else { return [] }
        return map.sets.map(\.configuration)
    }
    func configuration(of set: SetID?) -> SetConfiguration? { sets.first { $0.set == set } }

    func snapshot(_ name: String) -> Outcome? {
        change(.volume(.snapshot(volume, name: name, .manual, identity: 1)))
    }
    var snapshots: [VolumeSnapshot] {
        guard
            case .volume(.snapshotDetails(let all))? = group.query(
                .read(.volume(.snapshotDetails(volume))))
        else {
            return []
        }
        return all
    }
    /// Opens a session that takes the write lease and ignores its recalls.
    func lease() throws -> SessionID {
        let holder = try #require(group.openSession(2))
        let outcome = group.change(holder, 1, .volume(.acquire(volume, number: 1, need: .zero)))
        guard case .leased = outcome else { throw FileError.io }
        return holder
    }
    func setReceipts(_ areSent: Bool) {
        for index in group.servers.indices { group.servers[index].sendsReceipts = areSent }
    }
}
