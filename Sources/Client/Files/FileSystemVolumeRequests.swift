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

    /// Applies a change exactly once (M12). The client must not use a journal.
    package func submit(_ change: VolumeChange, _ cancellation: Cancellation? = nil)
        throws(FileError) -> Outcome
    {
        try metadata.change(.volume(change), deadline(cancellation))
    }
}
