// The attributes that shared directories had right after this client's changes in them. The kernel
// discards its own copy with each change, and needs a new one for its next permission check.

import Base
import Platform

final class ChangedDirectories: Sendable {
    private static let capacity = 256
    private let known = Locked<[InodeID: (attributes: Attributes, at: Instant)]>([:])

    /// Applies the reply to a change. `parent` is nil if the reply has none, or did not come.
    func record(_ change: Change, parent: Attributes?) {
        let now = BootClock.now()
        known.withLock { known in
            switch change {
            case .create, .link, .unlink: if parent == nil { known = [:] }
            case .extend, .allocate, .reallocate, .truncate, .lock, .unlock: break
            default: known = [:]
            }
            guard let parent else { return }
            if known.count >= Self.capacity { known = [:] }
            known[parent.inode] = (parent, now)
        }
    }
    /// The masters have returned a directory's attributes in another reply.
    func update(_ directory: Attributes) {
        guard directory.kind == .directory else { return }
        let now = BootClock.now()
        known.withLock { known in
            guard let old = known[directory.inode], directory.changed >= old.attributes.changed
            else { return }
            known[directory.inode] = (directory, now)
        }
    }

    func find(_ directory: InodeID, maxAge: Interval) -> Attributes? {
        guard let (attributes, time) = known.withLock({ $0[directory] }) else { return nil }
        return BootClock.now() - time < maxAge ? attributes : nil
    }
}
