// The failure of a CSI call, with the gRPC status code that the specification assigns to it.

import Base
import Glibc
import MartletKit

package struct DriverError: Error, CustomStringConvertible {
    /// The raw values are those of gRPC.
    package enum Code: Int, Sendable {
        case invalidArgument = 3
        case deadlineExceeded = 4
        case notFound = 5
        case alreadyExists = 6
        case permissionDenied = 7
        case resourceExhausted = 8
        case failedPrecondition = 9
        /// Another operation on the same object is pending.
        case aborted = 10
        case outOfRange = 11
        case `internal` = 13
        case unavailable = 14
        case unauthenticated = 16

        /// The name in gRPC's documentation, such as NOT_FOUND.
        package var name: String {
            "\(self)".map { $0.isUppercase ? "_\($0)" : $0.uppercased() }.joined()
        }
    }

    package let code: Code
    package let description: String

    package init(_ code: Code, _ message: String) { (self.code, description) = (code, message) }

    /// Classifies any error. The result is NOT_FOUND only if the driver has said so itself, because
    /// a missing key file or a concurrent change must not look like a missing volume.
    package init(_ error: any Error) {
        switch error {
        case let error as DriverError: self = error
        case let error as MartletError: self.init(Self.code(of: error), error.message)
        case let error as FileError: self.init(MartletError(file: error, "a request to the cell"))
        default: self.init(.internal, "\(error)")
        }
    }

    /// A failed system call.
    init(errno code: Int32, _ what: String) {
        self.init(.internal, MartletError(errno: code, what).message)
    }

    /// The error of a required field that is empty.
    package static func missing(_ field: String) -> DriverError {
        DriverError(.invalidArgument, "the request has no \(field)")
    }

    /// Whether a repetition of the call can succeed without any other change.
    var isTransient: Bool { [.aborted, .unavailable, .deadlineExceeded].contains(code) }

    private static func code(of error: MartletError) -> Code {
        switch error.refusal {
        case .tooManyVolumes?, .tooManySnapshots?, .metadataLimit?: return .resourceExhausted
        case .conversionOpen?, .claimed?, .isVolume?, .snapshotExists?: return .aborted
        case .unknownVolume?, .unknownSnapshot?: return .aborted
        case .leaseHeld?, .truncationPending?: return .unavailable
        case .some: return .failedPrecondition
        case nil: break
        }
        if error.errno == EIO || error.errno == EAGAIN { return .unavailable }
        if error.status == .interrupted { return .aborted }
        return switch error.code {
        case .unreachable, .timedOut, .closed: .unavailable
        case .permissionDenied: .permissionDenied
        case .noSpace: .resourceExhausted
        case .invalidArgument: .invalidArgument
        case .notFound, .alreadyExists: .aborted
        default: .internal
        }
    }
}
