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

    /// The room in a directory for the new files of the scope's user, whose quotas count too.
    package func space(
        in directory: Attributes, for scope: UserScope, _ cancellation: Cancellation?
    ) throws(FileError) -> VolumeSpace {
        var space = try space(at: directory.inode, cancellation)
        guard directory.volume != .none, !directory.inode.isHistorical else { return space }
        let reply: AccountReply
        do throws(FileError) {
            reply = try ask(.quotas(directory.inode), in: scope, cancellation)
        } catch {
            // The user can create nothing there, or the cell has no quotas of owners yet.
            guard [.accessDenied, .stale, .notSupported].contains(error) else { throw error }
            return space
        }
        guard case .volumes(let volumes) = reply else { throw .io }
        let owners = FileOwners(user: scope.user, group: scope.groups[0], ofNewIn: directory)
        for usage in volumes.flatMap(\.owners) where owners.contains(usage.owner) {
            let free = usage.limit - usage.used
            for unit in [\VolumeUsage.bytes, \.files]
            where free[keyPath: unit] < space.free[keyPath: unit] {
                space.free[keyPath: unit] = free[keyPath: unit]
                space.total[keyPath: unit] = usage.limit[keyPath: unit]
            }
        }
        return space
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
