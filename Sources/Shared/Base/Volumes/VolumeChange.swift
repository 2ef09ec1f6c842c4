// The changes that concern volumes, write leases, snapshots, clones and deleted files.

/// Each comment ends with the outcome of a success.
package enum VolumeChange: Hashable, Coded {
    /// Requests the write lease, or more allowance (V1, V8). `number` rises with each request of a
    /// session. -> leased
    case acquire(VolumeID, number: UInt64, need: VolumeUsage)
    /// Returns the lease, unless a request after `through` has renewed it. -> done
    case release(VolumeID, through: UInt64)
    /// The session has looked up the volumes of its open files again, after the conversion with
    /// this number (V9). -> done
    case refreshed(UInt32)
    /// Prepares a file for writes after a barrier (V3). -> opened
    case thaw(InodeID)
    /// A thaw that also gives one chunk a top layer, if the set can take it. The leader chooses the
    /// set, and adds the chunk's chain to its reply. -> opened
    case overlay(InodeID, index: UInt32, set: SetID)
    /// All items or none; their targets must be in one volume. -> cloned
    case clone([CloneItem])
    /// Gives an empty nameless file the content of a file in a snapshot, or of a live file that
    /// has this size, truncation number and mtime, and no writable chunk (V34). -> opened or unmet
    case cloneContent(FileEnd, into: InodeID)
    /// Freezes the chunks of a live source that `share` needs. -> opened, with the source
    case freezeSource(ChunkShare)
    /// Appends frozen chunks of the source to the target, up to the first one that cannot be shared
    /// (V34). Fails with notSupported if the caller must copy. -> opened, with the target
    case share(ChunkShare)
    /// Gives a deleted file or directory a name again. -> entry
    case undelete(DeletedKey, parent: InodeID, name: [UInt8])
    /// The same, with the permissions of a user. -> entry
    case restoreDeleted(Undeletion)
    /// Sets, replaces or ends the session's claim (V20). -> done or refused
    case claim(VolumeClaim?)

    // The remaining changes manage volumes. They require the cell key, or a client key whose role
    // allows them (MasterState/Auth/VolumeRight.swift).

    /// Removes merged layers from a chain (V6). -> done or refused
    case bypass(LayerBypass)
    /// Starts to turn a directory into a volume. -> done or refused
    case create(InodeID)
    /// -> done or refused
    case configure(VolumeID, VolumeSettings)
    /// Starts to turn a volume into an ordinary directory. -> done or refused
    case remove(VolumeID)
    /// -> done or refused
    case snapshot(VolumeID, name: String, VolumeSnapshot.Kind, identity: UInt64)
    /// -> done or refused
    case removeSnapshot(BarrierNumber)
    /// -> done or refused
    case hold(BarrierNumber, tag: String, isHeld: Bool)
    /// Removes deleted files for good. -> done
    case purge([DeletedKey])
    /// Makes the session the receiver of a volume. Nil makes the volume writable. -> done or
    /// refused
    case mirror(VolumeID, MirrorState?)
    /// Makes the layer workers move every chunk of another goal (V12). -> done or refused
    case reapplyGoal(VolumeID)
    /// Turns a temporary snapshot of the session into a listed one. -> done or refused
    case keepSnapshot(BarrierNumber, name: String, VolumeSnapshot.Origin, identity: UInt64)
    /// Without `lockSeconds`, the schedule keeps its present lock period. -> done or refused
    case schedule(VolumeID, VolumeSchedule, lockSeconds: UInt32? = nil)
    /// Sets `Volume.schedulesNested` (V41). -> done or refused
    case scheduleNested(VolumeID, Bool)
    /// Locks a snapshot for at least this long from now (V40). -> done or refused
    case lockSnapshot(BarrierNumber, seconds: UInt32)
    /// Ends a lock early. -> done or refused
    case unlockSnapshot(BarrierNumber)
    /// Sets `Volume.Supplement.metadataLimit`. -> done or refused
    case limitMetadata(VolumeID, UInt64?)
    /// Stores the encoded settings of a mirror's source; empty removes them. -> done or refused
    case keepSourceSettings(VolumeID, [UInt8])
    /// -> done or refused
    case setStorage(VolumeID, StorageOptions)
    /// Replaces the quota of an owner. An empty one removes it (Q2, Q4). -> done or refused
    case limitOwner(VolumeID, FileOwner, OwnerQuota)
    /// Sets the bounds of the history of changes (H3). -> done or refused
    case keepChanges(VolumeID, ChangeRetention)
    /// Freezes those chunks of a cold file that can become stripes (E2). -> done or refused
    case freezeCold(InodeID)
    /// Opens an attempt to encode a layer. The leader chooses the group. -> encoding or refused
    case beginEncoding(ChunkID, group: SetID)
    /// Replaces the layer's copy with the stripe of its open encoding (E11). -> done or refused
    case finishEncoding(StoredStripe)
    /// Ends an attempt if it is still open, and deletes its shards. -> done
    case cancelEncoding(ChunkID, StripeID)
    /// Moves a stripe to the replacement of its group (E13). -> done or refused
    case moveStripe(StoredStripe)

    /// The most bytes of `keepSourceSettings`.
    package static let settingsBytes = 512 << 10

    /// The rule that introduced the change.
    package var rule: Rule {
        switch self {
        case .clone(let items) where items.contains(where: { $0.action == .shareWithoutHidden }):
            .safeDefaults
        case .lockSnapshot, .unlockSnapshot, .schedule(_, _, .some), .limitOwner, .keepChanges,
            .freezeSource, .share, .scheduleNested:
            .safeDefaults
        case .claim: .mirrorClaims
        case .keepSnapshot, .schedule, .snapshot(_, _, .weekly, _), .snapshot(_, _, .monthly, _):
            .retention
        case .restoreDeleted: .deletedOrigins
        case .cloneContent: .publications
        case .overlay: .overlays
        case .keepSourceSettings: .volumeNotes
        case .limitMetadata: .metadataLimits
        case .reapplyGoal: .goalChecks
        case .setStorage, .freezeCold, .beginEncoding, .finishEncoding, .cancelEncoding,
            .moveStripe:
            .coding
        case .bypass(let bypass) where bypass.stripe != .none: .coding
        default: .volumes
        }
    }

    package var isManagement: Bool {
        switch self {
        case .acquire, .release, .refreshed, .thaw, .clone, .undelete, .restoreDeleted: false
        case .claim(nil), .claim(.clone?), .overlay, .cloneContent, .freezeSource, .share: false
        default: true
        }
    }

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .acquire(let volume, let number, let need): writer.put(tag: 1, volume, number, need)
        case .release(let volume, let number): writer.put(tag: 2, volume, number)
        case .refreshed(let number): writer.put(tag: 3, number)
        case .thaw(let inode): writer.put(tag: 4, inode)
        case .clone(let items): writer.put(tag: 5, items)
        case .undelete(let key, let parent, let name): writer.put(tag: 6, key, parent, name)
        case .bypass(let bypass) where bypass.stripe == .none: writer.put(tag: 7, bypass)
        case .bypass(let bypass): writer.put(tag: 39, bypass, bypass.stripe)
        case .create(let directory): writer.put(tag: 8, directory)
        case .configure(let volume, let settings): writer.put(tag: 9, volume, settings)
        case .remove(let volume): writer.put(tag: 10, volume)
        case .snapshot(let volume, let name, let kind, let identity):
            writer.put(tag: 11, volume, name, kind, identity)
        case .removeSnapshot(let snapshot): writer.put(tag: 12, snapshot)
        case .hold(let snapshot, let tag, let isHeld): writer.put(tag: 13, snapshot, tag, isHeld)
        case .purge(let keys): writer.put(tag: 14, keys)
        case .mirror(let volume, let state): writer.put(tag: 15, volume, state)
        case .restoreDeleted(let undeletion): writer.put(tag: 16, undeletion)
        case .reapplyGoal(let volume): writer.put(tag: 17, volume)
        case .overlay(let inode, let index, let set): writer.put(tag: 18, inode, index, set)
        case .claim(let claim): writer.put(tag: 24, claim)
        case .keepSnapshot(let snapshot, let name, let origin, let identity):
            writer.put(tag: 25, snapshot, name, origin, identity)
        case .schedule(let volume, let schedule, nil): writer.put(tag: 26, volume, schedule)
        case .schedule(let volume, let schedule, let seconds?):
            writer.put(tag: 40, volume, schedule, seconds)
        case .lockSnapshot(let snapshot, let seconds): writer.put(tag: 41, snapshot, seconds)
        case .unlockSnapshot(let snapshot): writer.put(tag: 42, snapshot)
        case .limitOwner(let id, let owner, let quota): writer.put(tag: 43, id, owner, quota)
        case .keepChanges(let volume, let retention): writer.put(tag: 44, volume, retention)
        case .freezeSource(let request): writer.put(tag: 45, request)
        case .share(let request): writer.put(tag: 46, request)
        case .scheduleNested(let volume, let isOn): writer.put(tag: 47, volume, isOn)
        case .limitMetadata(let volume, let bytes): writer.put(tag: 30, volume, bytes)
        case .cloneContent(let source, let target): writer.put(tag: 31, source, target)
        case .keepSourceSettings(let volume, let bytes): writer.put(tag: 32, volume, bytes)
        case .setStorage(let volume, let options): writer.put(tag: 33, volume, options)
        case .freezeCold(let inode): writer.put(tag: 34, inode)
        case .beginEncoding(let layer, let group): writer.put(tag: 35, layer, group)
        case .finishEncoding(let stored): writer.put(tag: 36, stored)
        case .cancelEncoding(let layer, let stripe): writer.put(tag: 37, layer, stripe)
        case .moveStripe(let stored): writer.put(tag: 38, stored)
        }
    }

    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = try .acquire(reader.get(), number: reader.get(), need: reader.get())
        case 2: self = try .release(reader.get(), through: reader.get())
        case 3: self = try .refreshed(reader.get())
        case 4: self = try .thaw(reader.get())
        case 5: self = try .clone(reader.get())
        case 6: self = try .undelete(reader.get(), parent: reader.get(), name: reader.get())
        case 7: self = try .bypass(reader.get())
        case 8: self = try .create(reader.get())
        case 9: self = try .configure(reader.get(), reader.get())
        case 10: self = try .remove(reader.get())
        case 11:
            self = try .snapshot(
                reader.get(), name: reader.get(), reader.get(), identity: reader.get())
        case 12: self = try .removeSnapshot(reader.get())
        case 13: self = try .hold(reader.get(), tag: reader.get(), isHeld: reader.get())
        case 14: self = try .purge(reader.get())
        case 15: self = try .mirror(reader.get(), reader.get())
        case 16: self = try .restoreDeleted(reader.get())
        case 17: self = try .reapplyGoal(reader.get())
        case 18: self = try .overlay(reader.get(), index: reader.get(), set: reader.get())
        case 24: self = try .claim(reader.get())
        case 25:
            self = try .keepSnapshot(
                reader.get(), name: reader.get(), reader.get(), identity: reader.get())
        case 26: self = try .schedule(reader.get(), reader.get())
        case 30: self = try .limitMetadata(reader.get(), reader.get())
        case 31: self = try .cloneContent(reader.get(), into: reader.get())
        case 32:
            self = try .keepSourceSettings(
                reader.get(), Array(reader.readBytes(bound: Self.settingsBytes)))
        case 33: self = try .setStorage(reader.get(), reader.get())
        case 34: self = try .freezeCold(reader.get())
        case 35: self = try .beginEncoding(reader.get(), group: reader.get())
        case 36: self = try .finishEncoding(reader.get())
        case 37: self = try .cancelEncoding(reader.get(), reader.get())
        case 38: self = try .moveStripe(reader.get())
        case 39:
            var bypass: LayerBypass = try reader.get()
            bypass.stripe = try reader.get()
            guard bypass.stripe != .none else { throw .invalid(field: "stripe", value: 0) }
            self = .bypass(bypass)
        case 40:
            self = try .schedule(reader.get(), reader.get(), lockSeconds: reader.read(UInt32.self))
        case 41: self = try .lockSnapshot(reader.get(), seconds: reader.get())
        case 42: self = try .unlockSnapshot(reader.get())
        case 43: self = try .limitOwner(reader.get(), reader.get(), reader.get())
        case 44: self = try .keepChanges(reader.get(), reader.get())
        case 45: self = try .freezeSource(reader.get())
        case 46: self = try .share(reader.get())
        case 47: self = try .scheduleNested(reader.get(), reader.get())
        case let tag: throw .invalid(field: "volume change", value: UInt64(tag))
        }
    }
}

