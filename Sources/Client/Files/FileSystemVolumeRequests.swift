// The requests with which commands manage volumes, snapshots and deleted files.

package import Base
import ClientData
import ClientMetadata
package import ClientSessions
package import Wire

extension FileSystem {
    /// False if the directory is known to be outside all volumes.
    package func mayKeepDeleted(_ directory: InodeID) -> Bool {
        namespace.cachedVolume(of: directory) != VolumeID.none
    }

    /// Errors: stale (the snapshot is removed).
    package func ask(_ query: VolumeQuery, _ cancellation: Cancellation? = nil) throws(FileError)
        -> VolumeReply
    {
        try metadata.ask(.volume(query), deadline(cancellation))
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
        _ query: DeletedQuery, in scope: UserScope, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> VolumeReply {
        try metadata.commitJournal(.all, deadline(cancellation))
        if case .entries(let path, DeletedKey.first, _) = query {
            guard
                case .inodes(let directories, _) = try ask(
                    .delegations(path: path), in: scope, cancellation)
            else { throw .io }
            for directory in directories {
                do throws(FileError) {
                    // This recalls the directory, for which its holder commits its whole journal.
                    _ = try metadata.ask(.attributes(directory), deadline(cancellation))
                } catch {
                    guard error == .stale else { throw error }
                }
            }
        }
        return try ask(.deletedFiles(query, scope), cancellation)
    }

    /// Errors: exists, inUse, quota.
    package func restore(_ undeletion: Undeletion, _ cancellation: Cancellation? = nil)
        throws(FileError) -> Attributes
    {
        guard
            case .entry(let object) = try namespace.change(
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

extension FileSystem {
    /// For each block of a chunk of a live or historical file, the layer that supplies it; nil for
    /// a hole. Errors: stale, io (a layer is damaged or lost), interrupted, timedOut.
    package func blockSources(
        of inode: InodeID, index: UInt32, _ cancellation: Cancellation? = nil
    ) throws(FileError) -> [ChunkLayer?] {
        let deadline = deadline(cancellation)
        let chain = try data.layers.chain(of: inode, index: index, deadline)
        return try data.layers.survey(chain, of: inode, index: index, deadline).sources.map {
            $0?.layer
        }
    }
}
