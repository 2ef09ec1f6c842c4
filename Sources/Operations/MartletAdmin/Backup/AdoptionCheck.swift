// Compares a restored dump with the archives on the chunk servers, before it goes online (A10).
//
// Invariant: client keys wait until the adoption, so a key that is revoked here has never worked.

package import Base
import Client
import ClientAdmin
package import MartletKit
import Master
import MasterState
import Platform
import Wire

package struct AdoptionCheck {
    /// The archives in which the metadata has changed after the dump, newest first.
    private var newer: [RecoveredState] = []
    /// One text for each chunk server that has not answered.
    private var silent: [String] = []
    /// The restored cell starts its own archive when it is adopted.
    private let isAdopted: Bool
    private let ignoresArchive: Bool
    private let withoutMissing: Bool

    /// Waits up to `limit` for all chunk servers, unless those that are missing count as lost.
    package init(_ admin: Admin, ignoresArchive: Bool, withoutMissing: Bool, within limit: Interval)
        throws(MartletError)
    {
        let status = try admin.archiveStatus()
        (self.ignoresArchive, self.withoutMissing) = (ignoresArchive, withoutMissing)
        isAdopted = status.id != nil
        guard let loaded = status.restoredFrom, !(isAdopted && ignoresArchive) else { return }
        let end = BootClock.now() + (withoutMissing || isAdopted ? .zero : limit)
        var survey = try ArchiveSurvey(admin, timeout: Limits.requestTimeout)
        while !survey.failures.isEmpty, BootClock.now() < end {
            BootClock.sleep(.milliseconds(200))
            survey = try ArchiveSurvey(admin, timeout: Limits.requestTimeout)
        }
        for archive in survey.archives(newerThan: status) {
            let found = try read(archive, survey)
            if let found, found.state.archive.changed > loaded.slot {
                newer.append(found)
            } else if found?.slot ?? .none < archive.end {
                Warnings.report(
                    "archive \(archive.id) may be newer than the dump, but cannot be read in full. "
                        + "Check martlet key list for keys that were revoked after the dump")
            }
        }
        silent = survey.failures
    }

    private func read(_ archive: ArchiveCatalog.Archive, _ survey: ArchiveSurvey)
        throws(MartletError) -> RecoveredState?
    {
        do throws(MartletError) {
            return try survey.recover(archive)
        } catch {
            guard ignoresArchive else {
                throw MartletError(error.status, "\(error), or add --ignore-archive")
            }
            Warnings.report(error.message)
            return nil
        }
    }

    /// Refuses an adoption that would drop newer metadata unasked. Otherwise it repeats the
    /// revocations that the dump lacks, and returns the names of those keys.
    package func prepare(_ admin: Admin) throws(MartletError) -> [String] {
        if let found = newer.first, !ignoresArchive {
            let advice =
                "the chunk servers hold newer metadata than the restored dump, up to "
                + "\(Amounts.time(found.state.date)). To keep those changes, stop the masters, run "
                + "martlet meta recover FILE SERVER... --archive \(found.archive), and load "
                + "that file"
            guard isAdopted else {
                throw refusal(advice + ". To give them up, add --ignore-archive")
            }
            Warnings.report(advice)
        }
        guard !isAdopted else { return [] }
        if !silent.isEmpty {
            let doubt =
                "a chunk server that does not answer may hold newer metadata than the dump ("
                + abridged(silent, separator: "; ") + ")"
            guard withoutMissing else {
                throw refusal(doubt + ". Start it or, if it is lost, add --without-missing")
            }
            Warnings.report(doubt)
        }
        let names = try revokedKeys(admin)
        for name in names { try admin.perform(.revoke(name), "meta adopt: key \(name)") }
        return names
    }

    /// The keys that a newer archive has neither as valid nor as expired.
    private func revokedKeys(_ admin: Admin) throws(MartletError) -> [String] {
        guard !newer.isEmpty else { return [] }
        let kept = newer.map { Set(($0.state.keys.all + $0.state.keys.expiredKeys).map(\.id)) }
        let keys = try admin.request("key list") { () throws(FileError) in
            try admin.fileSystem.admin.keys() + admin.fileSystem.admin.expiredKeys()
        }
        return keys.filter { key in !key.isToken && kept.contains { !$0.contains(key.id) } }
            .map(\.name)
    }

    private func refusal(_ reason: String) -> MartletError {
        MartletError(.refusedAsUnsafe, reason + ". Nothing was changed")
    }
}