/// The right to buffer data, truncate files and journal changes in a volume (V1).
package struct WriteLease: Hashable, Coded {
    package var volume: VolumeID
    /// A file with a lower stamp must be thawed before it is written or truncated.
    package var barrier: BarrierNumber
    /// The allowance that this grant adds.
    package var allowance: VolumeUsage
    /// 0 if the volume has the cell's class. With any other value, new files must use `sets`.
    package var goal: UInt8
    /// Sets of the volume's class for new files. The leader adds them to its reply.
    package var sets: [SetView] = []
    /// Users or groups have quotas in the volume or around it (Q3). The lease's own encoding omits
    /// this field.
    package var limitsOwners = false

    package init(volume: VolumeID, barrier: BarrierNumber, allowance: VolumeUsage, goal: UInt8) {
        (self.volume, self.barrier, self.allowance, self.goal) = (volume, barrier, allowance, goal)
    }

    package func encode(into writer: inout ByteWriter) {
        writer.put(volume, barrier, allowance, goal, sets)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            volume: reader.get(), barrier: reader.get(), allowance: reader.get(), goal: reader.get()
        )
        sets = try reader.get()
    }
}

/// One object of a snapshot, and what becomes of it in the live tree.
package struct CloneItem: Hashable, Listed {
    package enum Action: UInt8, CaseIterable, Coded {
        /// Creates `name` in the directory `target`, without the immutable and append-only flags.
        /// A directory is created empty.
        case create = 1
        /// Gives the inode `target` the source's owner, mode, times, flags and extended attributes.
        case copyAttributes
        /// Also replaces the content of the file `target`.
        case copyContent
        /// Replaces only the content of the file `target`, and leaves out each chunk whose layers
        /// have hidden data. The caller copies those chunks (V39).
        case shareWithoutHidden
    }
    package var source: InodeID
    package var action: Action
    package var target: InodeID
    package var name: [UInt8]

    package init(_ source: InodeID, _ action: Action, _ target: InodeID, name: [UInt8] = []) {
        (self.source, self.action, self.target, self.name) = (source, action, target, name)
    }

    package static let fields = Fields(
        Self.init, Field(\.source), Field(\.action), Field(\.target), Field(\.name))
}

/// Identifies a removed name. The numbers rise with the time of removal.
package struct DeletedKey: Hashable, Comparable, Coded {
    package var volume: VolumeID
    package var number: UInt64

    package init(volume: VolumeID, number: UInt64) { (self.volume, self.number) = (volume, number) }
    package static let first = DeletedKey(volume: .none, number: 0)
    package static func < (left: Self, right: Self) -> Bool {
        left.volume != right.volume ? left.volume < right.volume : left.number < right.number
    }

    package func encode(into writer: inout ByteWriter) { writer.put(volume, number) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        self.init(volume: try reader.get(), number: try reader.get())
    }
}

/// A removed name that can be restored.
package struct DeletedFile: Hashable, Listed {
    package var key: DeletedKey
    package var time: Timestamp
    package var path: [UInt8]
    package var attributes: Attributes

    package init(key: DeletedKey, time: Timestamp, path: [UInt8], attributes: Attributes) {
        (self.key, self.time, self.path, self.attributes) = (key, time, path, attributes)
    }

    package static let fields = Fields(
        Self.init, Field(\.key), Field(\.time), Field(\.path), Field(\.attributes))
}
