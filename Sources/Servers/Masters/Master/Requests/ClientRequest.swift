// The types that represent a client request from its arrival to its reply.

import Base
import Consensus
import MasterState
import Supervisor
import Wire

/// The destination of a reply.
struct ReplyAddress: Hashable, Sendable {
    var peer: Peer
    /// The request number of the frame.
    var request: UInt64
    /// The number of the client key, or 0 for the cell key.
    var key: UInt64 = 0
}

struct ClientRequest: Sendable {
    var address: ReplyAddress
    var message: MetadataRequest
    /// When the request stops waiting for conflicting clients; nil until it is first parked.
    var parkedUntil: Instant?
    /// Whether the leader vouches for the change (S19).
    var isVouched = false

    var session: SessionID { message.session }
    var tenant: Tenant { Tenant(key: address.key, client: session.rawValue) }

    /// Whether this request is an attempt at the given change.
    func isChange(_ number: RequestNumber, of session: SessionID) -> Bool {
        guard case .change = message.body else { return false }
        return message.session == session && message.number == number
    }
}

/// A change that has not been proposed yet.
struct QueuedChange: Sendable {
    var request: ClientRequest
    var change: Change
    /// Whether `LockQueue` has already released the change for proposal.
    var isServed = false

    var address: ReplyAddress { request.address }
    var session: SessionID { request.session }

    /// Whether the change can no longer execute, because it is a duplicate or its session ended.
    func isSettled(_ context: MasterContext) -> Bool {
        context.metadata.sessions.isSettled(session, request.message.number)
    }
}

/// A query that waits for its read index.
struct QueuedQuery: Sendable {
    var request: ClientRequest
    let query: MetadataQuery
    /// The tag of a proposed log entry that must be applied before the query is answered.
    var awaitedEntry = PaxosTag(rawValue: 0)
    /// Whether the client key was unknown on arrival. If so, the client is refused or must retry.
    var hasUnknownKey = false
    /// The directories whose leases the reply grants.
    var leases: [InodeID] = []
    /// The file whose open was registered when the query arrived.
    var openedFile: InodeID?

    var address: ReplyAddress { request.address }
    var session: SessionID { request.session }
}

/// The handling of a request that cannot proceed: an immediate reply, or a wait for a conflict.
indirect enum Hold {
    case reply(MetadataReply)
    case park(Conflict)

    static func refuse(_ outcome: Outcome) -> Hold { .reply(.outcome(outcome)) }
}

extension MasterContext {
    mutating func reply(_ outcome: Outcome, to address: ReplyAddress) {
        reply(.outcome(outcome), to: address)
    }

    mutating func reply(_ reply: MetadataReply, to address: ReplyAddress) {
        _ = send(reply, to: address)
    }

    /// Replies, and returns the size of the reply in bytes.
    mutating func send(_ reply: MetadataReply, to address: ReplyAddress) -> Int {
        var frame = reply.frame(request: address.request)
        if frame.head.count > Limits.frameHead {
            report(
                "a reply to \(address.peer) has \(frame.head.count) bytes, which exceeds a frame",
                isAlarm: true)
            frame = MetadataReply.outcome(.failed(.io)).frame(request: address.request)
        }
        send(address.peer, frame)
        return frame.head.count
    }
}
