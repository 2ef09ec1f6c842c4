// Makes the kernel take a smaller size of a file (K24). No notification can do that, so the mount
// calls `statx` on the file itself.
//
// Invariant: the caller never waits for its own mount. Another thread makes the calls that send
// requests, and the caller only reads the kernel's cached size, for a limited time.

import Base
import CFuse
import Glibc
import Platform

struct SizeRefresh: Sendable {
    private static let poll = Interval(nanoseconds: 200_000)

    let point: MountPoint
    /// `major:minor` of this mount. Another one may have taken the mount point.
    let device: String?

    /// Returns whether the kernel's size has become `size`. It has not if the process lacks
    /// CAP_DAC_READ_SEARCH, or if the mount point has moved. `mayBlock` runs the helper's work.
    func refresh(
        _ inode: InodeID, to size: UInt64, mayBlock: @escaping @Sendable (() -> Void) -> Void
    ) -> Bool {
        guard let device, point.entry?.device == device else { return false }
        let end = BootClock.now() + Limits.lockPark
        let opened = Monitor<Descriptor??>(nil)
        let helper = try? NamedThread(starting: "size") { [point] in
            mayBlock {
                let file = Self.open(inode, below: point)
                opened.update { $0 = .some(file) }
                // An invalidation can void the reply. A call that does shrink the file returns only
                // once the reads of its last pages are answered.
                while let file, file.size(as: inode) != size, BootClock.now() < end {
                    _ = file.size(as: inode, isFresh: true)
                    BootClock.sleep(Self.poll)
                }
            }
        }
        helper?.detach()
        guard helper != nil, case let file?? = opened.wait(atMost: Limits.lockPark, { $0 }) else {
            return false
        }
        while file.size(as: inode) != size {
            guard BootClock.now() < end else { return false }
            BootClock.sleep(Self.poll)
        }
        return true
    }

    private static func open(_ inode: InodeID, below point: MountPoint) -> Descriptor? {
        let flags = O_RDONLY | O_DIRECTORY | O_CLOEXEC
        guard let root = try? Descriptor(Glibc.open(point.path, flags), from: "open") else {
            return nil
        }
        defer { withExtendedLifetime(root) {} }
        return try? Descriptor(martlet_open_node(root.number, inode.rawValue), from: "open")
    }
}

extension Descriptor {
    /// The size of a file on a FUSE mount. Only a fresh one takes a request.
    func size(as inode: InodeID, isFresh: Bool = false) -> UInt64? {
        withExtendedLifetime(self) {
            UInt64(exactly: martlet_size(number, inode.rawValue, isFresh))
        }
    }
}
