// The requests that listing and restoring deleted files need. They go to the masters, or to a mount
// if the user has no key.

package import Base
import Client
import ClientAdmin
import MartletKit
package import Wire

package protocol DeletedSource: Sendable {
    /// The components that precede a path in messages.
    var prefix: [[UInt8]] { get }
    func now() throws(FileError) -> Timestamp
    /// The live directory at a path. Errors: notFound, notDirectory.
    func directory(at path: [UInt8]) throws(FileError) -> InodeID
    func ask(_ query: DeletedQuery) throws(FileError) -> VolumeReply
    func restore(_ undeletion: Undeletion) throws(FileError) -> Attributes
}

extension VolumeService: DeletedSource {
    package var prefix: [[UInt8]] { [] }

    private var scope: UserScope {
        caller.credentials.isPrivileged ? UserScope() : caller.credentials.scope
    }

    /// This also opens the session that a client key needs for the list.
    package func now() throws(FileError) -> Timestamp { try fileSystem.admin.now() }

    package func directory(at path: [UInt8]) throws(FileError) -> InodeID {
        let found = try caller.resolve(path, followLast: true)
        guard found.kind == .directory else { throw .notDirectory }
        return found.inode
    }

    package func ask(_ query: DeletedQuery) throws(FileError) -> VolumeReply {
        try fileSystem.ask(query, in: scope)
    }

    package func restore(_ undeletion: Undeletion) throws(FileError) -> Attributes {
        var undeletion = undeletion
        undeletion.scope = scope
        return try fileSystem.restore(undeletion)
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

    /// The path as the user knows it.
    func shown(_ names: PathNames) -> [UInt8] { (prefix + names).path }
}

/// The components of a path.
package typealias PathNames = [[UInt8]]

extension PathNames {
    var path: [UInt8] { [UInt8(ascii: "/")] + joined(separator: [UInt8(ascii: "/")]) }
}
