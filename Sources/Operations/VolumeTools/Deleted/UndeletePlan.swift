// The steps that restore a selection of deleted files. Making and checking a plan changes nothing.

import Base
import MartletKit
import Wire

struct UndeletePlan {
    struct Step: Sendable {
        let names: PathNames
        /// Nil for a directory that only leads to restored names, and has no deleted entry.
        let item: RemovalHistory.Item?
        let source: Undeletion.Source
        /// The innermost live directory above the name.
        let anchor: PathNames
    }
    /// Parents precede their entries.
    private(set) var steps: [Step] = []
    private(set) var skipped: [(names: PathNames, reason: DeletedFiles.SkipReason)] = []
    /// The live directories on the way to the steps.
    private(set) var directories: [PathNames: InodeID]
    let selection: RemovalHistory.Selection

    private let source: any DeletedSource
    private let path: PathNames
    private let destination: PathNames
    private let includesTemporary: Bool
    private var probes: [PathNames: DirectoryProbe] = [:]
    /// The journals beside a single database, by their new paths.
    private var journals: [PathNames: RemovalHistory.Item] = [:]
    private var live: [PathNames: Attributes] = [:]
    /// The anchors of the directories that the steps create.
    private var created: [PathNames: PathNames] = [:]
    /// Why nothing can be restored below a path.
    private var blocked: [PathNames: DeletedFiles.SkipReason] = [:]

    /// `top` is the innermost live directory above the destination.
    init(
        _ selection: RemovalHistory.Selection, of history: RemovalHistory, at path: PathNames,
        _ options: DeletedFiles.Options, top: (names: PathNames, inode: InodeID),
        _ source: any DeletedSource, _ progress: ToolProgress
    ) throws {
        (self.selection, self.path, self.source) = (selection, path, source)
        (destination, includesTemporary) = (
            options.target?.names ?? path, options.includesTemporary
        )
        directories = [top.names: top.inode]
        for names in selection.omitted { skipped.append((moved(names), .temporary)) }
        var wanted = Set<PathNames>()
        for item in selection.chosen.values {
            var way = moved(item.names)
            if !item.names.starts(with: path) { journals[way] = item }
            guard item.entry.isPermitted else {
                skipped.append((way, .denied))
                continue
            }
            while way.count > top.names.count, wanted.insert(way).inserted { way.removeLast() }
        }
        let ancestors = Self.ancestors(of: selection, in: history)
        let ordered = wanted.sorted {
            $0.lexicographicallyPrecedes($1) { $0.lexicographicallyPrecedes($1) }
        }
        for level in ordered.grouped(by: \.count) {
            try progress.check()
            try probe(level)
            for names in level { try add(names, ancestors) }
            progress.add(objects: level.count)
        }
    }

    private func moved(_ names: PathNames) -> PathNames {
        if names.starts(with: path) { return destination + names.dropFirst(path.count) }
        // The journal of a single database keeps its suffix.
        var sibling = destination
        let name: [UInt8] = sibling.popLast() ?? []
        let suffix = Array(names[names.count - 1].dropFirst(path[path.count - 1].count))
        sibling.append(name + suffix)
        return sibling
    }
    /// The inverse of `moved`; nil above another destination.
    private func original(_ names: PathNames) -> PathNames? {
        destination == path
            ? names
            : names.starts(with: destination) ? path + names.dropFirst(destination.count) : nil
    }
    private func chosen(_ names: PathNames) -> RemovalHistory.Item? {
        journals[names] ?? original(names).flatMap { selection.chosen[$0] }
    }

    /// The name of the database that would use a journal at this new path.
    private func database(of names: PathNames) -> [UInt8]? {
        journals[names] == nil ? chosen(names)?.database : destination.last
    }

    /// The deleted directories that contained the chosen items. Masters with log format 3 report
    /// no parents, so the newest directory of each path stands in for rows without an origin.
    private static func ancestors(
        of selection: RemovalHistory.Selection, in history: RemovalHistory
    )
        -> [PathNames: RemovalHistory.Item]
    {
        let directories = history.items.filter(\.isDirectory)
        let parents = Dictionary(directories.map { ($0.attributes.inode, $0.entry.parent) }) { $1 }
        var needed = Set<InodeID>()
        for item in selection.chosen.values {
            var next = Optional(item.entry.parent)
            while let inode = next, needed.insert(inode).inserted { next = parents[inode] }
        }
        let found =
            directories.filter { $0.entry.origin.session == .none }
            + directories.filter { needed.contains($0.attributes.inode) }
        return Dictionary(found.map { ($0.names, $0) }) { $1 }
    }

