// Queries about volumes and their replies, the leader's recalls of write leases, and the receipts
// of chunk servers.

package import Base

/// Each comment ends with the case of the reply.
package enum VolumeQuery: Hashable, Coded {
    /// The name of the hidden directory of snapshots. -> bytes
    case snapshotDirectory(VolumeID)
    /// The space of the cell, limited by the quotas that enclose the inode. -> statistics
    case space(InodeID)
    /// -> chain
    case chain(InodeID, index: UInt32)
    /// Confirms a `flush` recall. -> done
    case flushed(VolumeID)
    case deletedFiles(DeletedQuery, UserScope)
    /// How long a write that found a disk full should wait for a purge. -> spaceWait
    case spaceWait
    /// The same for a write to this set, whose full member the leader then replaces (C41).
    case spaceWaitIn(SetID)
    /// A page of the first of these directories of a snapshot. In a walk, also the others and all
    /// descendants, as far as they fit. -> listings
    case listings([InodeID], after: UInt64, isWalk: Bool)
    /// Whether the masters still need this layer in its set, or its stripe in its group. -> isInUse
    case stripe(ChunkLayer)
    /// What a user may do with objects in snapshots. -> permissions
    case permissions([SnapshotObject], UserScope)
    /// One page of the chunks with hidden data in files of snapshots, in the order of the files.
    /// `from` is an index in the first file. -> hiddenChunks
    case hiddenChunks([InodeID], from: UInt32)
    /// Asks for the verdicts on chunks of doubted sets, and has pending ones checked. -> verdicts
    case verdicts([LayoutChunk])
    /// The live files within the key's directory that the account of lost data has. -> lostFiles
    case lostFiles
    /// Its query says whether it needs a role. -> account
    case account(AccountRequest)

    // The remaining queries require the cell key, or a client key whose role allows them.

    /// Inodes that may differ, with duplicates. New inodes are found through their names. -> inodes
    case changedInodes(SnapshotPair, from: HistoryCursor?)
    /// -> names
    case changedNames(SnapshotPair, InodeID, after: UInt64)
    /// The chunks of a file whose content may differ. -> chunks
    case changedChunks(SnapshotPair, InodeID, from: UInt32)
    /// For as many of the inodes as fit. -> images
    case images(BarrierNumber, [InodeID])
    /// One name of each inode. -> places
    case places(BarrierNumber, [InodeID])
    /// One page of the directories that have a name of any of the inodes, ascending. -> inodes
    case parents(BarrierNumber, [InodeID], after: InodeID)
    /// Work for a layer worker. `declined` lists its last merges that were not worth the copying,
    /// and its jobs for stripes that failed. -> jobs
    case jobs(declined: [LayerJob])
    /// One page of the files below their goal, from an inode slot on. -> shortfalls
    case shortfalls(from: UInt64)
    /// -> volumeDetails
    case volumeDetails(after: VolumeID)
    /// -> snapshotDetails
    case snapshotDetails(VolumeID)
    /// The first mirrors that are older than their schedules allow. -> volumeDetails
    case staleMirrors
    /// The volume of a directory, if any, and the link that cancelled its creation. ->
    /// volumeDetails
    case volumeAt(InodeID)
    /// What `VolumeChange.keepSourceSettings` has stored. -> sourceSettings
    case sourceSettings(VolumeID)
    /// -> storage
    case storage([VolumeID])
    /// Only commands of protocol 8 ask this. The reply is empty. -> paths
    case undecodable(from: UInt64)

    /// The most inodes in a query, and the most items in a page of a reply.
    package static let page = 1_024

    package var isManagement: Bool {
        switch self {
        case .snapshotDirectory, .space, .chain, .flushed, .deletedFiles, .spaceWait,
            .listings, .stripe, .permissions, .hiddenChunks, .verdicts, .lostFiles, .spaceWaitIn:
            false
        case .account(let request): request.query.isManagement
        default: true
        }
    }

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .snapshotDirectory(let volume): writer.put(tag: 1, volume)
        case .space(let inode): writer.put(tag: 2, inode)
        case .chain(let inode, let index): writer.put(tag: 3, inode, index)
        case .flushed(let volume): writer.put(tag: 4, volume)
        case .changedInodes(let pair, let cursor): writer.put(tag: 8, pair, cursor)
        case .changedNames(let pair, let inode, let cookie): writer.put(tag: 9, pair, inode, cookie)
        case .changedChunks(let pair, let inode, let first): writer.put(tag: 10, pair, inode, first)
        case .images(let snapshot, let inodes): writer.put(tag: 11, snapshot, inodes)
        case .places(let snapshot, let inodes): writer.put(tag: 12, snapshot, inodes)
        case .jobs(let declined): writer.put(tag: 13, declined)
        case .deletedFiles(let query, let scope): writer.put(tag: 14, query, scope)
        case .spaceWait: writer.write(15 as UInt8)
        case .shortfalls(let first): writer.put(tag: 16, first)
        case .volumeDetails(let last): writer.put(tag: 24, last)
        case .snapshotDetails(let volume): writer.put(tag: 25, volume)
        case .staleMirrors: writer.write(26 as UInt8)
        case .volumeAt(let directory): writer.put(tag: 28, directory)
        case .sourceSettings(let volume): writer.put(tag: 33, volume)
        case .stripe(let layer): writer.put(tag: 34, layer)
        case .storage(let volumes): writer.put(tag: 35, volumes)
        case .undecodable(let first): writer.put(tag: 36, first)
        case .verdicts(let chunks): writer.put(tag: 43, chunks)
        case .lostFiles: writer.write(45 as UInt8)
        case .spaceWaitIn(let set): writer.put(tag: 46, set)
        case .account(let request): writer.put(tag: 47, request)
        case .permissions(let objects, let scope): writer.put(tag: 40, objects, scope)
        case .hiddenChunks(let files, let first): writer.put(tag: 41, files, first)
        case .parents(let snapshot, let inodes, let last):
            writer.put(tag: 42, snapshot, inodes, last)
        case .listings(let directories, let cookie, let isWalk):
            writer.put(tag: 32, directories, cookie, isWalk)
        }
    }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = try .snapshotDirectory(reader.get())
        case 2: self = try .space(reader.get())
        case 3: self = try .chain(reader.get(), index: reader.get())
        case 4: self = try .flushed(reader.get())
        case 8: self = try .changedInodes(reader.get(), from: reader.get())
        case 9: self = try .changedNames(reader.get(), reader.get(), after: reader.get())
        case 10: self = try .changedChunks(reader.get(), reader.get(), from: reader.get())
        case 11: self = try .images(reader.get(), reader.get())
        case 12: self = try .places(reader.get(), reader.get())
        case 13: self = try .jobs(declined: reader.get())
        case 14: self = try .deletedFiles(reader.get(), reader.get())
        case 15: self = .spaceWait
        case 16: self = try .shortfalls(from: reader.get())
        case 24: self = try .volumeDetails(after: reader.get())
        case 25: self = try .snapshotDetails(reader.get())
        case 26: self = .staleMirrors
        case 28: self = try .volumeAt(reader.get())
        case 33: self = try .sourceSettings(reader.get())
        case 32: self = try .listings(reader.get(), after: reader.get(), isWalk: reader.get())
        case 34: self = try .stripe(reader.get())
        case 35: self = try .storage(reader.get(atMost: Self.page))
        case 36: self = try .undecodable(from: reader.get())
        case 40: self = try .permissions(reader.get(atMost: Self.page), reader.get())
        case 41: self = try .hiddenChunks(reader.get(atMost: Self.page), from: reader.get())
        case 42:
            self = try .parents(reader.get(), reader.get(atMost: Self.page), after: reader.get())
        case 43: self = try .verdicts(reader.get(atMost: Verdicts.limit))
        case 45: self = .lostFiles
        case 46: self = try .spaceWaitIn(reader.get())
        case 47: self = try .account(reader.get())
        // Tags 5 to 7 are retired.
        case let tag: throw .invalid(field: "volume query", value: UInt64(tag))
        }
    }
}

