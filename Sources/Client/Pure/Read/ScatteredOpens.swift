// Predicts the files that programs will open in no recognizable order, as data loaders and git do.
//
// Once an eighth of a directory's files has been opened, the rest will probably follow. They are
// fetched if the opens are frequent enough to use them before they expire. Each such fetch costs
// one credit, and each open that was or could have been predicted earns two. That bounds the waste.

package import Base

/// Returns the number of a directory's entries, or nil if that needs a request.
package typealias CachedSize = (InodeID) -> Int?

struct ScatteredOpens: Sendable {
    private struct Directory {
        let since: Instant
        var opened: Set<InodeID> = []
        /// The number of opened files at which the directory is examined next.
        var threshold = 2
        /// The other files are expected.
        var isExpected = false
    }
    private static let horizon = Interval.seconds(3)
    private static let mostDirectories = 4_096
    private static let mostFiles = 2_048
    private static let credits = (first: 32, most: 512)

    private var directories: [InodeID: Directory] = [:]
    private var predicted: Set<InodeID> = []
    private var credit = Self.credits.first

    /// Records an open that belongs to no walk, and returns the files to fetch now.
    mutating func noteOpen(
        _ file: WalkPosition, now: Instant, size: CachedSize, _ list: CachedListing
    ) -> [InodeID] {
        if directories.count >= Self.mostDirectories { directories = [:] }
        let known = directories.removeValue(forKey: file.directory)
        var directory =
            known.flatMap { now - $0.since < Self.horizon ? $0 : nil } ?? Directory(since: now)
        defer { directories[file.directory] = directory }
        if predicted.remove(file.inode) != nil || directory.isExpected {
            credit = min(credit + 2, Self.credits.most)
        }
        guard directory.threshold <= Self.mostFiles else { return [] }
        directory.opened.insert(file.inode)
        let count = directory.opened.count
        guard count >= directory.threshold, let size = size(file.directory) else { return [] }
        let time = (now - directory.since) * Int64(max(0, size - count)) / Int64(count - 1)
        guard count * 8 >= size, time <= Self.horizon, let entries = list(file.directory) else {
            directory.threshold = max(count * 2, (size + 7) / 8)
            return []
        }
        directory.isExpected = true
        let wanted = entries.filter { $0.kind == .file }.map(\.inode).filter {
            !directory.opened.contains($0) && !predicted.contains($0)
        }
        let files = Array(wanted.prefix(credit))
        credit -= files.count
        directory.threshold = files.count == wanted.count ? .max : count + 1 + count / 8
        if predicted.count >= Self.mostDirectories { predicted = [] }
        predicted.formUnion(files)
        return files
    }

    /// Files were dropped before a program opened them. Returns those that a walk has predicted.
    mutating func noteUnused(_ files: Set<InodeID>) -> Set<InodeID> {
        defer { predicted.subtract(files) }
        return files.subtracting(predicted)
    }

    /// Removes the directories whose first open is older than `horizon`.
    mutating func trim(now: Instant) {
        directories = directories.filter { now - $0.value.since < Self.horizon }
        if directories.isEmpty { credit = max(credit, Self.credits.first) }
    }
}
