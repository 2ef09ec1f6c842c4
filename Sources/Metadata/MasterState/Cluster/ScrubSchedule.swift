// The scrub orders that operators gave, for the whole cell and for single servers (C18).

package import Base

package struct ScrubSchedule: Sendable {
    private struct ServerScrub: Sendable {
        var server: ServerID
        var order: ScrubOrder
    }
    /// The order for every server that has none of its own.
    private var scrub = ScrubOrder()
    /// In ascending order of servers.
    private var scrubs: [ServerScrub] = []
    private(set) var lastRun: UInt64

    init(lastRun: UInt64 = 0) { self.lastRun = lastRun }

    package func order(of server: ServerID) -> ScrubOrder {
        scrubs.first { $0.server == server }?.order ?? scrub
    }

    /// Starts or pauses the scrub of one server, or of all if `server` is nil.
    mutating func set(_ server: ServerID?, isPaused: Bool, in cluster: ClusterMap) throws(Refusal) {
        lastRun += 1
        let run = lastRun
        func change(_ order: inout ScrubOrder) {
            if isPaused { order.isPaused = true } else { order.start(asRun: run) }
        }
        guard let server else {
            change(&scrub)
            for index in scrubs.indices { change(&scrubs[index].order) }
            return
        }
        try cluster.require(server)
        var own = ServerScrub(server: server, order: order(of: server))
        change(&own.order)
        scrubs.removeAll { $0.server == server }
        let place = scrubs.firstIndex { $0.server > server } ?? scrubs.count
        scrubs.insert(own, at: place)
    }

    mutating func remove(_ server: ServerID) { scrubs.removeAll { $0.server == server } }
    mutating func skipIdentifiers() { lastRun += Limits.loadedIDs }

    func encode(into writer: inout ByteWriter) {
        scrub.encode(into: &writer)
        writer.writeList(scrubs) { writer, own in
            writer.write(own.server)
            own.order.encode(into: &writer)
        }
    }
    mutating func read(_ reader: inout ByteReader) throws(DecodeError) {
        scrub = try ScrubOrder(from: &reader)
        scrubs = try reader.readList(bound: 4_096) { (reader) throws(DecodeError) in
            ServerScrub(server: try reader.read(), order: try ScrubOrder(from: &reader))
        }
    }
}
