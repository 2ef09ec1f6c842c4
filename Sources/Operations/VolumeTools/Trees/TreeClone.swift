// Clones a file or a directory tree from a snapshot. The clone shares data with its source,
// except for the chunks that have hidden data (V39).
//
// A tree is built under a temporary name and then renamed, so the target is complete or absent.
// That name depends only on the target, so a repetition removes what a killed command has left.
// The top directory has a marker until it gets its attributes, in one change after the rename.

import Base
import Client
package import MartletKit
import Wire

package struct TreeClone {
    package struct Summary: Sendable {
        package fileprivate(set) var files = 0
        package fileprivate(set) var directories = 0
        package fileprivate(set) var bytes: UInt64 = 0
    }

    private let original: Attributes
    private let service: VolumeService
    private let progress: ToolProgress
    private var summary = Summary()
    /// The directories, and the objects that are immutable or append-only.
    private let unfinished: SpillList<CloneItem>
    /// The clones of directories and of files with several names.
    private let clones: SpillTable<InodeID>

    private init(of original: Attributes, _ service: VolumeService, _ progress: ToolProgress) {
        (self.original, self.service, self.progress) = (original, service, progress)
        (unfinished, clones) = (SpillList(service.spill), SpillTable(service.spill))
    }

    /// A live source is cloned from a temporary snapshot of its volume. `checkSource` runs when
    /// that snapshot exists, and can cancel the clone.
    package static func clone(
        _ source: RemotePath, to target: RemotePath, _ service: VolumeService,
        _ progress: ToolProgress, checkSource: () throws -> Void = {}
    ) throws(MartletError) -> Summary {
        let found = try service.resolve(source)
        var clone = TreeClone(of: found, service, progress)
        let place = try clone.locate(target).place
        let what = "cannot clone \(source.text) to \(target.text)"
        if service.fileSystem.ownKey?.isReadOnly == true {
            throw MartletError(file: .readOnly, what)
        }
        if found.inode.isSnapshotList {
            throw MartletError(.usage, "\(what): name one of the snapshots in it")
        }
        try describing(what) { try clone.checkRights(found) }
        var volume: VolumeStatus?
        if !found.inode.isHistorical {
            guard service.fileSystem.ownKey?.managesVolumes ?? true else {
                throw MartletError(
                    .denied, "\(what): a client key can clone only from a path in a snapshot")
            }
            volume = try service.status(of: found.volume)
            guard volume != nil else {
                throw MartletError(
                    .failed, "\(what): the source must be in a volume (martlet volume create)")
            }
        }
        func withSource(_ body: (Attributes) throws -> Void) throws {
            guard let volume else { return try body(found) }
            try service.withTemporarySnapshot(of: volume) {
                try checkSource()
                let top = try service.fileSystem.attributes(found.inode.inSnapshot($0))
                try service.caller.requireCloning(top)
                try body(top)
            }
        }
        try describing(what) {
            guard found.kind == .directory else {
                try withSource { top in
                    try clone.create([(top, place)])
                    try clone.finish(progress)
                }
                return
            }
            try HeldClaim.with(.clone(place, need: .zero), service, progress) { claim in
                // The previous holder of the claim may have finished the same clone.
                let renamed = try clone.locate(target).renamed
                try clone.removeRemains(at: staging(for: place))
                try withSource { top in
                    if renamed == nil { try clone.check(top, at: place, claim) }
                    let tree = try renamed ?? clone.build(top, at: place)
                    // This removes the marker, and sets flags that would have prevented the rename.
                    try service.clone([CloneItem(top.inode, .copyAttributes, tree)], ToolProgress())
                }
            }
        }
        return clone.summary
    }

    /// The temporary name of a tree that will be named `target`.
    package static func temporaryName(for target: [UInt8]) -> [UInt8] {
        let number = Digest(sha256: target).bytes.prefix(8).reduce(0) { $0 << 8 | UInt64($1) }
        return Array(".martlet-clone-\(String(number, radix: 16))".utf8)
    }

    private static func staging(for target: NamePlace) -> NamePlace {
        NamePlace(parent: target.parent, name: temporaryName(for: target.name))
    }

    /// The target must be free, or be the tree that a killed clone of the same source has renamed.
    private func locate(_ target: RemotePath) throws(MartletError)
        -> (place: NamePlace, renamed: InodeID?)
    {
        let parent = try service.resolve(RemotePath(names: target.names.dropLast()))
        let fileSystem = service.fileSystem
        let renamed = try attempt(target.text) { () throws(FileError) -> InodeID? in
            guard parent.kind == .directory else { throw .notDirectory }
            if parent.inode.isHistorical { throw .readOnly }
            guard !target.names.isEmpty else { throw .exists }
            try service.caller.requireChange(in: parent, of: nil)
            if let found = try fileSystem.find(target.name, in: parent.inode)?.inode {
                let value = try? fileSystem.extendedAttribute(found, marker)
                guard value == markerValue(of: found) else { throw .exists }
                return found
            }
            // An append-only directory would allow neither the rename nor the cleanup.
            if original.kind == .directory, parent.isFlagged { throw .notPermitted }
            return nil
        }
        return (NamePlace(parent: parent.inode, name: target.name), renamed)
    }

    /// The extended attribute of an unfinished tree. Users of a mount cannot set a trusted one.
    private var marker: [UInt8] {
        let namespace = service.fileSystem.ownKey?.squashesRoot == true ? "user" : "trusted"
        return Array("\(namespace).martlet.clone".utf8)
    }

    /// The value names the tree too, so that a copy of the marker does not match.
    private func markerValue(of tree: InodeID) -> [UInt8] {
        Array("\(original.inode.rawValue) \(tree.rawValue)".utf8)
    }

    /// Removes the tree of a killed clone, but no other tree that was renamed to its name.
    private func removeRemains(at staging: NamePlace) throws {
        let fileSystem = service.fileSystem
        guard let found = try fileSystem.find(staging.name, in: staging.parent) else { return }
        if found.kind == .directory, found.size == 0 {
            return try fileSystem.removeDirectory(staging.parent, staging.name)
        }
        guard try fileSystem.extendedAttributes(found.inode).contains(marker) else {
            throw MartletError(
                .refusedAsUnsafe,
                "the temporary name \(staging.name.name) beside the target is in use; rename or "
                    + "remove that entry")
        }
        try service.removeStaging(staging)
    }

    private func checkRights(_ source: Attributes) throws {
        try service.caller.requireCloning(source)
        if let account = service.fileSystem.ownKey?.account, source.inode.isHistorical,
            source.user != account.user || !account.groups.contains(source.group)
        {
            var error = MartletError(file: .notPermitted, "the key acts as user \(account.user)")
            error.message += " for the files of other users and groups; copy them with cp"
            throw error
        }
        guard service.fileSystem.ownKey?.squashesRoot == true, source.inode.isHistorical,
            source.user == 0 || source.group == 0 || source.device != 0 || source.isFlagged
        else { return }
        var error = MartletError(file: .notPermitted, "the key squashes root")
        error.message += " for root's files, devices and flagged files; copy them with cp"
        throw error
    }

    /// Finds what the caller may not clone, and what the masters would refuse halfway: a quota, or
    /// root's files under root squash.
    private func check(_ top: Attributes, at place: NamePlace, _ claim: HeldClaim) throws {
        let fileSystem = service.fileSystem
        let isLimited = service.caller.squashesRoot || !service.caller.credentials.isPrivileged
        guard try isLimited || fileSystem.attributes(place.parent).volume != .none else { return }
        var owners = OwnerNeeds()
        owners.add(top, in: place.parent)
        let need = try service.usage(ofTree: top.inode, progress) { object in
            try checkRights(object)
            owners.add(object, in: place.parent)
        }
        try owners.check(service)
        guard try claim.fits(.clone(place, need: need)) else {
            // A client key may be unable to list the volume.
            let volume = try? service.status(of: fileSystem.attributes(place.parent).volume)
            let limit = volume?.limit(refusingCloneOf: need) ?? "a limit of the target's volume"
            throw MartletError(noRoomFor: need, in: limit)
        }
    }

    private mutating func build(_ top: Attributes, at place: NamePlace) throws -> InodeID {
        progress.begin("cloning")
        let (fileSystem, staging) = (service.fileSystem, Self.staging(for: place))
        try create([(top, staging)])
        let tree = try unfinished.takeLast(1)[0].target
        do {
            // The source's extended attributes may leave no room for the marker.
            for name in try fileSystem.extendedAttributes(tree)
            where name.starts(with: "user.".utf8) {
                try fileSystem.removeExtendedAttribute(tree, name)
            }
            try fileSystem.setExtendedAttribute(tree, marker, markerValue(of: tree), flags: [])
            let walk = try TreeWalk(below: top.inode, service)
            while let entries = try walk.next() {
                try progress.check()
                try add(entries)
            }
            try finish(ToolProgress())
            try fileSystem.rename(
                place.parent, staging.name, place.parent, place.name, flags: .noReplace)
        } catch {
            progress.begin("removing the unfinished clone")
            do {
                try service.removeStaging(staging)
            } catch {
                Warnings.report("the unfinished clone remains as \(staging.name.name): \(error)")
            }
            throw error
        }
        return tree
    }

    private func finish(_ progress: ToolProgress) throws {
        try unfinished.scanBatches { try service.clone($0, progress) }
    }

    private mutating func add(_ entries: [TreeWalk.Entry]) throws {
        var objects: [(source: Attributes, place: NamePlace)] = []
        var links: [(source: InodeID, place: NamePlace)] = []
        var fresh = Set<InodeID>()
        for entry in entries {
            guard let parent = try clones[entry.place.parent] else { throw FileError.stale }
            let source = entry.attributes
            let place = NamePlace(parent: parent, name: entry.place.name)
            if source.hasHardLinks,
                try clones.contains(source.inode) || !fresh.insert(source.inode).inserted
            {
                links.append((source.inode, place))
            } else {
                objects.append((source, place))
            }
        }
        try create(objects)
        try service.apply(
            links.map { link in
                guard let inode = try clones[link.source] else { throw FileError.stale }
                return .link(inode, at: link.place)
            })
    }

    private mutating func create(_ objects: [(source: Attributes, place: NamePlace)]) throws {
        let files = objects.map(\.source).filter { $0.kind == .file && $0.size > 0 }
        let hidden = try service.hiddenChunks(of: files.map(\.inode))
        let shared = objects.filter { hidden[$0.source.inode] == nil }
        let separate = objects.filter { hidden[$0.source.inode] != nil }
        let items = shared.map {
            CloneItem($0.source.inode, .create, $0.place.parent, name: $0.place.name)
        }
        var made = try service.clone(items, progress)
        made += try concurrently(separate, threads: 4) { [service, progress] source, place in
            try service.clone(source, to: place, copying: hidden[source.inode] ?? [], progress)
        }
        for ((source, _), inode) in zip(shared + separate, made) {
            let isDirectory = source.kind == .directory
            // A new clone lacks its flags, and a directory's mtime changes with its entries.
            if isDirectory || source.isFlagged {
                try unfinished.append(CloneItem(source.inode, .copyAttributes, inode))
            }
            if isDirectory || source.hasHardLinks { try clones.set(source.inode, inode) }
            if isDirectory { summary.directories += 1 } else { summary.files += 1 }
            summary.bytes += source.usage.bytes
        }
    }
}
