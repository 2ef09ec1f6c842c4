// The disks that did not answer during a comparison of replicas. Later blocks skip them, so a
// server that is down delays `verify` once, and not at every block.

import Base
import ClientSessions
import Platform

final class SilentDisks: Sendable {
    private let disks = Locked<Set<DiskID>>([])

    /// A silent disk is asked again once it appears healthy.
    func isSkipped(_ location: DiskLocation, _ routes: SetRoutes) -> Bool {
        disks.withLock { $0.contains(location.disk) } && !routes.isHealthy(location)
    }

    /// The block without the copies that are unavailable because their disks are silent.
    func omit(from block: BlockCopies) -> BlockCopies {
        var rest = block
        disks.withLock { disks in
            rest.copies.removeAll { $0.content == .unavailable && disks.contains($0.disk) }
        }
        return rest
    }

    /// Records the final result of a block.
    func note(_ block: BlockCopies) {
        disks.withLock { disks in
            for copy in block.copies {
                if copy.content == .unavailable {
                    disks.insert(copy.disk)
                } else {
                    disks.remove(copy.disk)
                }
            }
        }
    }
}
