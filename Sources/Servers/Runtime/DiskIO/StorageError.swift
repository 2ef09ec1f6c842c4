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
    /// The disk is encrypted, and the key file has no storage key or another one.
    case wrongKey(path: String, isMissing: Bool)
    case unfinishedEncryption(path: String)
    case notADisk(path: String)
    /// The encryption needs this many free bytes.
    case noRoomToEncrypt(path: String, bytes: Int)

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
        case .wrongKey(let path, let isMissing):
            "\(path) is encrypted, but the key file has \(isMissing ? "no" : "another") storage "
                + "key; the disk was not modified. Copy the key file from another server or from "
                + "your safe"
        case .unfinishedEncryption(let path):
            "the encryption of \(path) was interrupted: repeat martlet encrypt disk \(path)"
        case .notADisk(let path):
            "\(path) is not a disk of a master or a chunk server: name its --dir or a --disk"
        case .noRoomToEncrypt(let path, let bytes):
            "the encryption of \(path) needs \(bytes) free bytes for a copy of its largest file"
        }
    }

    private var remedy: String {
        switch code {
        case EACCES: "; give the directory to the server's user with `chown -R`"
        case EROFS:
            // The kernel also makes a damaged file system read-only.
            "; if `dmesg` shows errors of this file system, repair or replace the disk. Otherwise "
                + "mount it read-write. Under systemd, run `systemctl daemon-reload`, which adds "
                + "each --disk to the service's ReadWritePaths"
        default: ""
        }
    }
}

/// The description of an errno.
func systemMessage(_ number: Int32) -> String { String(cString: strerror(number)) }
