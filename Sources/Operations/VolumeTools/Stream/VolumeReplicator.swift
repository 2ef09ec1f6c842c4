// Brings a mirror up to date with the snapshots of a volume (V21).
//
// Invariants:
//  1. The source holds a snapshot from before it is sent until the mirror has a later one.
//  2. The holds change only under the claim on the mirror, so two runs cannot interleave.

package import Base
package import MartletKit
import Wire

package struct VolumeReplicator {
    package struct Endpoint {
        let service: VolumeService
        let cell: CellID
        let path: RemotePath
        /// The volume and its cell, for messages.
        let name: String
        private let followsLinks: Bool

        package init(
            _ path: RemotePath, in cell: CellID, called cellName: String, followsLinks: Bool = true,
            _ service: VolumeService
        ) {
            (self.path, self.cell, self.service) = (path, cell, service)
            name = "\(path.text) in the cell \(cellName)"
            self.followsLinks = followsLinks
        }

        fileprivate func volume() throws(MartletError) -> VolumeStatus {
            try service.volume(at: path, followsLinks: followsLinks)
        }
    }
    /// A file of the mirror, or of one of its snapshots, that cannot be read in full.
    package typealias LostPath = (inode: InodeID, names: [[UInt8]])
    /// The names of snapshots.
    package struct Summary {
        /// The number of lost files that were sent again.
        package fileprivate(set) var repaired = 0
        package fileprivate(set) var sent: [String] = []
        package fileprivate(set) var expired: [String] = []
        package fileprivate(set) var newest = ""
        /// It keeps the state that a forced run has replaced.
        package fileprivate(set) var safety: String?
    }

    private let source: VolumeService
    private let target: VolumeService
    private let volume: VolumeStatus
    private let progress: ToolProgress
    private var mirror: Mirror
    private var summary = Summary()
    /// The tag of the source's holds. Each mirror has its own.
    package let tag: String
    /// The tag of a replication in the other direction.
    private let reverseTag: String
    private let names: (source: String, target: String)

    package init(from: Endpoint, to: Endpoint, _ progress: ToolProgress) throws(MartletError) {
        (source, target, self.progress) = (from.service, to.service, progress)
        let volume = try from.volume()
        self.volume = volume
        mirror = try describing("the mirror must be a volume (martlet volume create)") {
            try Mirror(to.volume(), to.service, progress)
        }
        names = (from.name, to.name)
        tag = Self.tag(for: mirror.volume, in: to.cell)
        reverseTag = Self.tag(for: volume, in: from.cell)
        guard from.cell == to.cell else { return }
        let enclosing = Dictionary(try source.list()).chain(mirror.volume.volume.id)
        if enclosing.contains(where: { $0.volume.id == volume.volume.id }) {
            throw MartletError(.usage, "the mirror must be outside \(volume.path.name)")
        }
    }

    private static func tag(for mirror: VolumeStatus, in cell: CellID) -> String {
        "replicate-" + String(Checksum(of: Array("\(cell)".utf8) + mirror.path).value, radix: 16)
    }

    /// With `isForced`, the mirror may give up a state that the source does not have. With
    /// `prunes`, it also loses the unscheduled snapshots that the source has removed.
    /// `lostFiles` returns those that the mirror has at the time of the call.
    package mutating func run(isForced: Bool, prunes: Bool, lostFiles: () throws -> [LostPath])
        throws(MartletError) -> Summary
    {
        let what = "cannot replicate \(volume.path.name) to the mirror \(mirror.path)"
        return try describing(what) {
            try HeldClaim.with(.rewrite(mirror.volume.volume.id), target, progress) { claim in
                try mirror.takeOver()
                let repair = MirrorRepair(
                    volume: volume, source: source, target: target, progress: progress)
                try repair.finish(&mirror)
                let plan = try plan(isForced: isForced)
                // The changes of later snapshots cannot be written over lost data.
                summary.repaired = try repair.run(on: &mirror, lost: try lostFiles(), claim)
                let before = mirror.snapshots
                var base = plan.common
                for snapshot in plan.missing {
                    guard try send(snapshot, from: base, isForced: isForced, claim) else {
                        continue
                    }
                    base = snapshot
                    // A long backlog must not fill the mirror's list of snapshots.
                    try expire(prunes: prunes)
                }
                guard let base, base.identity == mirror.base?.identity else {
                    throw refuse("the source has no newer snapshot that it can send; take one")
                }
                if !summary.sent.isEmpty {
                    summary.repaired += try repair.run(on: &mirror, lost: try lostFiles(), claim)
                }
                try target.keep(
                    SourceSettings.all(of: volume, source), for: mirror.volume)
                try hold(only: [base])
                try releaseReverseHolds()
                try expire(prunes: prunes)
                let left = Set(mirror.snapshots.map(\.name) + [Mirror.stagedSnapshot])
                summary.expired = (before.map(\.name) + summary.sent).filter { !left.contains($0) }
                summary.newest = base.name
                return summary
            }
        }
    }

    private func refuse(_ reason: String) -> MartletError { MartletError(.refusedAsUnsafe, reason) }

    private func plan(isForced: Bool) throws -> ReplicationPlan {
        let snapshots = try source.snapshots(of: volume).filter {
            $0.name != Mirror.stagedSnapshot && $0.name != MirrorRepair.interimName
        }
        guard let newest = snapshots.last else {
            throw MartletError(
                .notFound, "it has no snapshots (martlet snapshot create or snapshot schedule)")
        }
        let plan = ReplicationPlan(source: snapshots, mirror: mirror.snapshots, base: mirror.base)
        if !isForced, plan.common?.identity != mirror.base?.identity {
            throw refuse(divergence(from: plan.common, to: newest))
        }
        for snapshot in plan.conflicting {
            let reason = "the mirror has another snapshot named '\(snapshot.name)'"
            if snapshot.id == newest.id { throw refuse("\(reason); take one with a new name") }
            Warnings.report("\(reason), so that one is skipped")
        }
        return plan
    }

    /// Says what the target would lose, so that an operator can tell the right direction.
    private func divergence(from common: VolumeSnapshot?, to newest: VolumeSnapshot) -> String {
        let cause =
            mirror.base.map { "the source lacks '\($0.name)', the mirror's last snapshot" }
            ?? "the target is writable, and may be in use"
        let later = mirror.snapshots.reversed().prefix { $0.identity != common?.identity }
        let loss =
            common.map { "returns to '\($0.name)' and loses all later changes" }
            ?? "loses its files"
        return "\(cause). With --force, the target, \(names.target), \(loss)"
            + (later.first.map { ", including those in '\($0.name)'" } ?? "")
            + (common == nil ? "; everything is sent again" : "")
            + "; a snapshot keeps its present state. It becomes a read-only copy of "
            + "'\(newest.name)'. The source, \(names.source), loses nothing"
    }

    /// Returns false for a snapshot that has expired since the plan.
    private mutating func send(
        _ snapshot: VolumeSnapshot, from base: VolumeSnapshot?, isForced: Bool, _ claim: HeldClaim
    ) throws -> Bool {
        try progress.check()
        let before = try source.snapshots(of: volume)
        guard before.contains(where: { $0.id == snapshot.id }) else { return false }
        let sender = StreamSender(
            snapshot, from: base, of: volume, withKind: true, source, progress)
        var receiver = StreamReceiver(sender, into: mirror, isForced: isForced, target, progress)
        do {
            for case let held? in [base, snapshot] { try source.setHold(tag, on: held, true) }
            let result = try describing("snapshot '\(snapshot.name)'") {
                let catalog = try receiver.readHeader()
                return try receiver.receive(catalog, claim)
            }
            summary.safety = summary.safety ?? result.safety?.name
        } catch {
            if receiver.isStarted {
                Warnings.report("the mirror keeps the complete chunks, and the next run resumes")
            } else {
                let held = before.filter { $0.holds.contains(tag) }
                do { try hold(only: held) } catch { Warnings.report("a hold remains: \(error)") }
            }
            guard error.errno == FileError.io.errno else { throw error }
            var fault = error
            fault.message +=
                "; if martlet fsck at the source lists a file of this snapshot, "
                + "replace that file, take a new snapshot, and remove this one"
            throw fault
        }
        summary.sent.append(snapshot.name)
        try mirror.refresh()
        try hold(only: [snapshot])
        return true
    }

    /// Sets the holds, and then releases all others with the tag.
    private func hold(only kept: [VolumeSnapshot]) throws {
        for snapshot in kept { try source.setHold(tag, on: snapshot, true) }
        for old in try source.snapshots(of: volume)
        where old.holds.contains(tag) && !kept.contains(where: { $0.id == old.id }) {
            try source.setHold(tag, on: old, false)
        }
    }

    /// After a failback, the holds of this direction protect a common snapshot. The mirror's hold
    /// goes last, so that the next run finds the pair after an interruption.
    private func releaseReverseHolds() throws {
        for old in mirror.snapshots where old.holds.contains(reverseTag) {
            for copy in try source.snapshots(of: volume)
            where copy.identity == old.identity && copy.holds.contains(Mirror.tag)
                && copy.id != volume.volume.mirror?.base
            {
                try source.setHold(Mirror.tag, on: copy, false)
            }
            try target.setHold(reverseTag, on: old, false)
        }
    }

    private mutating func expire(prunes: Bool) throws {
        try mirror.refresh()
        let expired = ReplicationPlan.expired(
            in: mirror.snapshots, mirror.volume.volume.schedule,
            source: try source.snapshots(of: volume), volume.volume.schedule, prunes: prunes)
        for old in expired where old.id != mirror.state.base {
            try target.perform(.removeSnapshot(old.id), "snapshot '\(old.name)'")
        }
        try mirror.refresh()
    }
}
