// Spreads the events of chunk servers over several turns. Thousands of disks may report at the same
// moment, and neither clients nor the other masters should wait for all of them.
//
// Invariant: the events of chunk servers keep their order, so no report overtakes a disconnection.

import DequeModule
import Node
import Wire

struct ServerInbox: Sendable {
    private static let eventsPerTurn = 256
    /// The maximum number of deferred events. Any excess is handled at once, which slows senders.
    private static let capacity = 8_192

    private var deferred = Deque<NodeEvent>()

    var isEmpty: Bool { deferred.isEmpty }

    /// Returns the events that this turn handles, and keeps the others.
    mutating func admit(_ events: [NodeEvent]) -> [NodeEvent] {
        if deferred.isEmpty, events.count(where: \.isOfServer) <= Self.eventsPerTurn {
            return events
        }
        var admitted: [NodeEvent] = []
        for event in events {
            if event.isOfServer { deferred.append(event) } else { admitted.append(event) }
        }
        let count = min(deferred.count, max(Self.eventsPerTurn, deferred.count - Self.capacity))
        admitted += deferred.prefix(count)
        deferred.removeFirst(count)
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
}
