// The error type of the library and of all commands.

package import Base
package import ClientSessions
import Glibc
import Wire

/// The only error type that the library throws.
public struct MartletError: Error, CustomStringConvertible, Sendable {
    /// The cause of an error, for programs. Later releases may add cases.
    public enum Code: Sendable {
        case notFound, alreadyExists, notDirectory, isDirectory, notEmpty, noSpace
        /// The credentials, the key or the local system do not allow the operation.
        case permissionDenied
        /// A path, an option or a configuration file is invalid.
        case invalidArgument
        /// No master answers, or the masters have no leader.
        case unreachable
        /// The cell did not answer in time. A change may still take effect.
        case timedOut
        /// The connection or the file has been closed.
        case closed
        /// A feed of changes cannot continue from its cursor without a gap.
        case cursorLost
        /// Any other failure; see `errno` and `message`.
        case other
    }

    /// The class of a failure, which determines the exit code of a command.
    package enum Kind: CaseIterable, Sendable {
        case failed, usage, partlyDone
        /// A check found a problem.
        case differences
        /// No quorum, or no master reachable.
        case unreachable
        case denied, notFound, refusedAsUnsafe, timedOut, interrupted
    }

    package var status: Kind
    /// The cause and, where there is one, the remedy, for people. The wording may change.
    public package(set) var message: String
    /// The POSIX error number, if a file operation or a system call failed.
    public private(set) var errno: Int32?
    /// Why the masters refused a change, if they did.
    package var refusal: Refusal.Cause?
    /// The steps that restore the quorum, if the masters could tell why they have no leader.
    package var quorumRemedy: String?
    /// The code, if neither `errno` nor `status` implies it.
    private var ownCode: Code?

    public var description: String { message }

    public var code: Code {
        if let ownCode { return ownCode }
        switch errno {
        case EEXIST: return .alreadyExists
        case ENOTDIR: return .notDirectory
        case EISDIR: return .isDirectory
        case ENOTEMPTY: return .notEmpty
        case ENOSPC, EDQUOT: return .noSpace
        case EINVAL, ENAMETOOLONG: return .invalidArgument
        default: break
        }
        return switch status {
        case .notFound: .notFound
        case .denied: .permissionDenied
        case .usage: .invalidArgument
        case .unreachable: .unreachable
        case .timedOut: .timedOut
        default: .other
        }
    }

    init(closed subject: String) {
        self.init(.failed, "\(subject) is closed", errno: EBADF)
        ownCode = .closed
    }

    init(lostCursor message: String) {
        self.init(.failed, message)
        ownCode = .cursorLost
    }

    package init(needingUpgrade what: String) {
        self.init(
            .refusedAsUnsafe, "\(what): finish the upgrade of all servers first (martlet health)")
    }

    init(_ status: Kind, _ message: String, errno code: Int32) {
        self.init(status, message)
        errno = code
    }

    package init(_ status: Kind, _ message: String) {
        self.status = status
        self.message = message
    }

    /// A failed file operation in the cell. `what` is the subject of the message.
    package init(file error: FileError, _ what: String) {
        let status: Kind =
            switch error {
            case .notFound, .stale: .notFound
            case .accessDenied, .notPermitted, .readOnly: .denied
            case .timedOut: .timedOut
            case .interrupted: .interrupted
            default: .failed
            }
        let reason =
            switch error {
            case .timedOut:
                "no answer in time; check `martlet status`, or raise the timeout (--deadline)"
            case .readOnly:
                "\(Self.text(of: EROFS)) (the client key is read-only, or the path is in a "
                    + "snapshot, a mirror or a demoted volume)"
            case .quota:
                "\(Self.text(of: EDQUOT)) (`martlet volume list` shows the limits of volumes, and "
                    + "`martlet quota list VOLUME` those of users and groups)"
            default: Self.text(of: error.errno)
            }
        self.init(status, "\(what): \(reason)")
        errno = error.errno
    }

    /// A failed system call.
    package init(errno code: Int32, _ what: String) {
        let status: Kind =
            switch code {
            case ENOENT: .notFound
            case EACCES, EPERM: .denied
            default: .failed
            }
        self.init(status, "\(what): \(Self.text(of: code))")
        errno = code
    }

    package init(_ error: ClientError) {
        switch error {
        case .unreachable(let text):
            self.init(.unreachable, "cannot reach the leading master: \(text)")
        case .refused(.wrongKey, let text):
            self.init(.denied, "the cell refuses this key; check the key file: \(text)")
        case .refused(.otherCell, let text):
            self.init(.denied, "the address belongs to another cell: \(text)")
        case .refused(.duplicateIdentity, let text):
            self.init(.usage, "the address is not that of a master: \(text)")
        case .refused(let reason, let text):
            self.init(.failed, "the cell refuses the connection (\(reason)): \(text)")
        case .revoked:
            self.init(
                .denied,
                "the client key was revoked or has expired; see `martlet key renew` and `key new`"
            )
        case .local(let text): self.init(.failed, text)
        case .session(let text):
            self.init(.unreachable, "the masters did not open a session: \(text)")
        }
    }

    package static func text(of code: Int32) -> String { String(cString: strerror(code)) }
}

/// Runs a file operation, and prefixes the message of its error with `what`.
package func attempt<Value>(
    _ what: @autoclosure () -> String, _ body: () throws(FileError) -> Value
) throws(MartletError) -> Value {
    do throws(FileError) {
        return try body()
    } catch {
        throw MartletError(file: error, what())
    }
}
