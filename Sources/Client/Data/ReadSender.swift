// Sends one read request to one disk, and collects the frames of its reply.

import Base
import ClientPure
import ClientSessions
import Platform
import Transport
import Wire

struct ReadSender: Sendable {
    typealias Completion = @Sendable (Result<[ReadReply], TransportError>) -> Void

    let routes: SetRoutes
    let pool: ConnectionPool

    /// With `pages`, the disk may omit the rest of the block. Unless the request `isUrgent`, it
    /// leaves with the next one to that server. `completion` runs on any thread.
    func start(
        _ request: ReadRequest, pages: Range<Int>? = nil, at replica: DiskLocation,
        _ timeouts: RequestTimeouts = BlockSource.fetchTimeouts, isUrgent: Bool = true,
        completion: @escaping Completion
    ) {
        let frame = pages.map { PageRequest(read: request, pages: $0).frame() } ?? request.frame()
        let received = Monitor<[Frame]>([])
        pool.start(
            frame, to: replica, for: .reading, timeouts, isMeasured: request.count > 0,
            isUrgent: isUrgent
        ) { [routes] result in
            switch result {
            case .failure(let error):
                if error == .timedOut, request.count > 0 { routes.suspect(replica.disk, true) }
                completion(.failure(error))
            case .success(let frame):
                let frames = received.withLock { frames in
                    frames.append(frame)
                    return frames
                }
                if ReadReply.isLast(frame) { completion(.success(Self.decode(frames))) }
            }
        }
    }

    /// Returns no replies if one frame is malformed.
    static func decode(_ frames: [Frame]) -> [ReadReply] {
        let replies = frames.compactMap { try? ReadReply($0) }
        return replies.count == frames.count ? replies : []
    }
}
