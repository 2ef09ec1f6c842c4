// Spreads a burst of events over several turns, so that it does not delay heartbeats (M24).
// Thousands of disks may report at the same moment, and clients may send more requests than one
// turn can even refuse.
//
// Invariants:
//  1. The events of chunk servers keep their order, so no report overtakes a disconnection.
//  2. The events of one client connection keep their order. Connections are served in rotation.

import Base
import Node
import Wire

struct Inbox: Sendable {
    private struct Backlog: Sendable {
        let eventsPerTurn: Int
        /// Any excess over this number of events is handled at once, which slows the senders.
        let capacity: Int
        var events = FairQueue<NodeEvent>()

        mutating func release(to admitted: inout [NodeEvent]) {
            for _ in 0..<max(eventsPerTurn, events.count - capacity) {
                guard let event = events.popFirst() else { return }
                admitted.append(event)
            }
        }
    }

    private var servers = Backlog(eventsPerTurn: 256, capacity: 8_192)
    private var clients: Backlog

    /// A refusal costs a fraction of an answer, so a turn takes more requests than it can answer.
    init(queriesPerTurn: Int) {
        clients = Backlog(eventsPerTurn: 8 * queriesPerTurn, capacity: 1 << 19)
    }

    var isEmpty: Bool { servers.events.isEmpty && clients.events.isEmpty }

    /// Returns the events that this turn handles, and keeps the others.
    mutating func admit(_ events: [NodeEvent]) -> [NodeEvent] {
        if isEmpty, events.count <= clients.eventsPerTurn,
            events.count(where: \.isOfServer) <= servers.eventsPerTurn
        {
            return events
        }
        var admitted: [NodeEvent] = []
        for event in events {
            if event.isOfServer {
                servers.events.append(event, of: Tenant(key: 0))
            } else if let connection = event.client {
                clients.events.append(event, of: Tenant(key: 0, client: connection.rawValue))
            } else {
                admitted.append(event)
            }
        }
        clients.release(to: &admitted)
        servers.release(to: &admitted)
        return admitted
    }
}

extension NodeEvent {
    fileprivate var isOfServer: Bool {
        switch self {
        case .frame(.server, _), .connected(.server, _), .disconnected(.server): true
        default: false
        }
    }

    fileprivate var client: ConnectionID? {
        switch self {
        case .frame(.client(let connection), _), .connected(.client(let connection), _): connection
        case .clientKey(let connection, _), .disconnected(.client(let connection)): connection
        default: nil
        }
    }
}
