// Sends the files again that a mirror's last snapshot has lost. Snapshots cannot change, so that
// one is replaced:
//
//   damaged base ─► interim snapshot ─► new snapshot with the name and the identity of the base
//
// The first step is an ordinary stream, and is undone like one. The second one can be repeated. A
// locked base stays, so the new snapshot then gets another name.
//
// Invariant: the mirror always has a snapshot with the files of its base, and the holds on it.

import Base
import Glibc
import MartletKit
import Wire

struct MirrorRepair {
    static let interimName = VolumeSnapshot.repairName
    /// It tells a later run which snapshot of the source the interim one stands for.
    static func interimIdentity(for original: VolumeSnapshot) -> UInt64 { ~original.identity }

    /// The source's volume.
    let volume: VolumeStatus
    let source: VolumeService
    let target: VolumeService
    let progress: ToolProgress

    /// Returns the number of files that were sent. It does nothing if the source lacks the base.
    func run(on mirror: inout Mirror, lost: [VolumeReplicator.LostPath], _ claim: HeldClaim) throws
        -> Int
    {
        let depth = mirror.volume.path.pathNames.count
        // A resumed stream would build on the staged data.
        if mirror.state.incoming != 0,
            lost.contains(where: { $0.names.dropFirst(depth).first == StreamCatalog.stagingName })
        {
            try mirror.discardIncoming()
        }
        guard let base = mirror.base else { return 0 }
        let paths = lost.filter { $0.inode == $0.inode.inSnapshot(base.id) }.map {
            Array($0.names.dropFirst(depth + 2))
        }
        guard !paths.isEmpty,
            let original = try source.snapshots(of: volume).first(where: {
                $0.identity == base.identity
            })
        else { return 0 }
        let sender = StreamSender(resending: paths, in: original, of: volume, source, progress)
        var receiver = StreamReceiver(sender, into: mirror, isForced: false, target, progress)
        receiver.isRepair = true
        do throws(MartletError) {
            try describing("cannot send the lost files of snapshot '\(base.name)' again") {
                let catalog = try receiver.readHeader()
                _ = try receiver.receive(catalog, claim)
            }
        } catch {
            // The source may have lost the same data, and a later snapshot may replace it.
            guard error.errno == EIO else { throw error }
            Warnings.report(error.message)
            try mirror.refresh()
            if mirror.state.incoming != 0 { try mirror.discardIncoming() }
            return 0
        }
        try finish(&mirror)
        return paths.count
    }

    /// Replaces the interim snapshot, if there is one.
    func finish(_ mirror: inout Mirror) throws {
        try mirror.refresh()
        guard let interim = mirror.snapshots.first(where: { $0.name == Self.interimName }) else {
            return
        }
        func standsFor(_ snapshot: VolumeSnapshot) -> Bool {
            Self.interimIdentity(for: snapshot) == interim.identity
        }
        if interim.id == mirror.state.base {
            guard let original = try source.snapshots(of: volume).first(where: standsFor) else {
                return
            }
            var name = original.name
            if let damaged = mirror.snapshots.last(where: standsFor), damaged.lockedUntil == nil {
                try remove(damaged.name, passingHoldsTo: interim, mirror)
                name = damaged.name
            } else if mirror.snapshots.contains(where: standsFor) {
                name = "repaired-\(interim.id.rawValue)"
            }
            try mirror.save { ($0.incoming, $0.position) = (original.identity, .start) }
            let renewed = try target.keep(
                try target.takeTemporarySnapshot(of: mirror.volume), of: mirror.volume,
                as: name, origin: .init(original.kind, time: original.taken),
                identity: original.identity)
            try mirror.conclude(renewed)
        }
        guard let base = mirror.base else { return }
        try remove(interim.name, passingHoldsTo: base, mirror)
        try mirror.refresh()
    }

    private func remove(_ name: String, passingHoldsTo heir: VolumeSnapshot, _ mirror: Mirror)
        throws
    {
        let old = try target.snapshot(name, of: mirror.volume)
        for tag in old.holds {
            try target.setHold(tag, on: heir, true)
            try target.setHold(tag, on: old, false)
        }
        try target.perform(.removeSnapshot(old.id), "snapshot '\(name)'")
    }
}
