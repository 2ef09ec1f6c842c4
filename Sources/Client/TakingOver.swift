// How a client gets a directory for itself that was there already (K1): it is asked for when it is
// used much, and comes with all that the masters know of its names and files.
//
// Invariant: while it is on its way, nothing that this client asked for is still to be done there,
// and none of its files is open here: what comes is as it stays.

import Base
import Caching
import Namespace
import Wire

extension FileSystem {
    private static let time = Interval.seconds(1)

    /// Whether a directory is here now, because it was asked for so often.
    func gets(_ directory: InodeID) -> Bool {
        delegations.isWorthHaving(directory, uses: 1) && take(directory)
    }

    /// Makes a change here, if all that it touches is here or can be; nil: it is the masters', and
    /// to be tried here once more when nothing can come here any more.
    func make(_ change: Change, _ deadline: Deadline) throws(FileError) -> Outcome? {
        while true {
            if let outcome = try delegations.make(change, deadline, returnsDelegation: false) {
                return outcome
            }
            guard let directory = delegations.wish(for: change), take(directory) else { return nil }
        }
    }

    /// Whether a copy of a directory is here now, because it was asked for so often.
    func copies(_ directory: InodeID) -> Bool {
        delegations.copy(directory) { session, number, leader in
            let query = MetadataQuery.share(directory, number: number, leader: leader)
            let deadline = Deadline(Self.time)
            guard
                case .entry(let attributes)? = try? metadata.outcome(
                    of: query, session: session, deadline), delegations.isWorthCopying(attributes)
            else { return nil }
            return (try? names(of: directory, session, deadline)).map { (attributes, $0) }
        }
    }

    private func take(_ directory: InodeID) -> Bool {
        delegations.acquire { session in
            do throws(FileError) {
                return try ask(for: directory, session)
            } catch {
                // It may have been granted all the same. What is not given back now goes when
                // others want it.
                let back = Change.unlock([.names(of: directory)])
                if error != .notPermitted, error != .noLocks {
                    _ = try? metadata.change(back, session: session, Deadline(Self.time))
                }
                return nil
            }
        }
    }

    /// Errors: notPermitted (somebody has or uses it), and as any question.
    private func ask(
        for directory: InodeID, _ session: ClientSession
    ) throws(FileError) -> (Attributes, DirectoryContent) {
        let deadline = Deadline(Self.time)
        let lock = FileLock.names(of: directory)
        let outcome = try metadata.change(
            .lock(lock, waits: false), session: session, deadline)
        guard case .opened(let attributes, _) = outcome else { throw .notPermitted }
        let content = try names(of: directory, session, deadline)
        if content.names.contains(where: { table.isOpen($0.entry.inode) }) { throw .busy }
        return (attributes, content)
    }

    /// All that the masters know of the names in a directory that nobody changes.
    private func names(
        of directory: InodeID, _ session: ClientSession, _ deadline: Deadline
    ) throws(FileError) -> DirectoryContent {
        var names: [KnownName] = []
        while true {
            let query = MetadataQuery.content(
                directory, after: names.last?.entry.cookie ?? 0)
            guard
                case .content(var page) = try metadata.query(query, session: session, deadline)
            else { throw .io }
            names += page.names
            guard page.atEnd else { continue }
            page.names = names
            return page
        }
    }
}
