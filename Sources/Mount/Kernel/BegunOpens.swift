// Files that a lookup has opened for a caller in `open`, until the kernel sends OPEN (K28).
//
// The call can fail between the two requests, for example in the permission check. A later open by
// handle or through /proc has no lookup, and must not receive that file. A request therefore
// matches only if its thread, its user and the registers of its system call are the same, and only
// while the kernel could still cache the lookup's attributes.

import Base
import Client
import Glibc
import Platform
import Synchronization

final class BegunOpens: Sendable {
    private struct Open {
        let file: OpenFile
        let call: SystemCall?
        let user: UInt32
        let end: Instant
    }
    private let fileSystem: FileSystem
    private let term: Interval
    private let opens = Mutex<[pid_t: Open]>([:])

    init(_ fileSystem: FileSystem, term: Interval) {
        (self.fileSystem, self.term) = (fileSystem, term)
    }

    /// Records the file that a lookup has opened, if any. Each lookup ends its thread's last open.
    func replace(with file: OpenFile?, in call: SystemCall?, _ request: FuseRequest) {
        let new = file.map {
            Open(file: $0, call: call, user: request.statedUser, end: BootClock.now() + term)
        }
        let thread = request.thread
        if let old = opens.withLock({ exchange(&$0[thread], with: new) }) {
            fileSystem.release(old.file)
        }
    }

    /// The attributes for the permission check between the lookup and OPEN.
    func attributes(of inode: InodeID, for request: FuseRequest) -> Attributes? {
        let thread = request.thread
        guard let open = opens.withLock({ $0[thread] }), matches(open, inode, request) else {
            return nil
        }
        return fileSystem.attributes(of: open.file)
    }

    func take(_ inode: InodeID, for request: FuseRequest) -> OpenFile? {
        let thread = request.thread
        guard let open = opens.withLock({ $0.removeValue(forKey: thread) }) else { return nil }
        if matches(open, inode, request) { return open.file }
        fileSystem.release(open.file)
        return nil
    }

    private func matches(_ open: Open, _ inode: InodeID, _ request: FuseRequest) -> Bool {
        open.file.inode == inode && open.user == request.statedUser
            && BootClock.now() < open.end && open.call == SystemCall(of: request.thread)
    }

    /// Closes the files of calls that have failed.
    func expire() {
        let now = BootClock.now()
        let files = opens.withLock { opens in
            let threads = opens.filter { $0.value.end <= now }.keys.sorted()
            return threads.compactMap { opens.removeValue(forKey: $0)?.file }
        }
        files.forEach(fileSystem.release)
    }
}
