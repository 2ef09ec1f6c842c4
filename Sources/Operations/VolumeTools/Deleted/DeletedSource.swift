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

// Until all masters have log format 4, the requests of format 3 stand in. They cannot check
// a user's permissions, so only root may use them.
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
        do throws(FileError) {
            return try fileSystem.ask(query, in: scope)
        } catch {
            guard error == .notSupported, caller.credentials.isPrivileged else { throw error }
        }
        switch query {
        case .entries(let path, let first, _):
            guard
                case .deleted(let files, let next) = try fileSystem.ask(
                    .deleted(path: path, from: first))
            else { throw .io }
            return .deletedEntries(files.map { DeletedEntry($0, parent: .root) }, next: next)
        case .probe(let directory, let names):
            let children = try names.map { (name) throws(FileError) in
                try fileSystem.find(name, in: directory)
            }
            var probe = DirectoryProbe(
                volume: try fileSystem.attributes(directory).volume, children: children)
            probe.rooms = [
                DirectoryProbe.Room(probe.volume, free: try fileSystem.space(at: directory).free)
            ]
            return .probe(probe)
        case .delegations: throw .notSupported
        }
    }

    package func restore(_ undeletion: Undeletion) throws(FileError) -> Attributes {
        var undeletion = undeletion
        undeletion.scope = scope
        do throws(FileError) {
            return try fileSystem.restore(undeletion)
        } catch {
            guard error == .notSupported, caller.credentials.isPrivileged else { throw error }
        }
        let place = undeletion.place
        switch undeletion.source {
        case .deleted(let key):
            let change = VolumeChange.undelete(key, parent: place.parent, name: place.name)
            guard case .entry(let object) = try fileSystem.submit(change) else { throw .io }
            return object
        case .directory(let inode):
            let model = try fileSystem.attributes(inode)
            return try fileSystem.makeNode(
                place.parent, place.name, kind: .directory, mode: model.mode, user: model.user,
                group: model.group, device: 0)
        }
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