    /// Looks up the names of one level whose directories exist, and the databases of journals.
    private mutating func probe(_ level: [PathNames]) throws {
        var requests: [(parent: PathNames, inode: InodeID, names: [[UInt8]])] = []
        for names in level {
            let parent = Array(names.dropLast())
            guard let inode = directories[parent] else { continue }
            for name in [names.last, database(of: names)].compactMap(\.self) {
                if requests.last?.inode != inode
                    || requests.last?.names.count == DirectoryProbe.names
                {
                    requests.append((parent, inode, []))
                }
                requests[requests.count - 1].names.append(name)
            }
        }
        let replies = try concurrently(requests) { [source] request in
            try describing(source.shown(request.parent).name) {
                guard
                    case .probe(let probe) = try source.ask(
                        .probe(request.inode, names: request.names))
                else { throw FileError.io }
                return probe
            }
        }
        for (request, probe) in zip(requests, replies) {
            probes[request.parent] = probe
            for (name, child) in zip(request.names, probe.children) {
                live[request.parent + [name]] = child
            }
        }
    }

    private mutating func add(_ names: PathNames, _ ancestors: [PathNames: RemovalHistory.Item])
        throws
    {
        let (parent, selected) = (Array(names.dropLast()), chosen(names))
        func skip(_ reason: DeletedFiles.SkipReason) {
            blocked[names] = reason
            if selected?.entry.isPermitted == true { skipped.append((names, reason)) }
        }
        let anchor = created[parent] ?? parent
        guard let anchorInode = directories[anchor] else { return skip(blocked[parent] ?? .exists) }
        if let object = live[names] {
            if object.kind == .directory { directories[names] = object.inode }
            if object.kind != .directory || selected?.isDirectory == false { skip(.exists) }
            return
        }
        if let name = database(of: names), live[parent + [name]]?.kind == .file,
            !includesTemporary || journals[names] != nil, names != destination
        {
            return skip(.temporary)
        }
        let item = selected ?? original(names).flatMap { ancestors[$0] }
        guard item?.entry.isPermitted != false else { return skip(.denied) }
        let origin: Undeletion.Source =
            if let item { .deleted(item.entry.file.key) } else {
                .directory(like: try original(names).flatMap(source.findDirectory) ?? anchorInode)
            }
        steps.append(Step(names: names, item: item, source: origin, anchor: anchor))
        if item?.isDirectory != false { created[names] = anchor }
    }

    // MARK: Obstacles

    /// The files that a client may still have open.
    var held: [PathNames] { steps.filter { $0.item?.entry.state == .held }.map(\.names) }

    /// Throws if a step would fail in the present state of the cell.
    func check() throws(MartletError) {
        var needs: [VolumeID: (usage: VolumeUsage, free: VolumeUsage, anchor: PathNames)] = [:]
        var volumes: [InodeID: VolumeID] = [:]
        var (owners, anchors) = (OwnerNeeds(), [VolumeID: InodeID]())
        for step in steps {
            guard let probe = probes[step.anchor] else {
                preconditionFailure("an anchor is probed")
            }
            if let obstacle = probe.obstacle { throw refusal(.denied, step.anchor, obstacle.text) }
            var usage = VolumeUsage(files: 1)
            if let object = step.item?.attributes, object.kind != .directory {
                let home = object.links > 0 ? object.volume : volumes[object.inode]
                guard home ?? probe.volume == probe.volume else {
                    throw refusal(
                        .failed, step.names,
                        "would be a hard link to a file in another volume. "
                            + "Restore it into that volume with --to"
                    )
                }
                volumes[object.inode] = probe.volume
                if object.kind == .file { usage.bytes = object.size }
                // A linked or held file counts already.
                if home != nil || step.item?.entry.state == .held { continue }
            }
            if let anchor = anchors[probe.volume] ?? directories[step.anchor] {
                anchors[probe.volume] = anchor
                owners.add(step.item?.attributes, in: anchor)
            }
            for room in probe.rooms {
                needs[room.volume] = (
                    usage + (needs[room.volume]?.usage ?? .zero), room.free, step.anchor
                )
            }
        }
        for (_, need) in needs.ordered where !need.free.covers(need.usage) {
            throw refusal(
                .failed, need.anchor,
                "would exceed its disk quota: the restore needs "
                    + "\(need.usage.excess(over: need.free)). "
                    + "Raise the quota, remove files, or restore a part or to another volume")
        }
        try describing("nothing was restored") { try owners.check(source) }
    }

    private func refusal(_ kind: MartletError.Kind, _ names: PathNames, _ text: String)
        -> MartletError
    {
        MartletError(kind, "nothing was restored, because \(source.shown(names).name) \(text)")
    }
}

extension DirectoryProbe.Obstacle {
    fileprivate var text: String {
        switch self {
        case .mirror: "is in a read-only mirror. Restore to another volume with --to"
        case .readOnly: "is read-only for this key or mount. Use one that can write"
        case .immutable: "is immutable. Clear the flag with chattr -i, or use --to"
        case .denied: "is not writable (permission denied). Restore to another path with --to"
        }
    }
}
