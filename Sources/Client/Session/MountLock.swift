// The lock that a mount with `-o exclusive` holds on its directory (K44).
//
// The lock ends with its session, so each new session takes it again before its first use. If
// another mount has taken it meanwhile, the client gets no further session.

package import Base
import Platform
import Wire

package final class MountLock: Sendable {
    /// Why the client does not get the lock.
    package enum Refusal: Equatable, Sendable {
        case held(by: SessionID)
        case failed(FileError)
    }
    private static let pause = Interval.milliseconds(100)

    package let range: FileLock
    private let refused = Locked<Refusal?>(nil)

    /// Mounts exclude each other if they have the same `group`. All processes of one mount have the
    /// same `owner`.
    package init(on directory: InodeID, group: UInt32, owner: UInt64) {
        range = FileLock(
            inode: directory, flavour: .posix, owner: owner, first: UInt64(group),
            last: UInt64(group))
    }

    /// A refusal is final.
    package var refusal: Refusal? { refused.withLock { $0 } }

    /// Errors: accessDenied (see `refusal`), io (the session has ended), interrupted, timedOut.
    func acquire(in session: ClientSession, _ masters: MasterSession, _ deadline: Deadline)
        throws(FileError)
    {
        let refusal: Refusal
        do throws(FileError) {
            guard let holder = try request(in: session, masters, deadline) else { return }
            refusal = .held(by: holder)
        } catch {
            if [.io, .interrupted, .timedOut].contains(error) { throw error }
            refusal = .failed(error)
        }
        refused.withLock { $0 = refusal }
        // If no reply comes, the session expires.
        _ = try? masters.send(.closeSession, in: session, Deadline(Limits.requestTimeout))
        session.die()
        throw .accessDenied
    }

    /// Returns nil once the lock is granted, or the session of another mount that holds it.
    private func request(in session: ClientSession, _ masters: MasterSession, _ deadline: Deadline)
        throws(FileError) -> SessionID?
    {
        while true {
            // No other thread renews a session that is not in use yet.
            _ = try masters.renew(session, deadline)
            switch try masters.send(.lock(range), in: session, deadline).annotatedOutcome().outcome
            {
            case .opened: return nil
            case .held(let holder, let lock) where lock.owner != range.owner: return holder
            // An earlier session of this mount keeps the lock until it is fenced.
            case .held: try deadline.pause(Self.pause)
            default: throw .io
            }
        }
    }
}

extension MountLock.Refusal: CustomStringConvertible {
    package var description: String {
        switch self {
        case .held(let session):
            "client \(session.rawValue) has an exclusive mount of the directory (see `martlet "
                + "client list`); its lock ends with its unmount, or about "
                + "\(Limits.sessionTerm.wholeSeconds) s after its host has failed"
        case .failed(let error):
            "\(SystemCallError("locking the directory of an exclusive mount", code: error.errno))"
        }
    }
}
