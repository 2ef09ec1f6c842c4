// Random messages about deleted files.

import Base
import Wire

extension Samples {
    mutating func remover() -> Remover {
        Remover(user: number(), process: number(), removal: number(), program: bytes())
    }
    private mutating func deletedKey() -> DeletedKey {
        DeletedKey(volume: name(), number: number())
    }

    mutating func deletedChanges() -> [Change] {
        let source: Undeletion.Source = flag() ? .deleted(deletedKey()) : .directory(like: name())
        var undeletion = Undeletion(source, parent: name(), name: bytes())
        undeletion.parentModified = time()
        let share = ChunkShare(source: name(), truncation: 1, target: name(), first: 2, end: 3)
        return [
            .unlink(parent: name(), name: bytes(), by: remover()),
            .removeDirectory(parent: name(), name: bytes(), by: remover()),
            .rename(
                parent: name(), name: bytes(), newParent: name(), newName: bytes(), flags: [],
                by: remover()),
            .volume(.restoreDeleted(undeletion)), .volume(.reapplyGoal(name())),
            .volume(.limitMetadata(name(), 1 << 30)), .volume(.unlockSnapshot(name())),
            .volume(.lockSnapshot(name(), seconds: number())),
            .volume(.schedule(name(), VolumeSchedule(), lockSeconds: 7)),
            .volume(.scheduleNested(name(), true)), .volume(.freezeSource(share)),
            .volume(.share(share)),
        ]
    }

    mutating func deletedQueries() -> [MetadataQuery] {
        let scope = UserScope(base: name(), user: number(), groups: [number()])
        return [
            .volume(
                .deletedFiles(.entries(path: bytes(), from: deletedKey(), bytes: number()), scope)),
            .volume(.deletedFiles(.delegations(path: bytes()), scope)),
            .volume(.deletedFiles(.probe(name(), names: [bytes()]), scope)),
            .volume(.spaceWait), .volume(.spaceWaitIn(name())), .volume(.lostFiles),
            .volume(.shortfalls(from: number())),
            .volume(.listings([name(), name()], after: number(), isWalk: flag())),
            .volume(.permissions([SnapshotObject(name(), name: bytes())], scope)),
            .volume(.hiddenChunks([name(), name()], from: number())),
            .volume(.parents(name(), [name()], after: name())),
            .volume(.verdicts([LayoutChunk(chunk: chunk(), set: name())])),
        ].map { MetadataQuery.read($0) }
    }

    mutating func deletedReplies() -> [MetadataReply] {
        let file = DeletedFile(
            key: deletedKey(), time: time(), path: bytes(), attributes: attributes())
        var entry = DeletedEntry(file, parent: name())
        (entry.origin.remover, entry.origin.isTemporary, entry.isOwn) = (remover(), flag(), flag())
        var probe = DirectoryProbe(volume: name(), children: [nil, attributes()])
        (probe.obstacle, probe.rooms) = (.mirror, [DirectoryProbe.Room(name(), free: .unlimited)])
        let shortfall = GoalShortfall(volume: name(), replicas: 1, goal: 3, isMoving: flag())
        var locked = VolumeSnapshot(
            id: name(), volume: name(), name: "s", kind: .daily, identity: 1)
        var volume = VolumeStatus(Volume(id: name(), root: name(), parent: name()), path: bytes())
        (locked.lockedUntil, volume.volume.lockSeconds) = (time(), 7)
        return [
            .volume(.snapshotDetails([locked])),
            .volume(.volumeDetails([volume], next: nil, isEnabled: true, conflict: nil)),
            .volume(.deletedEntries([entry], next: deletedKey())), .volume(.probe(probe)),
            .volume(.spaceWait(seconds: number())), .volume(.lostFiles([name()])),
            .volume(.shortfalls([shortfall], next: 7)),
            .volume(.listings([snapshotListing()], sets: [view()])),
            .volume(.permissions([nil, SnapshotPermission(rights: .read, isUnchanged: flag())])),
            .volume(.hiddenChunks([chunk()])), .volume(.verdicts(ChunkVerdict.allCases)),
        ]
    }

    private mutating func snapshotListing() -> SnapshotListing {
        var entry = SnapshotEntry(cookie: number(), name: bytes(), attributes: attributes())
        let bounds = LayerBounds(truncation: number(), length: number(), isFrozen: true)
        // The set 0 marks a coded layer.
        entry.top = ChunkLayer(chunk: chunk(), set: SetID(rawValue: number() | 1), bounds: bounds)
        (entry.target, entry.hasExtendedAttributes) = (bytes(), flag())
        return SnapshotListing(directory: name(), after: number(), entries: [entry], atEnd: flag())
    }
}
