// The requests that listing and restoring deleted files need. They go to the masters, or to a mount
// if the user has no key.

package import Base
import Client
import ClientAdmin
package import MartletKit
package import Wire

package protocol DeletedSource: UserSource {
    func now() throws(FileError) -> Timestamp
    func ask(_ query: DeletedQuery) throws(FileError) -> VolumeReply
    /// Restores names whose directories exist, in any order.
    func restore(_ undeletions: [Undeletion]) throws(FileError) -> [Result<Attributes, FileError>]
    /// All owners of a volume; nil if the caller does not manage it.
    func owners(ofVolumeAt path: [UInt8]) throws(MartletError) -> [OwnerUsage]?
}

extension VolumeService: DeletedSource {
    /// This also opens the session that a client key needs for the list.
    package func now() throws(FileError) -> Timestamp { try fileSystem.admin.now() }

    package func ask(_ query: DeletedQuery) throws(FileError) -> VolumeReply {
        try fileSystem.ask(query, in: keyed.scope)
    }

    package func restore(_ undeletions: [Undeletion]) throws(FileError)
        -> [Result<Attributes, FileError>]
    {
        let scope = keyed.scope
        let changes = undeletions.map { undeletion -> Change in
            var scoped = undeletion
            scoped.scope = scope
            return .volume(.restoreDeleted(scoped))
        }
        return try fileSystem.applyTogether(changes).map { outcome in
            Result { () throws(FileError) in try outcome.get().object }
        }
    }

    package func owners(ofVolumeAt path: [UInt8]) throws(MartletError) -> [OwnerUsage]? {
        guard fileSystem.ownKey?.managesVolumes ?? true else { return nil }
        let root = try attempt(path.name) { () throws(FileError) in try directory(at: path) }
        guard let volume = try list(at: root).volumes.first else { return nil }
        return try owners(in: volume)
    }
}

extension DeletedSource {
    /// Nil if the path does not lead to a directory.
    func findDirectory(_ names: PathNames) throws(FileError) -> InodeID? {
        do throws(FileError) {
            return try directory(at: names.path)
        } catch {
            guard error == .notFound || error == .notDirectory else { throw error }
            return nil
        }
    }
}

extension PathNames {
    var path: [UInt8] { [UInt8(ascii: "/")] + joined(separator: [UInt8(ascii: "/")]) }
}
