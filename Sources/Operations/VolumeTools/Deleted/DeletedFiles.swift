// Lists, restores and purges the removed names that volumes keep (V11, V14).

import Base
import ClientSessions
package import MartletKit
import Platform
import Wire

package struct DeletedFiles: Sendable {
    package struct Options: Sendable {
        /// The tree appears at this path instead of its old one.
        package var target: RemotePath?
        /// Selects only the last removal.
        package var isLast = false
        package var includesTemporary = false
        package var isDryRun = false

        package init() {}
    }
    package enum SkipReason: Sendable {
        /// Another object has the path.
        case exists
        case temporary, denied
    }
    package struct Restoration: Sendable {
        package var restored: [[UInt8]] = []
        package var skipped: [(path: [UInt8], reason: SkipReason)] = []
        /// These occur only if the cell changes during the restore.
        package var failures: [(path: [UInt8], error: MartletError)] = []
        /// The number of kept names of other removals than the last.
        package var earlier = 0
    }
    /// A mount holds a removed file for a few seconds, and a lost client until its session expires.
    private static let holdPatience = Limits.sessionTerm + Limits.orphanTime
    private static let retryPause = Interval.milliseconds(250)
    private static let silentWait = Interval.seconds(3)

    private let source: any DeletedSource
    private let path: PathNames
    private let since: Timestamp
    private var text: String { source.shown(path).name }

    /// Selects the names at or below `path` that were removed in the last `seconds`.
    package init(_ source: any DeletedSource, at path: RemotePath, seconds: UInt32? = nil)
        throws(MartletError)
    {
        (self.source, self.path) = (source, path.names)
        let now = try attempt(path.text) { () throws(FileError) in try source.now() }
        since = seconds.map { now + .seconds(-Int64($0)) } ?? .zero
    }

    private func entries(below top: PathNames, _ progress: ToolProgress) throws(MartletError)
        -> [DeletedEntry]
    {
        progress.begin("listing")
        var (all, cursor) = ([DeletedEntry](), DeletedKey?.some(.first))
        while let first = cursor {
            try progress.check()
            do throws(FileError) {
                let query = DeletedQuery.entries(path: top.path, from: first, bytes: .max)
                guard case .deletedEntries(let page, let next) = try source.ask(query) else {
                    throw .io
                }
                all += page
                progress.add(objects: page.count)
                cursor = next
            } catch {
                throw MartletError(file: error, text)
            }
        }
        return all
    }

    /// The selected names, oldest first.
    package func list(_ progress: ToolProgress) throws(MartletError) -> [RemovalHistory.Item] {
        RemovalHistory(try entries(below: path, progress)).items.filter {
            $0.entry.file.time >= since && $0.entry.state != .restored && $0.entry.isOwn
        }
    }

    /// Whether nothing exists at the path, and nothing is known to have existed there.
    package func isUnknown(_ progress: ToolProgress) throws(MartletError) -> Bool {
        do throws(FileError) {
            _ = try source.directory(at: path.path)
            return false
        } catch {
            guard error == .notFound else { return false }
        }
        return try entries(below: path, progress).isEmpty
    }

    /// Removes the selected names for good, and returns their number.
    @discardableResult package func purge(_ progress: ToolProgress) throws(MartletError) -> Int {
        guard let service = source as? VolumeService else {
            throw MartletError(.denied, "purging deleted files needs the cell's key")
        }
        // The path of a name depends on the rows of its directories, so all are listed first.
        let selected = try entries(below: path, progress).filter { $0.file.time >= since }
        progress.begin("purging")
        for batch in selected.map(\.file.key).batches(of: Limits.purgedNames) {
            try progress.check()
            try service.perform(.purge(batch), text)
            progress.add(objects: batch.count)
        }
        return selected.count { $0.state != .restored }
    }

    // MARK: Restoring

    /// Restores the selected objects and the directories that lead to them. It checks every
    /// obstacle before its first change.
    package func restore(_ options: Options = Options(), _ progress: ToolProgress) throws
        -> Restoration
    {
        let plan = try checkedPlan(options, progress)
        var result = Restoration(
            skipped: plan.skipped.map { (source.shown($0.names), $0.reason) },
            earlier: plan.selection.earlier)
        if options.isDryRun {
            result.restored = plan.steps.map { source.shown($0.names) }
        } else {
            try execute(plan, &result, progress)
        }
        result.restored.sort { $0.lexicographicallyPrecedes($1) }
        result.skipped.sort { $0.path.lexicographicallyPrecedes($1.path) }
        return result
    }

    /// Waits until no client holds a selected file.
    private func checkedPlan(_ options: Options, _ progress: ToolProgress) throws -> UndeletePlan {
        let start = BootClock.now()
        var hasWarned = false
        while true {
            let waited = BootClock.now() - start
            let plan = try makePlan(options, progress)
            try plan.check()
            let held = plan.held
            guard let first = held.first.map({ source.shown($0).name }) else { return plan }
            let files = first + (held.count > 1 ? " and \(held.count - 1) more files" : "")
            guard waited < Self.holdPatience else {
                throw MartletError(
                    .failed,
                    "nothing was restored, because a client still has \(files) open (busy). "
                        + "Stop the program that uses it, or restore other paths")
            }
            if waited >= Self.silentWait, !exchange(&hasWarned, with: true) {
                Warnings.report(
                    "waiting up to \(Self.holdPatience.wholeSeconds) s for clients that may still "
                        + "have \(files) open")
            }
            BootClock.sleep(min(Self.retryPause + waited / 4, Self.silentWait))
        }
    }

    private func makePlan(_ options: Options, _ progress: ToolProgress) throws -> UndeletePlan {
        let top = try existingAncestor(of: options.target?.names ?? path)
        let start = options.target == nil ? Array(path.prefix(top.names.count + 1)) : path
        let history = RemovalHistory(try entries(below: start, progress))
        guard
            var selection = history.select(
                at: path, since: since, isLast: options.isLast,
                includesTemporary: options.includesTemporary)
        else {
            throw MartletError(
                .notFound,
                "no deleted files are kept at or below \(text)"
                    + (since == .zero ? "" : " from that period")
                    + "; only volumes keep them, for a limited time (martlet volume list)")
        }
        if let file = selection.chosen[path], file.attributes.kind == .file {
            let siblings = RemovalHistory(try entries(below: Array(path.dropLast()), progress))
            let same = siblings.items.last { $0.entry.file.key == file.entry.file.key }
            for journal in same.map(siblings.journals(of:)) ?? [] {
                selection.chosen[journal.names] = journal
            }
        }
        progress.begin("checking")
        do {
            return try UndeletePlan(
                selection, of: history, at: path, options, top: top, source, progress)
        } catch let error as FileError {
            throw MartletError(file: error, text)
        }
    }

    /// The innermost directory above `path` that exists.
    private func existingAncestor(of path: PathNames) throws(MartletError) -> (
        names: PathNames, inode: InodeID
    ) {
        var names = path
        while true {
            names = names.dropLast()
            do throws(FileError) {
                return (names, try source.directory(at: names.path))
            } catch {
                guard error == .notFound, !names.isEmpty else {
                    throw MartletError(file: error, source.shown(names).name)
                }
            }
        }
    }

    /// A journal precedes its database, so that no program opens the database without it.
    private func execute(
        _ plan: UndeletePlan, _ result: inout Restoration, _ progress: ToolProgress
    ) throws {
        progress.begin("restoring")
        var directories = plan.directories
        // The databases whose journals have failed.
        var withheld = Set<PathNames>()
        let levels = plan.steps.grouped { 2 * $0.names.count + ($0.item?.database == nil ? 1 : 0) }
        for batch in levels.flatMap({ $0.batches(of: 3 * MasterSession.batchLength) }) {
            try progress.check()
            let changes = batch.map { step in
                directories[step.names.dropLast()].flatMap { parent -> Undeletion? in
                    if withheld.contains(step.names) { return nil }
                    var change = Undeletion(
                        step.source, parent: parent, name: step.names[step.names.count - 1])
                    change.parentModified = step.item.flatMap {
                        plan.selection.directoryTimes[$0.entry.parent]
                    }
                    return change
                }
            }
            var outcomes = try attempt(text) { () throws(FileError) in
                try restoreOnceReleased(changes.compactMap { $0 })[...]
            }
            for (step, change) in zip(batch, changes) {
                let outcome = change == nil ? .failure(.notFound) : outcomes.removeFirst()
                let here = source.shown(step.names)
                switch outcome {
                case .success(let object):
                    result.restored.append(here)
                    if object.kind == .directory { directories[step.names] = object.inode }
                case .failure(let error):
                    if let name = step.item?.database {
                        withheld.insert(step.names.dropLast() + [name])
                    }
                    result.failures.append((here, MartletError(file: error, here.name)))
                }
            }
            progress.add(objects: batch.count)
        }
    }

    /// Masters with log format 3 do not report held files in advance.
    private func restoreOnceReleased(_ changes: [Undeletion]) throws(FileError)
        -> [Result<Attributes, FileError>]
    {
        var outcomes = try source.restore(changes)
        let end = BootClock.now() + Self.holdPatience
        while true {
            if outcomes.contains(.failure(.timedOut)) { throw .timedOut }
            let held = outcomes.indices.filter { outcomes[$0] == .failure(.inUse) }
            guard !held.isEmpty, BootClock.now() < end else { return outcomes }
            BootClock.sleep(Self.retryPause)
            for (index, outcome) in zip(held, try source.restore(held.map { changes[$0] })) {
                outcomes[index] = outcome
            }
        }
    }
}