/// `next` is the cursor of the following page, or nil on the last one. A page may be empty.
package enum VolumeReply: Hashable, Coded {
    case chain(ChunkChain)
    /// Answers `VolumeChange.overlay`: its outcome, and the present chain.
    case overlay(Attributes, Layout, ChunkChain)
    case inodes([InodeID], next: HistoryCursor?)
    case names([NameChange], next: UInt64?)
    case chunks([UInt32], next: UInt32?)
    case images([InodeImage?])
    case places([NamePlace?])
    case sourceSettings([UInt8])
    /// `isSweeping`: the next query may find more work at once.
    case jobs([LayerJob], isSweeping: Bool)
    /// Answers the poll `SessionCall.wanted`.
    case recalls([VolumeRecall])
    case space(VolumeSpace)
    case deletedEntries([DeletedEntry], next: DeletedKey?)
    case probe(DirectoryProbe)
    case spaceWait(seconds: UInt32)
    case shortfalls([GoalShortfall], next: UInt64?)
    case listings([SnapshotListing], sets: [SetView])
    /// `isEnabled`: the cell has had a volume. `conflict` is the path of the hard link that
    /// cancelled the last conversion, if one did.
    case volumeDetails([VolumeStatus], next: VolumeID?, isEnabled: Bool, conflict: [UInt8]?)
    case snapshotDetails([VolumeSnapshot])
    case isInUse(Bool)
    indirect case storage(StorageReport)
    case paths([[UInt8]], next: UInt64?)
    /// Nil stands for an object that the caller's key does not reach, or a removed snapshot.
    case permissions([SnapshotPermission?])
    /// The versions are 0. More chunks may follow a full page.
    case hiddenChunks([ChunkID])
    /// One for each chunk of the query.
    case verdicts([ChunkVerdict])
    /// Nil while the account is incomplete, or has more than `VolumeQuery.page` files.
    case lostFiles([InodeID]?)
    indirect case account(AccountReply)

    /// The reply without the fields that protocol 8 lacks.
    package var withoutNewFields: VolumeReply {
        switch self {
        case .storage(var report):
            report.supplement = StorageReport.Supplement()
            return .storage(report)
        case .volumeDetails(var volumes, let next, let isEnabled, let conflict):
            for index in volumes.indices { volumes[index].volume.scheduleOptions = .none }
            return .volumeDetails(volumes, next: next, isEnabled: isEnabled, conflict: conflict)
        case .snapshotDetails(var snapshots):
            for index in snapshots.indices { snapshots[index].lockedUntil = nil }
            return .snapshotDetails(snapshots)
        default: return self
        }
    }

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .sourceSettings(let bytes): writer.put(tag: 33, bytes)
        case .isInUse(let isInUse): writer.put(tag: 34, isInUse)
        case .storage(let report) where report.supplement == .init(): writer.put(tag: 35, report)
        case .storage(let report): writer.put(tag: 44, WithSupplement(report))
        case .verdicts(let verdicts): writer.put(tag: 43, verdicts)
        case .lostFiles(let files): writer.put(tag: 45, files)
        case .account(let reply): writer.put(tag: 49, reply)
        case .paths(let paths, let next): writer.put(tag: 36, paths, next)
        case .permissions(let permissions): writer.put(tag: 40, permissions)
        case .hiddenChunks(let chunks): writer.put(tag: 41, chunks)
        case .chain(let chain): writer.put(tag: 1, chain)
        case .inodes(let inodes, let next): writer.put(tag: 5, inodes, next)
        case .names(let names, let next): writer.put(tag: 6, names, next)
        case .chunks(let chunks, let next): writer.put(tag: 7, chunks, next)
        case .images(let images): writer.put(tag: 8, images)
        case .places(let places): writer.put(tag: 9, places)
        case .jobs(let jobs, let isSweeping): writer.put(tag: 10, jobs, isSweeping)
        case .recalls(let recalls): writer.put(tag: 11, recalls)
        case .space(let space): writer.put(tag: 12, space)
        case .deletedEntries(let entries, let next): writer.put(tag: 14, entries, next)
        case .probe(let probe): writer.put(tag: 15, probe)
        case .spaceWait(let seconds): writer.put(tag: 16, seconds)
        case .shortfalls(let files, let next): writer.put(tag: 17, files, next)
        case .overlay(let file, let layout, let chain): writer.put(tag: 18, file, layout, chain)
        case .listings(let listings, let sets): writer.put(tag: 32, listings, sets)
        case .volumeDetails(let volumes, let next, let isEnabled, let conflict):
            let options = volumes.map(\.volume.scheduleOptions)
            let hasOptions = options.contains { $0 != .none }
            let page = volumes.map { WithSupplement($0) }
            writer.put(tag: hasOptions ? 47 : 24, page, next, isEnabled, conflict)
            if hasOptions { for own in options { writer.put(own) } }
        case .snapshotDetails(let snapshots):
            let hasLocks = snapshots.contains { $0.lockedUntil != nil }
            writer.put(tag: hasLocks ? 48 : 25, snapshots.map { WithSupplement($0) })
            if hasLocks { for snapshot in snapshots { writer.put(snapshot.lockedUntil) } }
        }
    }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = try .chain(reader.get())
        case 5: self = try .inodes(reader.get(), next: reader.get())
        case 6: self = try .names(reader.get(), next: reader.get())
        case 7: self = try .chunks(reader.get(), next: reader.get())
        case 8: self = try .images(reader.get())
        case 9: self = try .places(reader.get())
        case 10: self = try .jobs(reader.get(), isSweeping: reader.get())
        case 11: self = try .recalls(reader.get())
        case 12: self = try .space(reader.get())
        case 14: self = try .deletedEntries(reader.get(), next: reader.get())
        case 15: self = try .probe(reader.get())
        case 16: self = try .spaceWait(seconds: reader.get())
        case 17: self = try .shortfalls(reader.get(), next: reader.get())
        case let tag where tag == 24 || tag == 47:
            var volumes = try [WithSupplement<VolumeStatus>](from: &reader).map(\.value)
            let (next, isEnabled): (VolumeID?, Bool) = try (reader.get(), reader.get())
            let conflict: [UInt8]? = try reader.get()
            for index in volumes.indices where tag == 47 {
                volumes[index].volume.scheduleOptions = try reader.get()
            }
            self = .volumeDetails(volumes, next: next, isEnabled: isEnabled, conflict: conflict)
        case let tag where tag == 25 || tag == 48:
            var snapshots = try [WithSupplement<VolumeSnapshot>](from: &reader).map(\.value)
            for index in snapshots.indices where tag == 48 {
                snapshots[index].lockedUntil = try reader.get()
            }
            self = .snapshotDetails(snapshots)
        case 18: self = try .overlay(reader.get(), reader.get(), reader.get())
        case 32: self = try .listings(reader.get(), sets: reader.get())
        case 33: self = try .sourceSettings(reader.get())
        case 34: self = try .isInUse(reader.get())
        case 35: self = try .storage(reader.get())
        case 36: self = try .paths(reader.get(), next: reader.get())
        case 40: self = try .permissions(reader.get())
        case 41: self = try .hiddenChunks(reader.get())
        case 43: self = try .verdicts(reader.get())
        case 45: self = try .lostFiles(reader.get())
        case 49: self = try .account(reader.get())
        case 44: self = try .storage(WithSupplement<StorageReport>(from: &reader).value)
        case let tag: throw .invalid(field: "volume reply", value: UInt64(tag))
        }
    }
}

