// The error type of the library and of all commands.

package import Base
package import Client
import Glibc
import Wire

/// A failed operation: the kind of failure and a message for people.
package struct MartletError: Error, Sendable {
    package enum Kind: CaseIterable, Sendable {
        case failed, usage, partlyDone
        /// A check found a problem.
        case differences
        /// No quorum, or no master reachable.
        case unreachable
        case denied, notFound, refusedAsUnsafe, timedOut, interrupted
    }

    package var status: Kind
    package var message: String
    /// The errno of the failed operation, if there is one.
    package private(set) var errno: Int32?

    package init(_ status: Kind, _ message: String) {
        self.status = status
        self.message = message
    }

    /// A file operation in the cell that failed.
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
            error == .timedOut
            ? "no answer in time (`martlet status` shows what is down; --deadline waits longer)"
            : Self.text(of: error.errno)
        self.init(status, "\(what): \(reason)")
        errno = error.errno
    }

    /// A system call that failed, by its errno.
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
            self.init(.unreachable, "no master of the cell answers: \(text)")
        case .refused(.wrongKey, let text):
            self.init(.denied, "the cell refuses this key (cell.key or --key): \(text)")
        case .refused(.otherCell, let text):
            self.init(.denied, "that is another cell: \(text)")
        case .refused(.duplicateIdentity, let text):
            self.init(.usage, "no master answers there: \(text)")
        case .refused(let reason, let text):
            self.init(.failed, "the cell refuses the connection (\(reason)): \(text)")
        case .revoked:
            self.init(
                .denied,
                "this key was revoked, or its time is over: see `martlet key renew` and `key new`"
            )
        case .session(let text):
            self.init(.unreachable, "the masters open no session: \(text)")
        }
    }

    /// What the cell can't be asked yet.
    package static var olderMasters: MartletError {
        MartletError(
            .failed, "the master that leads is of an older release: upgrade all masters first")
    }

    package static func text(of code: Int32) -> String { String(cString: strerror(code)) }
}

/// Carries out a file operation; what fails says what it was about.
package func attempt<Value>(
    _ what: @autoclosure () -> String, _ body: () throws(FileError) -> Value
) throws(MartletError) -> Value {
    do throws(FileError) {
        return try body()
    } catch {
        throw MartletError(file: error, what())
    }
}
