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
    let data: DataPath

    /// Errors: noSpace, interrupted, timedOut.
    func acquire(_ bytes: Int, _ deadline: Deadline) throws(FileError) {
        let end = BootClock.now() + Self.patience
        while true {
            let statuses = try ask(bytes, deadline)
            if statuses == [.done] { return }
            try release(deadline)
            guard statuses.subtracting([.done]) == [.busy], BootClock.now() < end else {
                throw .noSpace
            }
            try deadline.pause(Self.pause.jittered)
        }
    }

    /// A disk that misses the release lets the claim expire.
    func release(_ deadline: Deadline) throws(FileError) { _ = try ask(0, deadline) }

    /// Returns the answers of the members; nil stands for one that gave none.
    private func ask(_ bytes: Int, _ deadline: Deadline) throws(FileError) -> Set<ChunkStatus?> {
        let members = data.routes.view(of: target.set)?.locations ?? []
        let request = ReserveRequest(chunk: target.chunk, bytes: UInt32(clamping: bytes)).frame()
        let calls = members.map { ReplicaCall(request, to: $0, isMeasured: false) }
        let replies = try data.pool.write(calls, BlockSource.fetchTimeouts, until: deadline)
        return Set(replies.map { $0?.status })
    }
}
