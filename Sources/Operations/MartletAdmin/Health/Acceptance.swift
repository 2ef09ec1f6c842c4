// Makes the doubtful ranges of chosen files readable as they are (L5).

package import Base
package import MartletKit
import VolumeTools
import Wire

package struct Acceptance {
    /// The chosen files whose reads fail. Not all of them have a doubtful range.
    private let files: [UnreadableFile]

    private var doubtful: [UnreadableFile] { files.filter { $0.has(.doubtful) } }

    /// Fails unless each path has a doubtful range. `patience` is as for `LostFiles.complete`.
    package init(_ paths: [RemotePath], _ admin: Admin, patience: Interval) throws(MartletError) {
        let failing = try LostFiles.complete(admin, patience: patience).failing
        var chosen: Set<InodeID> = []
        for path in paths {
            let found = try Self.select(path, from: failing, admin)
            guard found.contains(where: { $0.has(.doubtful) }) else {
                let lost =
                    "; lost ranges cannot be accepted, so copy the rest with martlet salvage, or "
                    + "replace the data from a backup"
                throw MartletError(
                    .notFound,
                    "\(path.text) has no doubtful range" + (found.isEmpty ? "" : lost)
                        + ". Nothing was changed; martlet fsck lists the affected files")
            }
            chosen.formUnion(found.map(\.inode))
        }
        files = failing.filter { chosen.contains($0.inode) }
    }

    /// The account has only one name of a file, so a live file is found by its inode.
    private static func select(_ path: RemotePath, from files: [UnreadableFile], _ admin: Admin)
        throws(MartletError) -> [UnreadableFile]
    {
        let within = files.filter { $0.isWithin(path) || $0.wasWithin(path) }
        do throws(MartletError) {
            let named = try admin.resolve(path, followLast: true)
            return named.kind == .file ? files.filter { $0.inode == named.inode } : within
        } catch {
            // A deleted file has only its former path.
            guard error.status == .notFound, !within.isEmpty else { throw error }
            return within
        }
    }

    package func lines(_ show: NameStyle) -> [String] {
        files.map { "\(show($0.name)): \($0.problem)" }
    }

    package var warning: String {
        "the doubtful ranges of \(counted(doubtful.count, "file")) will read as they are, which "
            + "can be older data or zeros, also in the snapshots and clones that share them"
    }

    /// Returns the result as text.
    package func perform(_ admin: Admin) throws(MartletError) -> String {
        for batch in doubtful.map(\.inode).batches(of: Verdicts.limit) {
            try admin.perform(.acceptFiles(batch), "accept")
        }
        let lost = files.count { $0.has(.lost) }
        return "accepted \(counted(doubtful.count, "file"))"
            + (lost == 0
                ? ""
                : "; the lost ranges of \(counted(lost, "file")) stay unreadable (martlet salvage "
                    + "copies the rest)")
    }
}

extension UnreadableFile {
    /// Whether the file is in a snapshot, and was at or below the path when that was taken.
    fileprivate func wasWithin(_ directory: RemotePath) -> Bool {
        let names = names
        guard inode.isHistorical,
            let index = names.firstIndex(of: VolumeSettings.defaultSnapshotDirectory)
        else { return false }
        return (names[..<index] + names.dropFirst(index + 2)).starts(with: directory.names)
    }
}
