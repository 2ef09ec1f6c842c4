// Conversions between the times and file types of the C library and those of a cell.

package import Base
package import Glibc

extension Timestamp {
    package var systemTime: timespec {
        let (seconds, rest) = nanoseconds.quotientAndRemainder(dividingBy: 1_000_000_000)
        return timespec(
            tv_sec: Int(rest < 0 ? seconds - 1 : seconds),
            tv_nsec: Int(rest < 0 ? rest + 1_000_000_000 : rest))
    }

    /// Clamps the time to the range of 64-bit nanoseconds: the years 1677 to 2262.
    package init(_ time: timespec) {
        let bound = Int(Int64.max / 1_000_000_000) - 1
        let seconds = Int64(max(-bound, min(bound, time.tv_sec)))
        self.init(nanoseconds: seconds * 1_000_000_000 + Int64(time.tv_nsec))
    }
}

extension FileKind {
    /// The file type bits of st_mode.
    package var typeBits: mode_t {
        switch self {
        case .file: S_IFREG
        case .directory: S_IFDIR
        case .symlink: S_IFLNK
        case .fifo: S_IFIFO
        case .socket: S_IFSOCK
        case .characterDevice: S_IFCHR
        case .blockDevice: S_IFBLK
        }
    }
    /// Returns nil if the mode has no valid file type.
    package init?(typeBits mode: mode_t) {
        switch mode & S_IFMT {
        case S_IFREG, 0: self = .file
        case S_IFDIR: self = .directory
        case S_IFLNK: self = .symlink
        case S_IFIFO: self = .fifo
        case S_IFSOCK: self = .socket
        case S_IFCHR: self = .characterDevice
        case S_IFBLK: self = .blockDevice
        default: return nil
        }
    }
}
