// Local paths that stand for an open descriptor: `-`, /dev/stdin, /dev/stdout, /dev/fd/N.

import Base
import Glibc

package enum LocalStream {
    /// Standard input or output, where a path is wanted.
    package static let dash = [UInt8(ascii: "-")]

    /// The descriptor that a path resolves to, if any. Only inherited descriptors are meant, so
    /// call this before opening any file.
    package static func descriptor(behind path: [UInt8]) -> Int32? {
        let own = Array("/proc/\(getpid())/fd".utf8)
        var path = path
        for _ in 0..<40 {
            let directory = path.directoryPart
            if LocalFile.real(directory) == own { return Int32(path.lastPart.text) }
            guard let target = LocalFile.target(ofLink: path) else { return nil }
            path = target.first == UInt8(ascii: "/") ? target : directory.appending(target)
        }
        return nil
    }

    /// Writes all bytes to a descriptor that may be a pipe, a terminal or a device.
    package static func write(
        _ bytes: UnsafeRawBufferPointer, to file: Int32, _ name: String,
        isStopped: () -> Bool = { false }
    ) throws(MartletError) {
        var rest = bytes
        while !rest.isEmpty {
            if isStopped() { throw MartletError(file: .interrupted, name) }
            let count = Glibc.write(file, rest.baseAddress, rest.count)
            if count >= 0 {
                rest = UnsafeRawBufferPointer(rebasing: rest[count...])
                continue
            }
            switch errno {
            case EINTR: break
            case EAGAIN: _ = isReady(file, for: POLLOUT)
            default: throw MartletError(errno: errno, name)
            }
        }
    }

    /// Duplicates an inherited descriptor.
    package static func duplicate(_ file: Int32, _ name: String) throws(MartletError) -> Int32 {
        let copy = fcntl(file, F_DUPFD_CLOEXEC, 3)
        guard copy >= 0 else { throw MartletError(errno: errno, name) }
        return copy
    }
}

/// Waits up to 200 ms for a descriptor to become ready. Returns false on timeout.
package func isReady(_ file: Int32, for events: Int32) -> Bool {
    var request = pollfd(fd: file, events: Int16(events), revents: 0)
    return poll(&request, 1, 200) != 0
}
