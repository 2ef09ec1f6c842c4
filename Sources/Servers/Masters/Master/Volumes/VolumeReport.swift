// The leader's answers to queries about volumes, and its reports on them.

import Base
import FileTree
import MasterState
import Supervisor
import Wire

/// A read-only view of the volumes that answers one query.
struct VolumeReport {
    /// The most volumes in one reply, and the most set locations sent with a chunk's layers.
    private static let volumePage = 128
    private static let chainSets = 256
    /// The thresholds of health warnings: quota usage, and the delay of a scheduled snapshot.
    static let warnedPercent: UInt64 = 90
    private static let warnedDelay = Interval.seconds(300)
    private static let warnedMetadataPercent: UInt64 = 80
    /// The number of volumes that a warning about the masters' memory names.
    private static let namedHolders = 3

    private let jobs: LayerJobs
    private let servers: ServerMonitor
    private let context: MasterContext
    /// The client key that asks; nil for the cell key.
    private let key: ClientKey?
    private var metadata: MasterState { context.metadata }
    private var date: Timestamp { context.date }

    init(
        _ jobs: LayerJobs, _ servers: ServerMonitor, _ context: MasterContext,
        for key: ClientKey? = nil
    ) {
        (self.jobs, self.servers, self.context, self.key) = (jobs, servers, context, key)
    }

    func answer(_ query: VolumeQuery, by session: SessionID) throws(FileError) -> MetadataReply {
        switch query {
        case .snapshotDirectory(let volume):
            return .bytes(metadata.tree.volumes.snapshotDirectory(in: volume))
        case .sourceSettings(let volume):
            return .volume(.sourceSettings(metadata.tree.volumes.sourceSettings(of: volume)))
        case .space(let inode):
            let volume = (try? metadata.tree.attributes(of: inode))?.volume ?? .none
            // Other disks stand in for a medium that has none (E18).
            let medium = metadata.tree.volumes.setClass(of: volume).medium.flatMap {
                servers.space(on: $0, context).capacity > 0 ? $0 : nil
            }
            guard let cell = servers.statistics(on: medium, context) else {
                return .outcome(.retry)
            }
            return .volume(.space(space(in: volume, of: cell)))
        case .listings(let directories, let cookie, let isWalk)
        where directories.count <= VolumeQuery.page:
            let listings = try metadata.tree.snapshotListings(
                of: directories, after: cookie, isWalk: isWalk
            ) { metadata.mayRead($0, session) }
            let sets = Set(listings.flatMap { $0.entries.compactMap { $0.top?.set } }).sorted()
            let views = sets.compactMap { servers.locate($0, context) }
            return .volume(.listings(listings, sets: views.prefix(fitting: Limits.frameHead / 4)))
        default: return .volume(try page(query, by: session))
        }
    }

    /// The layers of a chunk, with the locations of their sets.
    func chain(of file: InodeID, index: UInt32) throws(FileError) -> ChunkChain {
        var chain = try metadata.tree.chain(of: file, index: index)
        let sets = chain.layers.prefix(Self.chainSets).flatMap(\.parts).map(\.set)
        chain.layout.sets = Set(sets).sorted().compactMap { servers.locate($0, context) }
        return chain
    }

