// Where a user's queries go: to the masters with a key, or to a mount without one.

package import Base
import Client
package import ClientSessions
package import Wire

/// The components of a path.
package typealias PathNames = [[UInt8]]

/// The number of an object, and its totals unless it is a directory.
package typealias FoundObject = (inode: InodeID, asFile: DirectoryTotals?)

/// Answers within the permissions of one user. Paths are relative to the source's root.
package protocol UserSource: Sendable {
    /// The components that precede a path in messages.
    var prefix: PathNames { get }
    func object(at path: [UInt8], followLast: Bool) throws(FileError) -> FoundObject
    func ask(_ query: AccountQuery) throws(FileError) -> AccountReply
    /// The reply to `.totals` from a listing, for a cell that is not upgraded yet.
    func list(_ directory: InodeID) throws(FileError) -> TotalsPage
}

extension UserSource {
    /// The directory at a path. Errors: notFound, notDirectory.
    package func directory(at path: [UInt8]) throws(FileError) -> InodeID {
        let found = try object(at: path, followLast: true)
        guard found.asFile == nil else { throw .notDirectory }
        return found.inode
    }

    /// The innermost directory on a path that exists.
    package func directory(around path: RemotePath) throws(FileError) -> InodeID {
        var names = path.names
        while true {
            do throws(FileError) {
                return try directory(at: RemotePath(names: names).bytes)
            } catch {
                guard error == .notFound || error == .notDirectory, names.popLast() != nil else {
                    throw error
                }
            }
        }
    }

    /// The path as the user knows it.
    package func shown(_ names: PathNames) -> [UInt8] { RemotePath(names: prefix + names).given }

    /// Lets later queries see every call below a directory that has returned on any client.
    package func gather(below directory: InodeID) throws(FileError) {
        guard !directory.isHistorical else { return }
        guard case .gathering(_, _, let late) = try ask(.gather(directory)) else { throw .io }
        guard late > 0 else { return }
        Warnings.report(
            "the latest changes of \(late) client\(late == 1 ? "" : "s") may be missing, because "
                + "no answer came in time (martlet client list)")
    }
}

/// The source of a user who has a key.
package struct KeyedSource: UserSource {
    private let caller: CallerContext
    private let cancellation: Cancellation?

    package init(_ caller: CallerContext, _ cancellation: Cancellation? = nil) {
        (self.caller, self.cancellation) = (caller, cancellation)
    }

    package var prefix: PathNames { [] }
    package var scope: UserScope {
        caller.credentials.isPrivileged ? UserScope() : caller.credentials.scope
    }

    package func object(at path: [UInt8], followLast: Bool) throws(FileError) -> FoundObject {
        let found = try caller.resolve(path, followLast: followLast, cancellation)
        return (found.inode, found.kind == .directory ? nil : DirectoryTotals(found))
    }

    package func ask(_ query: AccountQuery) throws(FileError) -> AccountReply {
        try caller.fileSystem.ask(query, in: scope, cancellation)
    }

    package func list(_ directory: InodeID) throws(FileError) -> TotalsPage {
        let own = try caller.fileSystem.attributes(directory, cancellation)
        try caller.requireReading(own)
        var page = TotalsPage(totals: DirectoryTotals(own))
        try caller.fileSystem.forEachEntry(of: directory, cancellation) { page.add($0) }
        return page
    }
}

/// Runs queries of accounts, and prefixes the message of an error with `what`.
package func accounting<Value>(
    _ what: @autoclosure () -> String, _ body: () throws(FileError) -> Value
) throws(MartletError) -> Value {
    do throws(FileError) {
        return try body()
    } catch {
        guard error == .notSupported else { throw MartletError(file: error, what()) }
        throw MartletError(needingUpgrade: what())
    }
}
