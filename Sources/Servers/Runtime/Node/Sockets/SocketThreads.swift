// The threads that run the accepted connections of a master on a large host, as its loop sees them
// (decision 0069). `LinkGroup` is their own side.
//
// Invariant: orders leave only at the end of a turn. A server that has halted or stopped has no
// further turn, so its threads get no further orders.

import Base
import Logging
import NIOCore
import Platform
import Transport
import Wire

/// How many socket threads a server has, and which connections they get.
package struct SocketThreadPolicy: Sendable {
    package static let most = 4
    package static let none = SocketThreadPolicy(forcing: 0)
    /// A thread adds two wake-ups to a lone request, so the loop keeps the first connections.
    private static let firstConnections: UInt64 = 32

    package let threads: Int
    private let isForced: Bool
    /// Heartbeats must not wait behind clients. The address is only a hint, and a thread can serve
    /// any role.
    private var masterHosts: Set<String> = []

    /// One thread for every four cores, and none below eight.
    package init(cores: Int) {
        (threads, isForced) = (cores < 8 ? 0 : min(cores / 4, Self.most), false)
    }
    /// For tests: the threads get every accepted connection.
    package init(forcing threads: Int) { (self.threads, isForced) = (threads, true) }

    package mutating func noteMaster(on host: String) { masterHosts.insert(host) }

    /// Whether a thread gets a connection from `host` while `open` others are open.
    package func moves(from host: String, open: UInt64) -> Bool {
        threads > 0 && (isForced || open >= Self.firstConnections && !masterHosts.contains(host))
    }
}

/// One thread, with the orders of the current turn. Only the server's loop uses it.
final class SocketThread {
    enum Event {
        case proven(ProvenPeer)
        case frame(Frame)
        case closed(TransportError)
    }

    let loops: EventLoops
    let group: LinkGroup
    @exclusivity(unchecked) private var links: [ConnectionID: RemoteLink] = [:]
    private var events: [LinkGroup.Event] = []
    @exclusivity(unchecked) private var orders: LinkGroup.Orders = []
    private var isStalled = false

    init(number: Int) throws(ThreadError) {
        loops = try EventLoops(starting: "sockets-\(number)")
        group = LinkGroup(on: loops.next())
    }

    func order(_ order: LinkGroup.Order, for link: ConnectionID) { orders.append((link, order)) }

    func takeEvents(_ handle: (RemoteLink, Event) -> Void) {
        group.mailbox.move(to: &events)
        guard !events.isEmpty else { return }
        let now = NIODeadline.now()
        for event in events {
            switch event {
            case .frame(let id, let frame):
                guard let link = links[id], link.isOpen else { break }
                link.lastRead = now
                handle(link, .frame(frame))
            case .sent(let id, let count): links[id]?.unsentBytes -= count
            case .proven(let id, let peer, let name):
                let link = RemoteLink(id, name: name, on: self)
                links[id] = link
                handle(link, .proven(peer))
            case .closed(let id, let error, let name):
                let link = links.removeValue(forKey: id) ?? RemoteLink(id, name: name, on: self)
                link.noteClosed()
                handle(link, .closed(error))
            case .stalled: isStalled = true
            }
        }
        events.removeAll(keepingCapacity: true)
    }

    func submit() {
        guard !orders.isEmpty || isStalled else { return }
        let (batch, resumes) = (exchange(&orders, with: []), exchange(&isStalled, with: false))
        orders.reserveCapacity(batch.count)
        group.eventLoop.execute { [group] in
            group.carryOut(batch)
            if resumes { group.resume() }
        }
    }

    /// Submits the last orders. The links refer to this object, so it must release them.
    func stop() {
        submit()
        links = [:]
    }
}

/// Only the server's loop uses it, apart from `open` and `shutDown`.
final class SocketThreads {
    private var policy: SocketThreadPolicy
    private let threads: [SocketThread]
    private var accepted = 0

    init(_ policy: SocketThreadPolicy, logger: Logger) {
        self.policy = policy
        threads = (0..<policy.threads).compactMap { index in
            do throws(ThreadError) {
                return try SocketThread(number: index + 1)
            } catch {
                logger.warning("serving with fewer socket threads: \(error)")
                return nil
            }
        }
    }

    /// `wake` must cause a turn.
    func open(_ wake: @escaping @Sendable () -> Void) {
        for thread in threads { thread.group.mailbox.open(wake) }
    }

    /// Keeps further connections from a master's host on the server's loop.
    func exempt(_ host: String) { policy.noteMaster(on: host) }

    /// The thread for a new connection; nil for the server's loop.
    func home(for host: String, open: UInt64) -> LinkHome? {
        guard !threads.isEmpty, policy.moves(from: host, open: open) else { return nil }
        accepted += 1
        let group = threads[accepted % threads.count].group
        return LinkHome(group.eventLoop, owner: group)
    }

    func takeEvents(_ handle: (RemoteLink, SocketThread.Event) -> Void) {
        // A small cell on a large host must not pay for the locks of unused threads.
        guard accepted > 0 else { return }
        for thread in threads { thread.takeEvents(handle) }
    }
    func submit() { for thread in threads { thread.submit() } }

    /// `LoopLoad.sustainedPercent` of the busiest thread.
    var busyPercent: UInt8 { threads.map { $0.group.busy.withLock { $0.percent } }.max() ?? 0 }

    var measures: [Measure] {
        threads.enumerated().map { index, thread in
            let time = thread.group.busy.withLock { $0.time }
            return Measure(.socketBusyTime, time: time, MeasureLabel("thread", "\(index + 1)"))
        }
    }

    func stop() { for thread in threads { thread.stop() } }
    /// Blocks, so it must not be called on an event loop.
    func shutDown() { for thread in threads { thread.loops.shutDown() } }
}
