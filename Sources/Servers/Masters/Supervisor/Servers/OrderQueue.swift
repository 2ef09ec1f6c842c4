// Tracks which chunk servers need orders, and what was last sent to each.

import Base
import DequeModule
import MasterState
import Wire

struct OrderQueue: Sendable {
    /// The orders that one server has received.
    struct History: Sendable {
        /// The number of the server's unanswered report, or 0 if there is none.
        fileprivate(set) var report: UInt64 = 0
        /// The fence version that was last sent to the server. It may not have arrived.
        fileprivate(set) var fences: UInt64 = 0
        /// The last sets in the previous orders. The next page starts after them, so none starves.
        fileprivate(set) var lastConfigured = SetID.none
        fileprivate(set) var lastDiscarded = SetID.none
        /// Whether the server was sent at least `busyOrders` orders and has not reported since.
        fileprivate(set) var isBusy = false
    }
    private static let busyOrders = 64

    var keyLists = KeyListSender()
    private var histories: [ServerID: History] = [:]
    private var answers = Deque<ServerID>()
    private var due = Deque<ServerID>()
    private var owed: Set<ServerID> = []
    private var announcedFences: UInt64 = 0
    /// The primaries that must recover file sizes after a client crash, as of the last round.
    private var endFinders: Set<DiskID> = []

    var hasWork: Bool { !answers.isEmpty || !due.isEmpty }
    func history(of server: ServerID) -> History { histories[server] ?? History() }

    /// Schedules orders for the server without waiting for its next report.
    mutating func owe(_ server: ServerID) {
        if owed.insert(server).inserted { due.append(server) }
    }
    mutating func oweAnswer(to server: ServerID, report: UInt64) {
        answers.append(server)
        histories[server, default: History()].report = report
        histories[server]?.isBusy = false
    }

    mutating func nextAnswer() -> ServerID? {
        while let server = answers.popFirst() {
            if histories[server]?.report != 0 { return server }
        }
        return nil
    }
    mutating func nextOwed() -> ServerID? {
        while let server = due.popFirst() {
            if owed.remove(server) != nil { return server }
        }
        return nil
    }

    /// Records sent orders. `isComplete` means that they include the orders for the server's sets.
    mutating func noteSent(_ orders: ServerOrders, to server: ServerID, isComplete: Bool) {
        if isComplete, !owed.isEmpty { owed.remove(server) }
        var history = history(of: server)
        history.report = 0
        history.fences = orders.fences.version
        history.isBusy = orders.configurations.count + orders.fills.count >= Self.busyOrders
        if let last = orders.configurations.last { history.lastConfigured = last.configuration.set }
        if let last = orders.discards.last { history.lastDiscarded = last.set }
        histories[server] = history
    }

    /// Returns true once for each version of the fence list.
    mutating func announce(fences version: UInt64) -> Bool {
        defer { announcedFences = version }
        return announcedFences != version
    }

    mutating func lose(_ server: ServerID) { keyLists.lose(server) }

    func findsEnds(_ disk: DiskID) -> Bool { !endFinders.isEmpty && endFinders.contains(disk) }

    /// Determines the primaries that must recover the sizes of files that dead clients had written.
    mutating func expectEnds(_ metadata: MasterState) {
        endFinders = []
        _ = metadata.owedEnds(through: .max, limit: ServerOrders.cutsPerPage) { set in
            endFinders.insert(set.configuration.primary)
            return false
        }
    }
}
