// The files that cannot be read in full, from the leader's account (decision 0077).
package import Base
package import MartletKit
import Platform
package import Wire

/// A live file, a deleted file or a file in a snapshot.
package struct UnreadableFile {
    /// Adjacent ranges of one kind are joined.
    package struct Span {
        package fileprivate(set) var bytes: Range<UInt64>
        package let kind: LostRange.Kind
        let set: SetID
    }

    /// A file in a snapshot has its historical number.
    package let inode: InodeID
    /// Empty if the file has no path within the limit.
    package let path: [UInt8]
    package let isDeleted: Bool
    package fileprivate(set) var spans: [Span] = []

    package var name: String { path.isEmpty ? "inode \(inode)" : path.name }

    package func has(_ kind: LostRange.Kind) -> Bool { spans.contains { $0.kind == kind } }

    /// Whether a read fails. Otherwise it only waits for disks.
    package var fails: Bool { has(.lost) || has(.doubtful) }

    /// The components of its path.
    package var names: [[UInt8]] { path.pathNames }

    package func isWithin(_ directory: RemotePath) -> Bool { names.starts(with: directory.names) }

    /// Such as `lost: bytes 0-65535`.
    package var problem: String {
        let kinds = LostRange.Kind.allCases.reversed().filter(has).map { kind in
            let ranges = spans.filter { $0.kind == kind }.map {
                "\($0.bytes.lowerBound)-\($0.bytes.upperBound - 1)"
            }
            return "bytes \(abridged(ranges, to: 8)) \(kind.predicate)"
        }
        return (isDeleted ? "(deleted) " : "") + kinds.joined(separator: "; ")
    }

    /// One element for each range, with the fields of `DamagedFile.json`.
    var json: [JSON] {
        spans.map { span in
            JSON([
                "id": "\(inode)/\(span.bytes.lowerBound)", "path": path.isEmpty ? nil : path.name,
                "offset": span.bytes.lowerBound, "length": UInt64(span.bytes.count),
                "chunkserver": "", "set": span.set.rawValue, "lost": span.kind == .lost,
                "kind": "\(span.kind)", "deleted": isDeleted,
            ])
        }
    }
}

extension LostRange.Kind {
    fileprivate var predicate: String {
        switch self {
        case .lost: "are lost"
        case .doubtful: "may differ from what was synced"
        case .unavailable: "cannot be decoded while their disks are down"
        }
    }
}

package struct LostFiles {
    /// The pages that a report reads if it needs only the first files.
    private static let firstPages = 8

    /// The first files, unless all were requested.
    package private(set) var files: [UnreadableFile] = []
    /// The number of all files whose reads fail.
    package private(set) var count = 0
    /// An upper bound on the files that the leader has yet to check.
    package private(set) var unchecked: UInt64 = 0

    /// Gives an unfinished check at most `patience` to end. The default suffices for a small cell.
    package init(_ admin: Admin, all: Bool = false, patience: Interval = .seconds(2))
        throws(MartletError)
    {
        var page = try Self.page(after: 0, admin)
        let end = BootClock.now() + patience
        while page.unchecked > 0, BootClock.now() < end {
            BootClock.sleep(.milliseconds(50))
            page = try Self.page(after: 0, admin)
        }
        for number in 1... {
            unchecked = max(unchecked, page.unchecked)
            add(page.ranges)
            let isEnough = !all && number >= Self.firstPages && (!files.isEmpty || page.files == 0)
            guard let next = page.next, !isEnough else { break }
            page = try Self.page(after: next, admin)
        }
        count = max(failing.count, page.next == nil ? 0 : Int(clamping: page.files))
    }

    /// A complete account with these ranges.
    package init(ranges: [LostRange] = []) {
        add(ranges)
        count = failing.count
    }

    private mutating func add(_ ranges: [LostRange]) {
        for range in ranges {
            if files.last?.inode != range.inode {
                files.append(
                    UnreadableFile(inode: range.inode, path: range.path, isDeleted: range.isDeleted)
                )
            }
            let index = files.count - 1
            var span = UnreadableFile.Span(
                bytes: range.offset..<range.end, kind: range.kind, set: range.set)
            if let last = files[index].spans.last, last.kind == span.kind,
                last.bytes.upperBound == range.offset
            {
                span = files[index].spans.removeLast()
                span.bytes = span.bytes.lowerBound..<range.end
            }
            files[index].spans.append(span)
        }
    }

    private static func page(after cursor: UInt64, _ admin: Admin) throws(MartletError) -> LossPage
    {
        guard case .losses(let page) = try admin.reply(to: .losses(after: cursor), "lost files")
        else {
            throw MartletError(file: .io, "lost files")
        }
        return page
    }

    /// The part of a complete account that lies at or below a path.
    package func within(_ directory: RemotePath) -> LostFiles {
        var part = self
        part.files = files.filter { $0.isWithin(directory) }
        part.count = part.failing.count
        return part
    }

    package var failing: [UnreadableFile] { files.filter(\.fails) }
    /// The files whose reads wait for disks.
    var waiting: [UnreadableFile] { files.filter { $0.has(.unavailable) } }
    var isClean: Bool { files.isEmpty && count == 0 && unchecked == 0 }

    package var cause: String {
        let names = failing.prefix(20).map {
            printable($0.name) + ($0.isDeleted ? " (deleted)" : "")
        }
        return "\(counted(count, "file")) cannot be read in full: " + names.joined(separator: ", ")
            + (count > names.count ? " and \(count - names.count) more" : "")
    }

    /// The steps that end the finding. A partial list gets those for every kind of file.
    package var remedy: String {
        func has(_ isWanted: (UnreadableFile) -> Bool) -> Bool {
            count > failing.count || failing.contains(where: isWanted)
        }
        let hasLive = has { !$0.isDeleted && !$0.inode.isHistorical }
        var steps: [String] = []
        if has({ $0.has(.doubtful) }) {
            steps.append("martlet accept PATH makes doubtful ranges readable as they are")
        }
        if hasLive {
            steps.append(
                "replace each file from a backup (martlet put), or copy what is left (martlet "
                    + "salvage PATH FILE) and remove it; in a mirror, run martlet volume "
                    + "replicate at its source")
        }
        if has({ $0.inode.isHistorical }) {
            steps.append("remove the snapshots that have such files (martlet snapshot remove)")
        }
        if hasLive || has(\.isDeleted) {
            steps.append("if a volume keeps such a file as deleted, run martlet deleted purge PATH")
        }
        return steps.joined(separator: "; ")
    }

    var progress: String? {
        unchecked == 0 ? nil : "search for lost data: up to \(unchecked) files are not checked yet"
    }
}
