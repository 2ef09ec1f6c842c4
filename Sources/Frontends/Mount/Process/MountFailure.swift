// One-line messages for a failed mount, with the remedy. libfuse only returns -1; it and
// fusermount3 write the cause to standard error.

import Glibc

/// Runs `body` and captures what this process and its children write to standard error. The text is
/// then passed on to standard error, and returned.
func hearingErrors<Result>(_ body: () -> Result) -> (Result, String) {
    var ends: [Int32] = [0, 0]
    let errors = dup(2)
    guard errors >= 0, pipe(&ends) == 0 else { return (body(), "") }
    _ = fcntl(errors, F_SETFD, FD_CLOEXEC)
    _ = fcntl(ends[0], F_SETFL, O_NONBLOCK)
    dup2(ends[1], 2)
    close(ends[1])
    let result = body()
    dup2(errors, 2)
    close(errors)
    // The capacity of a pipe.
    var bytes = [UInt8](repeating: 0, count: 64 << 10)
    let count = max(0, read(ends[0], &bytes, bytes.count))
    close(ends[0])
    _ = write(2, bytes, count)
    return (result, String(decoding: bytes[..<count], as: UTF8.self))
}

/// Explains a failed mount by a missing prerequisite, or else by the output of libfuse.
func reasonNotToMount(on path: String, _ said: String) -> String {
    if access("/dev/fuse", F_OK) != 0 {
        return "there is no /dev/fuse: `modprobe fuse`, or give the container that device"
    }
    let device = open("/dev/fuse", O_RDWR | O_CLOEXEC)
    guard device >= 0 else {
        let reason = String(cString: strerror(errno))
        return geteuid() == 0
            ? "/dev/fuse: \(reason): the container needs the right to use that device"
            : "/dev/fuse: \(reason): `chmod 666 /dev/fuse` lets ordinary users mount"
    }
    close(device)
    let programs = ["/bin/fusermount3", "/usr/bin/fusermount3"]
    if geteuid() != 0, programs.allSatisfy({ (path: String) in access(path, X_OK) != 0 }) {
        return "only root can mount without fusermount3: install the package fuse3"
    }
    let last = said.split(separator: "\n").last.map(String.init) ?? "libfuse gives no reason"
    return "cannot mount on \(path): \(last)"
}