/// What `df` shows for a directory.
package struct VolumeSpace: Hashable, Coded {
    package var total: VolumeUsage
    package var free: VolumeUsage

    /// Only memory limits the number of inodes, so each free page counts as a free inode.
    package init(_ cell: CellStatistics) {
        free = VolumeUsage(bytes: cell.free, files: cell.free / UInt64(Limits.page))
        total = VolumeUsage(bytes: cell.capacity, files: cell.files + free.files)
    }

    package func encode(into writer: inout ByteWriter) { writer.put(total, free) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        (total, free) = try (reader.get(), reader.get())
    }
}

/// A volume with its usage and the settings in force.
package struct VolumeStatus: Hashable, Coded {
    package var volume: Volume
    package var path: [UInt8]
    /// Includes nested volumes.
    package var used = VolumeUsage.zero
    package var deleted = VolumeUsage.zero
    package var snapshots: UInt32 = 0
    package var goal: UInt8 = 0
    package var keepDeletedSeconds: UInt32 = 0
    package var snapshotDirectory: [UInt8] = []
    /// The bytes that are not yet stored at the volume's goal; nil while they are being counted.
    package var movingBytes: UInt64?
    /// The inodes that a running conversion has visited, and a session that it waits for.
    package var converted: UInt64 = 0
    package var awaited: SessionID?
    /// The age of a mirror's last snapshot. Before the first one, the time since it was begun.
    package var mirrorAgeSeconds: UInt64?
    /// An estimate of the old data of this volume that snapshots keep.
    package var snapshotBytes: UInt64 = 0
    package var metadata = VolumeMetadata()

    package init(_ volume: Volume, path: [UInt8]) { (self.volume, self.path) = (volume, path) }

    package func encode(into writer: inout ByteWriter) {
        writer.put(volume, path, used, deleted, snapshots, goal, keepDeletedSeconds)
        writer.put(snapshotDirectory, movingBytes, converted, awaited)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self.init(try reader.get(), path: try reader.get())
        (used, deleted, snapshots) = try (reader.get(), reader.get(), reader.get())
        (goal, keepDeletedSeconds) = try (reader.get(), reader.get())
        (snapshotDirectory, movingBytes) = try (reader.get(), reader.get())
        (converted, awaited) = try (reader.get(), reader.get())
    }
}

