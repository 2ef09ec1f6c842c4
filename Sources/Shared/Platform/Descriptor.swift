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

    /// A path that names the file in this process and in its new children, even if it was deleted.
    package var path: String { "/proc/self/fd/\(number)" }

    /// An empty file in memory.
    package static func memoryFile(named name: String) throws(SystemCallError) -> Descriptor {
        // The C library hides memfd_create and MFD_CLOEXEC behind _GNU_SOURCE.
        typealias Create = @convention(c) (UnsafePointer<CChar>, UInt32) -> Int32
        guard let create = dlsym(nil, "memfd_create").map({ unsafeBitCast($0, to: Create.self) })
        else { throw SystemCallError("memfd_create", code: ENOSYS) }
        return try Descriptor(create(name, 1), from: "memfd_create")
    }

    /// A file in memory that only its owner can read.
    package static func privateFile(_ bytes: [UInt8]) throws(SystemCallError) -> Descriptor {
        let file = try memoryFile(named: "martlet keys")
        guard fchmod(file.number, 0o600) == 0,
            pwrite(file.number, bytes, bytes.count, 0) == bytes.count
        else { throw SystemCallError("writing a file in memory") }
        return file
    }
}
