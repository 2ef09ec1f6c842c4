// Returns a volume or a part of it to the state of a snapshot, by renames and clones.
//
// Every obstacle is checked before the first change, and a claim keeps new ones away (V20).
// The work is not atomic. A repetition starts from a new snapshot of whatever is there, so it also
// removes the staging directories of an earlier attempt.

package import Base
import Client
package import MartletKit
package import Wire

package struct TreeRestore {
    /// An interrupted restore may have taken the last free snapshot. Its repetitions use some of
    /// those that a claim allows beyond the limit.
    private static let spareSnapshots = 3
    private static let safetyPrefix = "before-restore-"

    private let service: VolumeService
    private let volume: VolumeStatus
    private let progress: ToolProgress
    /// Nil for the whole volume.
    private var part: TreePart?

    package init(_ volume: VolumeStatus, _ service: VolumeService, _ progress: ToolProgress) {
        (self.volume, self.service, self.progress) = (volume, service, progress)
    }

    /// Returns the snapshot of the part's volume that keeps the previous state.
    package static func restore(
        _ part: TreePart, _ service: VolumeService, _ progress: ToolProgress
    ) throws(MartletError) -> VolumeSnapshot {
        var restore = TreeRestore(part.volume, service, progress)
        restore.part = part.isWholeVolume ? nil : part
        return try restore.restore(part.snapshot)
    }

    /// The snapshots that earlier attempts to restore `target` may have saved, oldest first.
    /// Nothing records whether those restores were completed.
    package static func earlierStates(in snapshots: [VolumeSnapshot], target: VolumeSnapshot)
        -> [String]
    {
        snapshots.filter { $0.id > target.id && $0.name.hasPrefix(safetyPrefix) }
            .suffix(spareSnapshots).map(\.name)
    }

    /// Restores a snapshot. Returns the snapshot that keeps the previous state.
    package func restore(_ target: VolumeSnapshot) throws(MartletError) -> VolumeSnapshot {
        var safety: VolumeSnapshot?
        do throws(MartletError) {
            return try describing(volume.path.name) {
                let claim = VolumeClaim.rewrite(volume.volume.id, source: target.id)
                return try HeldClaim.with(claim, service, progress) { claim in
                    let (plan, kept) = try prepare(target, claim)
                    safety = kept
                    try apply(plan, keepsBucketRules: true)
                    return kept
                }
            }
        } catch {
            guard let safety else {
                throw MartletError(error.status, "\(error). The volume was not changed")
            }
            throw MartletError(
                .partlyDone,
                "\(error). The restore is incomplete: stop the volume's writers and repeat it. "
                    + "Snapshot '\(safety.name)' has the previous state")
        }
    }

    /// Checks every obstacle, and then keeps the present state in a snapshot.
    private func prepare(_ target: VolumeSnapshot, _ claim: HeldClaim) throws
        -> (Plan, VolumeSnapshot)
    {
        let snapshots = try service.snapshots(of: volume)
        let mayBeRepeated = snapshots.last?.name.hasPrefix(Self.safetyPrefix) == true
        guard snapshots.count < Limits.snapshots + (mayBeRepeated ? Self.spareSnapshots : 0) else {
            throw MartletError(.refusedAsUnsafe, "\(Refusal(.tooManySnapshots, 0))")
        }
        func measure(_ directory: InodeID) throws -> VolumeUsage {
            try service.usage(ofTree: directory.inSnapshot(target.id), progress)
        }
        let present = try service.takeTemporarySnapshot(of: volume)
        do {
            let (id, volumes) = (volume.volume.id, Dictionary(try service.list()))
            for enclosing in volumes.chain(id) { try enclosing.checkWritable() }
            let partial = try part?.compare(with: present.id, service, progress)
            var plan =
                try partial.map { Plan($0.difference, from: present.id, to: target.id) }
                ?? plan(from: present.id, to: target.id)
            plan.roots = volumes.mapValues(\.volume.root)
            if let part { plan.roots[id] = part.directory }
            let check = try RestoreCheck(plan.difference, in: id, volumes)
            try check.checkBoundaries()
            try check.checkVolumes(measure: measure)
            try check.ownerNeeds().check(service)
            // The rest of the volume stays as it is.
            let base = partial == nil ? target : present
            let (added, removed) = (partial?.added ?? .zero, partial?.removed ?? .zero)
            try claim.reserve(
                atMost: base.usage + added - removed, in: volumes[id] ?? volume, reading: target.id
            ) {
                let root = volume.volume.root.inSnapshot(base.id)
                return try service.usage(ofTree: root, progress) + added - removed
            }
            try progress.check()
            let name = try service.safetyName(before: "restore", in: volume)
            return (plan, try service.keep(present, of: volume, as: name))
        } catch {
            // If the removal fails, the end of the session removes it.
            try? service.perform(.removeSnapshot(present.id), present.name)
            throw error
        }
    }

    /// Returns a mirror to a snapshot, or empties it, without keeping the present state. The
    /// caller holds the claim.
    func reset(to target: BarrierNumber?, sparing staging: InodeID? = nil) throws {
        try service.withTemporarySnapshot(of: volume) { present in
            var plan = try plan(from: present, to: target)
            if let staging { plan.difference = try plan.difference.sparing(staging) }
            let volumes = Dictionary(try service.list())
            plan.roots = volumes.mapValues(\.volume.root)
            try RestoreCheck(plan.difference, in: volume.volume.id, volumes).checkBoundaries()
            try apply(plan, keepsBucketRules: false)
        }
    }

    private struct Plan {
        var difference: TreeDifference
        let present: BarrierNumber
        let target: BarrierNumber?
        /// Where each volume gets its staging directory.
        var roots: [VolumeID: InodeID] = [:]

        init(_ difference: TreeDifference, from present: BarrierNumber, to target: BarrierNumber?) {
            (self.difference, self.present, self.target) = (difference, present, target)
        }
    }

    private func plan(from present: BarrierNumber, to target: BarrierNumber?) throws -> Plan {
        let pair = SnapshotPair(old: target == nil ? nil : present, new: target ?? present)
        let found = try DifferenceReader(
            service: service, root: volume.volume.root, pair: pair, progress: progress
        ).difference()
        return Plan(try target == nil ? found.emptying() : found, from: present, to: target)
    }

    /// Gives the image of a directory the present rules of its bucket. Returns nil if it has those.
    /// Older rules could open the bucket again, or expire the restored objects.
    private func withPresentRules(_ image: InodeImage, of directory: InodeID) throws -> InodeImage?
    {
        func isRule(_ name: [UInt8]) -> Bool {
            name.starts(with: ExtendedAttribute.bucketRulePrefix)
        }
        let files = service.fileSystem
        let present = try files.extendedAttributes(directory).filter(isRule).map {
            ExtendedAttribute(name: $0, value: try files.extendedAttribute(directory, $0))
        }
        var result = image
        result.extended = image.extended.filter { !isRule($0.name) } + present
        return Set(result.extended) == Set(image.extended) ? nil : result
    }

    private func apply(_ plan: Plan, keepsBucketRules: Bool) throws {
        let editor = TreeEditor(plan.difference, service, progress)
        if case .name(let place, _)? = part?.place {
            let parent = TreeEditor.Object(inode: place.parent, volume: volume.volume.id)
            try editor.adopt(parent, as: TreePart.distinct(place.parent, in: plan.present))
        }
        let roots = try editor.run(
            stagingAs: Array(".martlet-restore-\(plan.present)".utf8), in: plan.roots,
            cloningFrom: plan.target.map { target in { $0.inSnapshot(target) } })
        guard let target = plan.target else { return }
        progress.begin("restoring content and attributes")
        try plan.difference.entries.scanBatches { rows in
            var items: [(volume: VolumeID, item: CloneItem)] = []
            for row in rows {
                let (id, entry) = (row.id, row.value)
                // A fresh clone lacks only its flags, and a directory's mtime has changed since.
                guard let image = entry.new, case let new = image.attributes,
                    entry.old != nil || new.kind == .directory || new.isFlagged
                else { continue }
                let object = try editor.object(id)
                if keepsBucketRules, entry.old?.kind == .directory, entry.hasNewExtendedAttributes,
                    let kept = try withPresentRules(image, of: object.inode)
                {
                    try service.applyImages([ImageTarget(image: kept, inode: object.inode)])
                    continue
                }
                let action: CloneItem.Action = entry.hasNewContent ? .copyContent : .copyAttributes
                items.append(
                    (object.volume, CloneItem(id.inSnapshot(target), action, object.inode)))
            }
            for group in items.grouped(by: \.volume) {
                try service.clone(group.map(\.item), progress)
            }
        }
        for root in roots
        where try root != part?.directory && !plan.difference.entries.contains(root) {
            try service.clone([CloneItem(root.inSnapshot(target), .copyAttributes, root)], progress)
        }
    }
}
