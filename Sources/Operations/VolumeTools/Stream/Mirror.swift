// The state of a volume that receives snapshots, and its recovery after an interruption (V13).
//
//   incoming   staged snapshot   the live tree
//   0          none              equals the base
//   set        none              equals the base, plus the staging directory
//   set        exists            is being changed; the staged snapshot has the state before that
//
// The incoming snapshot is taken when the live tree is complete. From then on only `conclude` is
// left to do. The base is the last received snapshot. While a forced stream replaces a volume that
// had none, it is the snapshot of the previous state.

package import Base
package import MartletKit
package import Wire

package struct Mirror {
    /// The tag with which the base is held.
    static let tag = "receive"
    static let stagedSnapshot = StreamCatalog.stagingName.text

    private let service: VolumeService
    private let progress: ToolProgress
    package private(set) var volume: VolumeStatus
    private(set) var snapshots: [VolumeSnapshot]

    var path: String { volume.path.name }
    var state: MirrorState { volume.volume.mirror ?? MirrorState() }
    var base: VolumeSnapshot? { snapshots.first { $0.id == state.base } }

    var staged: VolumeSnapshot? { snapshots.first { $0.name == Self.stagedSnapshot } }

    package init(_ volume: VolumeStatus, _ service: VolumeService, _ progress: ToolProgress)
        throws(MartletError)
    {
        (self.volume, self.service, self.progress) = (volume, service, progress)
        snapshots = try service.snapshots(of: volume)
    }

    mutating func refresh() throws(MartletError) {
        guard let status = try service.status(of: volume.volume.id) else {
            throw MartletError(.notFound, "the volume has been removed")
        }
        (volume, snapshots) = (status, try service.snapshots(of: status))
    }

    /// Records a state, and makes this session the only one that can change the volume.
    mutating func save(_ change: (inout MirrorState) -> Void = { _ in }) throws(MartletError) {
        var state = state
        change(&state)
        try service.perform(.mirror(volume.volume.id, state), "cannot write-protect it")
        volume.volume.mirror = state
    }

    /// Becomes the receiver of a mirror. If the incoming snapshot exists, it becomes the base and
    /// is returned.
    @discardableResult mutating func takeOver() throws -> VolumeSnapshot? {
        try refresh()
        guard volume.volume.mirror != nil else { return nil }
        try save()
        let received = snapshots.last { $0.identity == state.incoming }
        if let received { try conclude(received) }
        return received
    }

    /// Whether the staged data came from a stream with this fingerprint.
    func hasStaged(_ fingerprint: [UInt8]) throws -> Bool {
        let root = volume.volume.root
        return try state.position > .start
            && StreamStaging.fingerprint(
                in: staged.map { root.inSnapshot($0.id) } ?? root, service.fileSystem)
                == fingerprint
    }

    /// Undoes the changes that an interrupted stream has made outside the staging directory.
    mutating func rewind() throws {
        try refresh()
        guard let staged else { return }
        try TreeRestore(volume, service, progress).reset(to: staged.id)
        try removeStagedSnapshot()
    }

    /// Makes the live tree equal to the base, or empty if there is none.
    mutating func discardIncoming() throws {
        try save { $0.position = .start }
        if state.base != .none, base == nil {
            try rewind()
            try service.removeStaging(
                NamePlace(parent: volume.volume.root, name: StreamCatalog.stagingName))
        } else {
            try TreeRestore(volume, service, progress).reset(to: base?.id)
            try removeStagedSnapshot()
        }
    }

    /// Makes a received snapshot the base.
    mutating func conclude(_ received: VolumeSnapshot) throws {
        try service.setHold(Self.tag, on: received, true)
        for old in snapshots where old.id != received.id && old.holds.contains(Self.tag) {
            try service.setHold(Self.tag, on: old, false)
        }
        try removeStagedSnapshot()
        try save { ($0.base, $0.incoming, $0.position) = (received.id, 0, .start) }
        try refresh()
    }

    private mutating func removeStagedSnapshot() throws {
        try refresh()
        guard let staged else { return }
        try service.perform(.removeSnapshot(staged.id), "snapshot '\(staged.name)'")
    }

    /// Makes the volume a mirror whose base is a new snapshot of its last state (V37). That is
    /// taken after the barrier that stops the writers, so it has every write that they completed.
    package mutating func demote() throws(MartletError) -> VolumeSnapshot {
        let path = path
        return try describing(path) {
            try HeldClaim.with(.rewrite(volume.volume.id), service, progress) { _ in
                try takeOver()
                if let base { return base }
                guard state.incoming == 0 else {
                    throw MartletError(.failed, "it is already receiving its first snapshot")
                }
                let name = try service.safetyName(before: "demote", in: volume)
                let wasWritable = volume.volume.mirror == nil
                try save()
                do {
                    let last = try service.takeSnapshot(name, of: volume)
                    try conclude(last)
                    return last
                } catch {
                    if wasWritable { try service.perform(.mirror(volume.volume.id, nil), path) }
                    throw error
                }
            }
        }
    }

    /// Makes the volume writable, in the state of the snapshot that it returns.
    package mutating func promote() throws(MartletError) -> VolumeSnapshot? {
        guard volume.volume.mirror != nil else {
            throw MartletError(.failed, "\(path) receives no snapshots and is already writable")
        }
        let path = path
        return try describing(path) {
            try HeldClaim.with(.rewrite(volume.volume.id), service, progress) { _ in
                try takeOver()
                if state.incoming != 0 { try discardIncoming() }
                try service.perform(.mirror(volume.volume.id, nil), "cannot promote")
                return base
            }
        }
    }
}
