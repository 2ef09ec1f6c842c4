// Lists, restores and purges the removed names that volumes keep (V11).

package import Base
import Client
package import MartletKit
import Platform
import Wire

package struct DeletedFiles: Sendable {
    package struct Restoration: Sendable {
        package var restored = 0
        /// Paths at which another object exists.
        package var skipped: [[UInt8]] = []
        package var failures: [(path: [UInt8], error: MartletError)] = []
    }
    private enum Result: Sendable {
        case restored(Attributes)
        case exists(Attributes?)
        case failed(FileError)
    }
    private typealias Names = [[UInt8]]
    /// A mount holds a removed file for a few seconds, and a lost client until its session expires.
    private static let holdPatience = Limits.sessionTerm + Limits.sessionRenewal * 3
    private static let retryPause = Interval.milliseconds(250)
    private static let silentWait = Interval.seconds(3)

    private let service: VolumeService
    private let path: RemotePath
    private let since: Timestamp

    /// Selects the names at or below `path` that were removed in the last `seconds`.
    package init(_ service: VolumeService, at path: RemotePath, seconds: UInt32? = nil)
        throws(MartletError)
    {
        self.service = service
        self.path = RemotePath(names: path.names)
        // This also opens the session that a client key needs for the list.
        let now = try attempt(path.text) { () throws(FileError) in
            try service.fileSystem.admin.now()
        }
        since = seconds.map { now + .seconds(-Int64($0)) } ?? .zero
    }

    private func forEachPage(
        below top: RemotePath, _ progress: ToolProgress, _ body: ([DeletedFile]) -> Void
    ) throws(MartletError) {
        progress.begin("listing")
        var cursor: DeletedKey? = .first
        while let first = cursor {
            try progress.check()
            guard
                case .deleted(let page, let next) = try service.ask(
                    .deleted(path: top.bytes, from: first), path.text)
            else { throw MartletError(file: .io, path.text) }
            body(page)
            progress.add(objects: page.count)
            cursor = next
        }
    }

    /// The selected names, oldest first.
    package func list(_ progress: ToolProgress) throws(MartletError) -> [DeletedFile] {
        var all: [DeletedFile] = []
        try forEachPage(below: path, progress) { all += $0.filter { $0.time >= since } }
        return all.sorted { ($0.time, $0.key) < ($1.time, $1.key) }
    }

    /// Removes the selected names for good, and returns their number.
    @discardableResult package func purge(_ progress: ToolProgress) throws(MartletError) -> Int {
        // The path of a name depends on the rows of its directories, so all are listed first.
        var keys: [DeletedKey] = []
        try forEachPage(below: path, progress) { keys += $0.filter { $0.time >= since }.map(\.key) }
        progress.begin("purging")
        for batch in keys.batches(of: Limits.purgedNames) {
            try progress.check()
            try service.perform(.purge(batch), path.text)
            progress.add(objects: batch.count)
        }
        return keys.count
    }

    /// Restores the newest selected object of each path, and the directories that lead to them.
    /// With `target`, the tree appears there instead.
    package func restore(to target: RemotePath?, _ progress: ToolProgress) throws(MartletError)
        -> Restoration
    {
        let destination = target ?? path
        let (top, topInode) = try existingAncestor(of: destination)
        let rows = try newestRows(movedTo: target, missingBelow: top, progress)
        progress.begin("restoring")
        var wanted = Set<Names>()
        for names in rows.keys where names.starts(with: destination.names) {
            var way = names
            while way.count > top.count, wanted.insert(way).inserted { way.removeLast() }
        }
        var directories = [top: topInode]
        var summary = Restoration()
        var waited = Interval.zero
        for batch in Array(wanted).grouped(by: \.count).flatMap({ $0.batches(of: 4_096) }) {
            try progress.check()
            let work = batch.map { (names: $0, parent: directories[$0.dropLast()], row: rows[$0]) }
            let results = try retryingHeld(work, waited: &waited, progress) { item in
                guard let parent = item.parent else { return .exists(nil) }
                return restore(item.row, item.names[item.names.count - 1], parent)
            }
            for (item, result) in zip(work, results) {
                let here = RemotePath(names: item.names).bytes
                switch result {
                case .restored(let object):
                    summary.restored += 1
                    if object.kind == .directory { directories[item.names] = object.inode }
                case .exists(let object):
                    if object?.kind == .directory { directories[item.names] = object?.inode }
                    guard let row = item.row else { continue }
                    let isMerged = object?.kind == .directory && row.attributes.kind == .directory
                    if !isMerged { summary.skipped.append(here) }
                case .failed(let error):
                    let failure = MartletError(file: error, here.name)
                    if error == .timedOut { throw failure }
                    summary.failures.append((here, failure))
                }
            }
            progress.add(objects: batch.count)
        }
        summary.skipped.sort { $0.lexicographicallyPrecedes($1) }
        return summary
    }

    /// Restores items in parallel, and repeats those that a client still holds. `waited` is the
    /// time that the command has spent on this.
    private func retryingHeld<Item: Sendable>(
        _ items: [Item], waited: inout Interval, _ progress: ToolProgress,
        _ restore: @escaping @Sendable (Item) -> Result
    ) throws(MartletError) -> [Result] {
        var results = [Result](repeating: .failed(.inUse), count: items.count)
        var open = Array(items.indices)
        while true {
            let found = inParallel(open, threads: 16) { restore(items[$0]) }
            for (index, result) in zip(open, found) { results[index] = result }
            open = open.filter { if case .failed(.inUse) = results[$0] { true } else { false } }
            if open.isEmpty || waited >= Self.holdPatience { return results }
            if waited == Self.silentWait {
                Warnings.report(
                    "waiting up to \(Self.holdPatience.wholeSeconds) s for clients that may still "
                        + "have \(open.count) of the files open")
            }
            try progress.check()
            BootClock.sleep(Self.retryPause)
            waited = waited + Self.retryPause
        }
    }

    /// The innermost directory above `path` that exists.
    private func existingAncestor(of path: RemotePath) throws(MartletError) -> (Names, InodeID) {
        var names = path.names
        while true {
            names = names.dropLast()
            do throws(MartletError) {
                let directory = RemotePath(names: names)
                let found = try service.resolve(directory)
                guard found.kind == .directory else {
                    throw MartletError(file: .notDirectory, directory.text)
                }
                return (names, found.inode)
            } catch {
                guard error.code == .notFound, !names.isEmpty else { throw error }
            }
        }
    }

    /// The rows by the paths to which they are restored.
    private func newestRows(
        movedTo target: RemotePath?, missingBelow top: Names, _ progress: ToolProgress
    )
        throws(MartletError) -> [Names: DeletedFile]
    {
        var rows: [Names: DeletedFile] = [:]
        var count = 0
        let start = target == nil ? Array(path.names.prefix(top.count + 1)) : path.names
        try forEachPage(below: RemotePath(names: start), progress) { page in
            for row in page {
                var names = row.path.split(separator: UInt8(ascii: "/")).map(Array.init)
                if names.starts(with: path.names) {
                    guard row.time >= since else { continue }
                    count += 1
                    if let target { names = target.names + names.dropFirst(path.names.count) }
                } else if row.attributes.kind != .directory || !path.names.starts(with: names) {
                    continue
                }
                if let other = rows[names], (other.time, other.key) > (row.time, row.key) {
                    continue
                }
                rows[names] = row
            }
        }
        guard count > 0 else {
            throw MartletError(
                .notFound,
                "no deleted files are kept at or below \(path.text)"
                    + (since == .zero ? "" : " from that period")
                    + "; only volumes keep them (martlet volume list)")
        }
        return rows
    }

    /// Without a row, makes a directory with the owner and the mode of its parent.
    private func restore(_ row: DeletedFile?, _ name: [UInt8], _ parent: InodeID) -> Result {
        let fileSystem = service.fileSystem
        do throws(FileError) {
            guard let row else {
                if let existing = try fileSystem.find(name, in: parent) { return .exists(existing) }
                let model = try fileSystem.attributes(parent)
                return .restored(
                    try fileSystem.makeNode(
                        parent, name, kind: .directory, mode: model.mode, user: model.user,
                        group: model.group, device: 0))
            }
            let change = VolumeChange.undelete(row.key, parent: parent, name: name)
            guard case .entry(let object) = try fileSystem.submit(change) else {
                return .failed(.io)
            }
            return .restored(object)
        } catch .exists {
            do throws(FileError) {
                return .exists(try fileSystem.find(name, in: parent))
            } catch {
                return .failed(error)
            }
        } catch {
            return .failed(error)
        }
    }
}
