// Synchronous requests to chunk servers.

import Base
import ClientPure
import ClientSessions
import Platform
import Wire

struct ReplicaCall {
    let frame: Frame
    let location: DiskLocation
    let isMeasured: Bool

    init(_ frame: Frame, to location: DiskLocation, isMeasured: Bool = true) {
        (self.frame, self.location, self.isMeasured) = (frame, location, isMeasured)
    }
}

extension ConnectionPool {
    /// Sends the calls concurrently. Returns the frames of each reply; none if the call failed.
    func call(
        _ calls: [ReplicaCall], for purpose: Purpose, _ timeouts: RequestTimeouts,
        _ deadline: Deadline
    ) throws(FileError) -> [[Frame]] {
        let replies = Monitor((frames: calls.map { _ in [Frame]() }, open: calls.count))
        for (index, call) in calls.enumerated() {
            start(
                call.frame, to: call.location, for: purpose, timeouts, isMeasured: call.isMeasured
            ) { result in
                replies.update { replies in
                    let frame = try? result.get()
                    replies.frames[index] = frame.map { replies.frames[index] + [$0] } ?? []
                    if frame.map(ReadReply.isLast) ?? true { replies.open -= 1 }
                }
            }
        }
        return try replies.wait(deadline) { $0.open == 0 ? $0.frames : nil }
    }

    /// Like `call`, for requests that a `WriteReply` answers. A failed call yields nil.
    func write(
        _ calls: [ReplicaCall],
        _ timeouts: RequestTimeouts = .init(
            silence: Limits.requestTimeout, reply: Limits.requestTimeout),
        until deadline: Deadline
    ) throws(FileError) -> [WriteReply?] {
        try call(calls, for: .writing, timeouts, deadline).map {
            $0.first.flatMap { try? WriteReply($0) }
        }
    }
}

extension ClientSession {
    /// Drops the permits, or ends the session, if a chunk server has refused them.
    func apply(_ status: ChunkStatus?, to chunks: @autoclosure () -> [ChunkID]) {
        if status == .unpermitted { permits.forget(chunks()) }
        if status == .fenced { die() }
    }
}
