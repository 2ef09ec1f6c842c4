// How a server says that it is overloaded (S10), before it looks at a request.

import Base

extension Frame {
    /// The answer to this request of a client: ask again, a little later. Nil where the frame is
    /// none.
    package var busy: Frame? {
        switch kind {
        case .metadataRequest, .relayRequest: MetadataReply.outcome(.retry).frame(request: request)
        case .writeRequest, .copyRequest, .fillRequest, .overlayWrite, .reserveRequest:
            WriteReply(status: .busy, epoch: .none, number: .none).frame(request: request)
        case .readRequest, .pageRequest:
            ReadReply(
                status: .busy, epoch: .none, number: .none, blocks: 0, isLast: true, pieces: []
            ).frame(request: request)
        case .archiveQuery: ArchiveReply.refused(.busy).frame(request: request)
        // The probe has passed, and an overloaded server must not count as unreachable.
        case .pathProbe: PathProbe(.passed, server: ServerID(rawValue: 0)).frame(request: request)
        default: nil
        }
    }
}
