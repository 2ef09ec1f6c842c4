// The totals of directories, the usage of owners and the histories of changes.

package import Base
import ClientMetadata
package import ClientSessions
import Platform
package import Wire

extension FileSystem {
    /// The reply includes this client's journal. `gather` returns once no client is awaited.
    /// Errors: accessDenied, stale, notPermitted (the role), notSupported (before the upgrade).
    package func ask(
        _ query: AccountQuery, in scope: UserScope = UserScope(), bytes: UInt32 = 256 << 10,
        _ cancellation: Cancellation? = nil
    ) throws(FileError) -> AccountReply {
        let deadline = deadline(cancellation)
        try metadata.commitJournal(.all, deadline)
        var request = AccountRequest(query, scope: scope, bytes: bytes)
        guard case .gather(let directory, _) = query else {
            return try metadata.ask(.account(request), deadline)
        }
        let start = BootClock.now()
        while true {
            let reply = try metadata.ask(.account(request), deadline)
            guard case .gathering(let round, let awaited, let late) = reply else { throw .io }
            let waited = BootClock.now() - start
            if awaited == 0 || waited >= Limits.gatherTime {
                return .gathering(round: round, awaited: 0, late: awaited + late)
            }
            request.query = .gather(directory, round: round)
            try deadline.pause(waited / 4)
        }
    }

    /// The totals of a live directory, with every file that this client has closed. Other clients
    /// are not asked.
    package func totals(of directory: InodeID, in scope: UserScope, _ cancellation: Cancellation?)
        throws(FileError) -> DirectoryTotals
    {
        try recalls.commitClosedFiles(deadline(cancellation))
        let reply = try ask(.totals(directory, after: nil), in: scope, cancellation)
        guard case .totals(let page) = reply else { throw .io }
        return page.totals
    }
}