extension VolumeStatus: Supplemented {
    /// The fields that the status's own encoding omits.
    package struct Supplement: Coded {
        fileprivate var volume: Volume.Supplement
        fileprivate var mirrorAgeSeconds: UInt64?
        fileprivate var snapshotBytes: UInt64
        fileprivate var metadata: VolumeMetadata

        fileprivate init(of status: VolumeStatus) {
            (volume, mirrorAgeSeconds) = (status.volume.supplement, status.mirrorAgeSeconds)
            (snapshotBytes, metadata) = (status.snapshotBytes, status.metadata)
        }
        package func encode(into writer: inout ByteWriter) {
            writer.put(volume, mirrorAgeSeconds, snapshotBytes, metadata)
        }
        package init(from reader: inout ByteReader) throws(DecodeError) {
            (volume, mirrorAgeSeconds) = try (reader.get(), reader.get())
            (snapshotBytes, metadata) = try (reader.get(), reader.get())
        }
    }
    package var supplement: Supplement {
        get { Supplement(of: self) }
        set {
            (volume.supplement, mirrorAgeSeconds) = (newValue.volume, newValue.mirrorAgeSeconds)
            (snapshotBytes, metadata) = (newValue.snapshotBytes, newValue.metadata)
        }
    }
}

/// What the leader wants from a session.
package struct VolumeRecall: Hashable, Comparable, Listed {
    package enum Kind: UInt8, CaseIterable, Coded {
        /// Flush the volume's buffered writes, and confirm with `VolumeQuery.flushed`.
        case flush = 1
        /// Drain and return the volume's write lease.
        case release
        /// Look up the volumes of open files again, and confirm with `VolumeChange.refreshed`.
        case refresh
        /// Commit the closed files and the journal, and confirm with `AccountQuery.committed`.
        case commit
    }
    package var kind: Kind
    /// The volume; for `refresh`, the number of the conversion; for `commit`, the round.
    package var subject: UInt32

    package init(_ kind: Kind, _ subject: UInt32) { (self.kind, self.subject) = (kind, subject) }
    package var volume: VolumeID { VolumeID(rawValue: subject) }
    package static func < (left: Self, right: Self) -> Bool {
        (left.kind.rawValue, left.subject) < (right.kind.rawValue, right.subject)
    }

    package static let fields = Fields(Self.init, Field(\.kind), Field(\.subject))
}

