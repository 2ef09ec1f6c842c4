// Finds and deletes what a metadata restore leaves on the chunk servers: the replica sets and
// chunks that were created after the dump, and the archives from before the restore (A6).

package import Base
package import MartletKit
import Master
import MasterState
import Wire

package struct DiscardPlan {
    private static let orphanLimit = 1 << 20

    private let sets: [SetID]
    /// The chunks in known sets that no file refers to.
    private var orphans: Set<LayoutChunk> = []
    private var archives: [ArchiveCatalog.Archive] = []
    /// Archives that stay, because they may have changes that the dump lacks.
    private var kept: [ArchiveCatalog.Archive] = []
    /// An archive may refer to the chunks that no file of the dump has, so they stay.
    private var keepsOrphans = false
    /// The masters keep the unused groups of a restored cell until this plan is carried out.
    private var releasesGroups = false
    /// Why the plan must not be carried out.
    package private(set) var obstacle: MartletError?

    /// With `ignoresArchive`, an archive that is newer than the dump is discarded too.
    package init(_ admin: Admin, ignoresArchive: Bool, timeout: Interval) throws(MartletError) {
        let status = try admin.archiveStatus()
        sets = try admin.operations().unknownSets
        guard let loaded = status.restoredFrom else {
            if sets.isEmpty { return }
            refuse(
                "the masters were not restored from a dump, so these sets may hold the cell's "
                    + "files. Restore the metadata with martlet meta recover")
            return
        }
        let survey = try ArchiveSurvey(admin, timeout: timeout)
        // If the dump descends from an earlier restore, that restore may have used an old dump.
        let ancestors = survey.catalog.archives.filter { $0.id.restores < loaded.restores }
        kept = ignoresArchive ? [] : survey.archives(newerThan: status) + ancestors
        archives = survey.catalog.archives.filter { [kept] archive in
            archive.id != status.id && !kept.contains { $0.id == archive.id }
        }
        for archive in kept where try refers(archive, survey) {
            refuse(
                "archive \(archive.id) may be newer than the dump, and refers to these sets. "
                    + "Restore it with martlet meta recover --archive \(archive.id), or give it "
                    + "up with --ignore-archive")
        }
        // Clients may have written files between an earlier restore and this one.
        for archive in archives where !ignoresArchive && !sets.isEmpty && archive.id.restores > 0 {
            let cluster = try survey.recover(archive)?.state.cluster
            guard sets.contains(where: { cluster?.set($0)?.chunks ?? 0 > 0 }) else { continue }
            refuse(
                "archive \(archive.id), from an earlier restore, has files in these sets. Give "
                    + "them up with --ignore-archive")
        }
        // Any archive that may have later files may also refer to these chunks, and to shards in
        // groups that are empty in the dump.
        keepsOrphans =
            !ignoresArchive && (!kept.isEmpty || archives.contains { $0.id.restores > 0 })
        if try admin.storage().keepsGroups {
            releasesGroups = true
            if keepsOrphans {
                refuse(
                    "an archive that is newer than the dump, or from an earlier restore, may have "
                        + "stripes in unused groups. To give it up, add --ignore-archive")
            }
        }
        if !keepsOrphans { orphans = try survey.orphans(limit: Self.orphanLimit, admin) }
        if !ignoresArchive, !isEmpty, !survey.failures.isEmpty {
            refuse(
                "a chunk server that does not answer may hold a newer archive ("
                    + abridged(survey.failures, separator: "; ")
                    + "). Start or remove the server, or add --ignore-archive")
        }
    }

    /// An archive that cannot be read to its end may refer to any set.
    private func refers(_ archive: ArchiveCatalog.Archive, _ survey: ArchiveSurvey)
        throws(MartletError) -> Bool
    {
        guard !sets.isEmpty else { return false }
        guard let found = try survey.recover(archive), found.slot >= archive.end else {
            return true
        }
        let homes = Set(archive.locations.map(\.set))
        return sets.contains { homes.contains($0) || found.state.cluster.set($0) != nil }
    }

    private mutating func refuse(_ reason: String) {
        obstacle = obstacle ?? MartletError(.refusedAsUnsafe, reason + ". Nothing was changed")
    }

    package var isEmpty: Bool {
        sets.isEmpty && archives.isEmpty && orphans.isEmpty && !releasesGroups
    }

    /// One line for each set and archive.
    package var lines: [String] {
        var lines = orphans.isEmpty ? [] : ["\(orphans.count) chunks: in no file of the dump"]
        lines += sets.map { "set \($0): unknown to the masters" }
        if releasesGroups { lines.append("unused groups of stripes: in no file of the dump") }
        lines += archives.map { "archive \($0.id): from before the restore, up to slot \($0.end)" }
        lines += kept.map { "archive \($0.id) stays: it may have changes that the dump lacks" }
        if keepsOrphans {
            lines.append(
                "chunks that were written after the dump stay, because an archive may have their "
                    + "files. If you will not recover those, add --ignore-archive")
        }
        return lines
    }

    /// Returns the result as text. A repetition after an interruption finds what is left.
    package func perform(_ admin: Admin) throws(MartletError) -> String {
        if let obstacle { throw obstacle }
        var (next, chunks) = (
            Leftovers(sets: sets), (Array(orphans) + archives.flatMap(\.locations))[...]
        )
        repeat {
            next.chunks = Array(chunks.prefix(Leftovers.limit))
            try admin.perform(.discard(next), "meta discard")
            (next, chunks) = (Leftovers(), chunks.dropFirst(Leftovers.limit))
        } while !chunks.isEmpty
        let hasMore =
            try !admin.operations().unknownSets.isEmpty || orphans.count >= Self.orphanLimit
        return "discarded replica sets: \(sets.count), archives: \(archives.count); the chunk "
            + "servers delete them in the background"
            + (hasMore ? "\nnext: more is left; run this command again" : "")
    }
}