    private func page(_ query: VolumeQuery, by session: SessionID) throws(FileError) -> VolumeReply
    {
        let tree = metadata.tree
        switch query {
        case .chain(let file, let index): return .chain(try chain(of: file, index: index))
        case .stripe(let layer): return .isInUse(tree.holds(layer))
        case .permissions(let objects, let scope):
            return .permissions(
                tree.permissions(for: objects, in: scope, key: key, session: session))
        case .hiddenChunks(let files, let first):
            return .hiddenChunks(
                try tree.hiddenChunks(of: files, from: first, limit: VolumeQuery.page))
        case .deletedFiles(let query, let scope):
            return try query.reply(
                from: metadata.access(in: scope, for: session), at: date)
        case .shortfalls(let first):
            let page = tree.goalShortfalls(from: first, cellGoal: context.goal) {
                [cluster = metadata.cluster] in cluster.setClass(of: $0).goal
            }
            return .shortfalls(page.files, next: page.next)
        case .volumeDetails(let last):
            let limit = key?.role.observesCell ?? true ? Self.volumePage + 1 : Int.max
            let rest = Array(
                tree.volumes.all(after: last, limit: limit).lazy.filter(isVisible)
                    .prefix(Self.volumePage + 1))
            let page = statuses(of: Array(rest.prefix(Self.volumePage)))
            return .volumeDetails(
                page, next: rest.count > page.count ? page.last?.volume.id : nil,
                isEnabled: tree.hasVolumes,
                conflict: visible(file: tree.volumes.conflict))
        case .volumeAt(let directory):
            let found = [tree.conversions.volume(at: directory, tree.volumes)].compactMap(\.self)
                .filter(isVisible)
            let conflict = tree.conversions.conflict(at: directory)
            return .volumeDetails(
                statuses(of: found), next: nil, isEnabled: tree.hasVolumes,
                conflict: visible(file: conflict))
        case .staleMirrors:
            let stale = tree.volumes.all.filter { volume in
                let limit = UInt64(volume.schedule.maxAgeSeconds)
                return limit > 0 && tree.snapshots.age(ofMirror: volume, at: date) ?? 0 > limit
            }
            return .volumeDetails(
                statuses(of: Array(stale.prefix(VolumeFault.limit))), next: nil,
                isEnabled: tree.hasVolumes, conflict: nil)
        case .snapshotDetails(let volume):
            return .snapshotDetails(tree.snapshotDetails(of: volume, at: context.logTime))
        case .changedInodes(let pair, let cursor):
            let page = try SnapshotComparison(pair, of: tree).inodes(from: cursor)
            return .inodes(page.inodes, next: page.next)
        case .changedNames(let pair, let directory, let cookie):
            let page = try SnapshotComparison(pair, of: tree).names(of: directory, after: cookie)
            return .names(page.changes, next: page.next)
        case .changedChunks(let pair, let file, let first):
            let page = try SnapshotComparison(pair, of: tree).chunks(of: file, from: first)
            return .chunks(page.indexes, next: page.next)
        case .images(let snapshot, let inodes) where inodes.count <= VolumeQuery.page:
            return .images(try SnapshotView(snapshot, of: tree).images(of: inodes))
        case .places(let snapshot, let inodes) where inodes.count <= VolumeQuery.page:
            return .places(try SnapshotView(snapshot, of: tree).places(of: inodes))
        case .parents(let snapshot, let inodes, let last):
            let all = try SnapshotView(snapshot, of: tree).parents(of: inodes)
            return .inodes(
                Array(all.filter { $0 > last }.sorted().prefix(VolumeQuery.page)), next: nil)
        default: throw .invalid
        }
    }

    /// The capacity and free space at the volume's replication goal, limited by the tightest quota.
    private func space(in volume: VolumeID, of statistics: CellStatistics) -> VolumeSpace {
        var cell = statistics
        let (own, quota) = (
            metadata.tree.volumes.goal(of: volume), metadata.tree.volumes.tightestQuota(of: volume)
        )
        if own != 0 {
            cell.capacity = cell.capacity / UInt64(own) * UInt64(context.goal.members)
            cell.free = cell.free / UInt64(own) * UInt64(context.goal.members)
        }
        if volume != .none { cell.files = metadata.tree.volumes.used(in: volume).files }
        var space = VolumeSpace(cell)
        if quota.size.bytes != .max {
            space.free.bytes = min(space.free.bytes, quota.free.bytes)
            space.total.bytes = quota.size.bytes - quota.free.bytes + space.free.bytes
        }
        if quota.size.files != .max {
            (space.total.files, space.free.files) = (quota.size.files, quota.free.files)
        }
        return space
    }

    private func isVisible(_ volume: Volume) -> Bool {
        key.map { metadata.tree.isManaged(volume.id, by: $0) } ?? true
    }

    /// The paths below the key's directory; nil for those outside it.
    private func visible(_ paths: [[UInt8]]) -> [[UInt8]?] {
        guard let key, key.root != .root else { return paths }
        let root = metadata.tree.paths(of: [key.root], limit: Limits.symlinkTarget)[0]
        return paths.map { path in
            !root.isEmpty && path.starts(with: root + [UInt8(ascii: "/")])
                ? Array(path.dropFirst(root.count)) : nil
        }
    }

    private func visible(file path: [UInt8]?) -> [UInt8]? {
        key?.reachesFiles == false ? nil : path.flatMap { visible([$0])[0] }
    }

    private func paths(of volumes: [Volume]) -> [[UInt8]] {
        visible(metadata.tree.paths(of: volumes.map(\.root), limit: Limits.symlinkTarget))
            .map { path in path.flatMap { $0.isEmpty ? nil : $0 } ?? [UInt8(ascii: "/")] }
    }

