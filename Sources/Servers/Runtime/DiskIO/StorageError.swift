// Why a disk's folder could not be opened.

import Glibc

/// Why a disk's folder could not be opened.
package enum StorageError: Error, Hashable, Sendable, CustomStringConvertible {
    /// A system call failed on a path.
    case system(call: String, path: String, errno: Int32)
    /// Another live process has the folder open; its process id, 0 where it is not known.
    case inUse(path: String, process: Int32)
    /// The system refused a thread. The text gives the cause and the remedy.
    case noThread(String)

    /// The errno of the failed call.
    var code: Int32 { if case .system(_, _, let number) = self { number } else { EWOULDBLOCK } }

    /// For people.
    package var description: String {
        switch self {
        case .system(let call, let path, let number):
            "\(call) \(path): \(systemMessage(number)) (errno \(number))" + remedy
        case .inUse(let path, let process):
            "\(path) is in use by process \(process)"
        case .noThread(let text): text
        }
    }

    private var remedy: String {
        switch code {
        case EACCES: "; give the directory to the server's user with `chown -R`"
        case EROFS:
            // The kernel also makes a damaged file system read-only.
            "; if `dmesg` shows errors of this file system, repair or replace the disk. Otherwise "
                + "mount it read-write and, under systemd, add it to the service's ReadWritePaths"
        default: ""
        }
    }
}

/// The description of an errno.
func systemMessage(_ number: Int32) -> String { String(cString: strerror(number)) }
