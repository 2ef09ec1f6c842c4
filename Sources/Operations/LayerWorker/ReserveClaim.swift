// The claim of one merge on the reserves of all disks of its target (C20).
//
// Invariant: a worker holds no claim while it waits for one, so workers cannot deadlock.

import Base
import ClientData
import ClientSessions
import Platform
import Wire

struct ReserveClaim {
    /// Earlier merges return their space when their old layers are deleted.
    private static let patience = Interval.seconds(25)
    private static let pause = Interval.milliseconds(500)

    let target: ChunkLayer
    let layers: Layers

    /// Errors: noSpace, interrupted, timedOut.
    func acquire(_ bytes: Int, _ deadline: Deadline) throws(FileError) {
        let end = BootClock.now() + Self.patience
        while true {
            let statuses = try layers.reserve(bytes, for: target, deadline)
            if statuses == [.done] { return }
            try release(deadline)
            guard statuses.subtracting([.done]) == [.busy], BootClock.now() < end else {
                throw .noSpace
            }
            try deadline.pause(Self.pause.jittered)
        }
    }

    /// A disk that misses the release lets the claim expire.
    func release(_ deadline: Deadline) throws(FileError) {
        _ = try layers.reserve(0, for: target, deadline)
    }
}