    private func statuses(of volumes: [Volume]) -> [VolumeStatus] {
        let tree = metadata.tree
        let moving = jobs.movingBytes(in: volumes.map(\.id), tree.volumes)
        return zip(volumes, paths(of: volumes)).map { volume, path in
            var status = VolumeStatus(volume, path: path)
            if let key, !tree.isManaged(volume.parent, by: key) { status.volume.parent = .none }
            (status.used, status.deleted) = (
                tree.volumes.used(in: volume.id), tree.deleted.shownUsage(in: volume.id)
            )
            status.snapshots = UInt32(tree.snapshots.listedCount(of: volume.id))
            status.metadata = tree.metadata(in: volume.id)
            let own = tree.volumes.goal(of: volume.id)
            status.goal = UInt8(context.goal.overridden(by: own).members)
            status.keepDeletedSeconds = tree.volumes.keepDeletedSeconds(in: volume.id)
            status.snapshotDirectory = tree.volumes.snapshotDirectory(in: volume.id)
            status.movingBytes = moving[volume.id]
            status.snapshotBytes = jobs.retained[volume.id] ?? 0
            status.mirrorAgeSeconds = tree.snapshots.age(ofMirror: volume, at: date)
            if let conversion = tree.conversions[volume.id] {
                status.converted = conversion.visited
                status.awaited =
                    conversion.awaited.first
                    ?? tree.conversions.obstacle(to: conversion, tree)?.holder
            }
            return status
        }
    }

    // MARK: Monitoring

    func spaceFacts(_ resources: ResourceWatch) -> SpaceFacts {
        typealias Size = (volume: Volume, metadata: VolumeMetadata)
        func holders(_ sizes: ArraySlice<Size>) -> [SpaceFacts.Holder] {
            zip(paths(of: sizes.map { $0.volume }), sizes).map {
                SpaceFacts.Holder(path: $0, metadata: $1.metadata)
            }
        }
        let tree = metadata.tree
        let sizes: [Size] = tree.volumes.all.map { ($0, tree.metadata(in: $0.id)) }
        var facts = SpaceFacts()
        (facts.shortage, facts.warning) = (resources.shortage, resources.warning)
        facts.snapshotBytes = jobs.retained.values.reduce(0, +)
        facts.deletedBytes =
            sizes.map { tree.deleted.shownUsage(in: $0.volume.id) }.reduce(.zero, +).bytes
        if resources.needsMemory || facts.warning != nil {
            let largest = sizes.sorted { $0.metadata.total > $1.metadata.total }
            facts.largest = holders(largest.prefix(Self.namedHolders))
        }
        let limited = sizes.filter { _, size in
            size.isAtLimit || size.total >= (size.limit ?? .max) / 100 * Self.warnedMetadataPercent
        }.sorted { $0.metadata.room < $1.metadata.room }
        facts.limited = holders(limited.prefix(SpaceFacts.Holder.limit))
        return facts
    }

    var faults: [VolumeFault] {
        let faults = metadata.tree.volumes.all.compactMap { volume -> (Volume, VolumeFault)? in
            let share = metadata.tree.volumes.used(in: volume.id).percent(of: volume.settings.quota)
            let delay = volume.dueSnapshot(at: date).map { date - $0.since } ?? .zero
            let fault = VolumeFault(
                path: [], percent: share < Self.warnedPercent ? 0 : UInt8(share),
                overdueSeconds: delay < Self.warnedDelay ? 0 : UInt32(clamping: delay.wholeSeconds))
            return fault.percent > 0 || fault.overdueSeconds > 0 ? (volume, fault) : nil
        }.prefix(VolumeFault.limit)
        return zip(faults, paths(of: faults.map(\.0))).map { entry, path in
            VolumeFault(
                path: path, percent: entry.1.percent, overdueSeconds: entry.1.overdueSeconds)
        }
    }

    func measures(_ scope: MeasureScope) -> [Measure] {
        let tree = metadata.tree
        guard tree.hasVolumes else { return [] }
        let totals = [
            Measure(.historyRows, UInt64(tree.history.count)),
            Measure(.frozenChunks, UInt64(tree.layers.frozenCount)),
        ]
        return totals
            + statuses(of: tree.volumes.all).flatMap { status in
                let id = status.volume.id
                let label =
                    scope == .all
                    ? MeasureLabel(volume: id, path: status.path) : MeasureLabel(volume: id)
                let quota = status.volume.settings.quota
                let maxAge = status.volume.mirror == nil ? 0 : status.volume.schedule.maxAgeSeconds
                let values: [(MeasureName, UInt64)] = [
                    (.volumeBytes, status.used.bytes), (.volumeFiles, status.used.files),
                    (.quotaBytes, quota.bytes), (.quotaFiles, quota.files),
                    (.deletedBytes, status.deleted.bytes), (.snapshots, UInt64(status.snapshots)),
                    (.metadataBytes, status.metadata.total),
                    (.metadataLimit, status.metadata.limit ?? .max),
                ]
                var measures = values.filter { $0.1 != .max }.map { Measure($0.0, $0.1, label) }
                if let age = status.mirrorAgeSeconds {
                    measures.append(Measure(.mirrorAge, time: .seconds(Int64(age)), label))
                }
                if maxAge > 0 {
                    measures.append(Measure(.mirrorMaxAge, time: .seconds(Int64(maxAge)), label))
                }
                return measures
            }
    }
}