/// A chunk server's acknowledgement of the barrier and the fence list that it enforces.
package struct VolumeReceipt: Message, Listed {
    package static let kind = FrameKind.volumeReceipt
    /// Write permits from before this barrier are refused (V10).
    package var lastBarrier: Timestamp
    /// The sessions up to this version of the fence list have ended on all members of every set
    /// that the server serves (V1). Unlike a report, a receipt makes no exception for a slow set.
    package var fences: UInt64

    package init(lastBarrier: Timestamp = .zero, fences: UInt64 = 0) {
        (self.lastBarrier, self.fences) = (lastBarrier, fences)
    }

    package static let fields = Fields(Self.init, Field(\.lastBarrier), Field(\.fences))
}

/// Inherited blocks for a higher layer. The primary writes only those that the layer lacks (V4).
/// A repetition therefore changes nothing, and needs no sequence number. The reply is a
/// `WriteReply`.
package struct FillRequest: Message {
    package static let kind = FrameKind.fillRequest
    /// Extents of one chunk, at most one for each block.
    package var write: WriteRequest
    /// Keeps a late request from reviving a deleted chunk. The request is outdated if the chunk is
    /// empty, unless the set still remembers all deletions from record `write.sequence` on. The
    /// sender knows that no earlier record deleted the chunk; 0 if it knows nothing.
    package var needsChunk: Bool

    package init(_ write: WriteRequest, needsChunk: Bool) {
        (self.write, self.needsChunk) = (write, needsChunk)
    }

    package var payloads: [ArraySlice<UInt8>] { write.payloads }
    package func encode(into writer: inout ByteWriter) {
        write.encode(into: &writer)
        writer.write(needsChunk)
    }
    package init(from reader: inout ByteReader, payload: inout ByteReader) throws(DecodeError) {
        write = try WriteRequest(from: &reader, payload: &payload)
        needsChunk = try reader.readBool()
    }
}
