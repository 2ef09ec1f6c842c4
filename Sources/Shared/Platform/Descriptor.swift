// Ownership of file descriptors, and the error of a system call.

import Glibc

/// A failed system call.
package struct SystemCallError: Error, Hashable, Sendable, CustomStringConvertible {
    package let operation: String
    package let code: Int32

    /// Uses the current `errno` unless a code is given.
    package init(_ operation: String, code: Int32? = nil) {
        self.code = code ?? errno
        self.operation = operation
    }

    package var description: String { "\(operation): \(String(cString: strerror(code)))" }
}

/// A file descriptor that is closed with its last reference.
package final class Descriptor: Sendable {
    /// O_PATH, which the C library hides behind _GNU_SOURCE.
    package static let pathOnly: Int32 = 0x20_0000

    package let number: Int32

    /// Takes over an open descriptor, and keeps it from programs that this process starts.
    package init(owning number: Int32) {
        self.number = number
        _ = fcntl(number, F_SETFD, FD_CLOEXEC)
    }
    /// Takes over the result of a system call, or throws its error.
    package convenience init(_ result: Int32, from operation: String) throws(SystemCallError) {
        guard result >= 0 else { throw SystemCallError(operation) }
        self.init(owning: result)
    }
    deinit { close(number) }
}
