// The requests with which commands manage volumes, snapshots and deleted files.

package import Base
package import Wire

extension FileSystem {
    /// False if the directory is known to be outside all volumes.
    package func mayKeepDeleted(_ directory: InodeID) -> Bool {
        cachedVolume(of: directory) != VolumeID.none
    }

    /// Errors: notSupported (the leader runs an older release), stale (the snapshot is removed).
    package func ask(_ query: VolumeQuery, _ cancellation: Cancellation? = nil) throws(FileError)
        -> VolumeReply
    {
        switch try metadata.query(.volume(query), deadline(cancellation)) {
        case .volume(let reply): return reply
        case .outcome(.failed(let error)): throw error
        case .outcome(.refused): throw .stale
        default: throw .io
        }
    }

    /// Runs `body` in a single session. If the session ends, all further changes fail with io.
    package func inOneSession<Value>(_ body: () throws -> Value) throws -> Value {
        _ = try masters.session(deadline(nil))
        masters.pin(true)
        defer { masters.pin(false) }
        return try body()
    }

    /// A list of deleted files includes every removal that has returned on any client.
    package func ask(
        _ query: DeletedQuery, in scope: DeletedScope, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> VolumeReply {
        try delegations.confirm(deadline(cancellation))
        if case .entries(let path, DeletedKey.first, _) = query {
            guard
                case .inodes(let directories, _) = try ask(
                    .delegations(path: path), in: scope, cancellation)
            else { throw .io }
            for directory in directories {
                do throws(FileError) {
                    // This recalls the directory, for which its holder commits its whole journal.
                    _ = try metadata.query(.attributes(directory), deadline(cancellation))
                } catch {
                    guard error == .stale else { throw error }
                }
            }
        }
        return try ask(.deletedFiles(query, scope), cancellation)
    }

    /// Errors: exists, inUse, quota, notSupported (a master runs an older release).
    package func restore(_ undeletion: Undeletion, _ cancellation: Cancellation? = nil)
        throws(FileError) -> Attributes
    {
        guard
            case .entry(let object) = try change(
                .volume(.restoreDeleted(undeletion)), deadline(cancellation))
        else { throw .io }
        return object
    }

    /// Applies a change exactly once (M12). The client must not use a journal.
    package func submit(_ change: VolumeChange, _ cancellation: Cancellation? = nil)
        throws(FileError) -> Outcome
    {
        try metadata.change(.volume(change), deadline(cancellation))
    }
}
