// Why a mount could not be made, in one line with what helps. libfuse returns -1; its reason, or
// that of fusermount3, goes to standard error only.

import Glibc

/// Runs `body` and returns what is written to standard error meanwhile, also by its children. It is
/// written there afterwards.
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
    // What a pipe holds.
    var bytes = [UInt8](repeating: 0, count: 64 << 10)
    let count = max(0, read(ends[0], &bytes, bytes.count))
    close(ends[0])
    _ = write(2, bytes, count)
    return (result, String(decoding: bytes[..<count], as: UTF8.self))
}

/// The reason why libfuse can't mount, by what is missing here, or else by what it said.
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
