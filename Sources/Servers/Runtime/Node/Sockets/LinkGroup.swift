// The links of one socket thread. The thread does their system calls, TLS, handshakes and framing.
// It reports their events to the server's loop after each poll, and gets orders after each turn.
//
// Invariants:
//  1. The events of a link keep their order, and `closed` is the last. Its orders keep their order
//     too, and are dropped once it has closed.
//  2. The server's loop decides on every caller, so keys, identities and limits have one judge.
//  3. The events that await the loop are bounded (S10). At the bound, the group stops reading from
//     clients until the loop's next turn. It stops reading from servers only at four times the
//     bound, so that a flood of clients does not delay their reports.

import Base
import NIOCore
import Platform
import Transport
import Wire

/// Only its own event loop accesses the variables.
final class LinkGroup: LinkOwner, @unchecked Sendable {
    enum Event: Sendable {
        case frame(ConnectionID, Frame)
        /// So many bytes have reached the kernel.
        case sent(ConnectionID, Int)
        indirect case proven(ConnectionID, ProvenPeer, name: String)
        indirect case closed(ConnectionID, TransportError, name: String)
        /// The group has stopped reading, and waits for `resume`.
        case stalled
    }
    enum Order: Sendable {
        case send(Frame)
        case pause(Bool)
        case checkKey
        indirect case decide(Refused?)
        indirect case refuse(Refused)
        indirect case close(TransportError)
    }
    typealias Orders = [(link: ConnectionID, order: Order)]

    private struct Member {
        let link: Link
        let isClient: Bool
        /// The server's loop has paused the link.
        var isHeld = false
    }
    private struct Backlog {
        var events = 0
        var bytes = 0

        /// How many times it has reached the bound. The bound on events is that of the loop's own
        /// links, so a flood still collects in the master's fair queue.
        var level: Int { max(events / NodeLoop.eventsPerPoll, bytes / (16 << 20)) }
    }
    private static let stallLevels = (clients: 1, servers: 4)

    let eventLoop: any EventLoop
    let mailbox = Mailbox<Event>()
    /// The time in which the thread ran or waited for a CPU, and `LoopLoad.sustainedPercent`.
    let busy = Locked((time: Interval.zero, percent: UInt8(0)))

    @exclusivity(unchecked) private var members: [ConnectionID: Member] = [:]
    private var lastID: UInt64 = 0
    @exclusivity(unchecked) private var unposted: [Event] = []
    private var unpostedBytes = 0
    /// The events since the mailbox was last found empty, including the unposted ones.
    private var backlog = Backlog()
    /// The level at which links were last paused; 0 after `resume`.
    private var stallLevel = 0
    private var load = LoopLoad()

    init(on eventLoop: any EventLoop) {
        self.eventLoop = eventLoop
        eventLoop.scheduleRepeatedTask(initialDelay: .seconds(1), delay: .seconds(1)) { [self] _ in
            let time = Measure.threadBusyTime
            load.observe(busy: time, now: BootClock.now())
            busy.withLock { $0 = (time, load.sustainedPercent) }
        }
    }

    // MARK: Orders

    func carryOut(_ orders: Orders) {
        var unflushed: [Link] = []
        for (id, order) in orders {
            guard let member = members[id] else { continue }
            let link = member.link
            switch order {
            case .send(let frame):
                link.send(frame)
                if link.expectFlush() { unflushed.append(link) }
            case .pause(let isHeld):
                members[id]?.isHeld = isHeld
                updatePause(of: id)
            case .checkKey: link.closeIfKeyRetired()
            case .decide(let refusal): link.decide(refusal: refusal)
            case .refuse(let refusal): link.refuse(refusal)
            case .close(let error): link.close(because: error)
            }
        }
        for link in unflushed { link.flush() }
    }

    /// The server's loop has taken a `stalled` event.
    func resume() {
        stallLevel = 0
        // The next poll finds the links in this order, and may not reach the last ones.
        for id in members.keys.shuffled() { updatePause(of: id) }
    }

    private func updatePause(of id: ConnectionID) {
        guard let member = members[id] else { return }
        let level = member.isClient ? Self.stallLevels.clients : Self.stallLevels.servers
        member.link.pause(member.isHeld || stallLevel >= level)
    }

    // MARK: Events

    func admit(_ peer: ProvenPeer, on link: Link) {
        members[identify(link)] = Member(link: link, isClient: peer.identity.role == .client)
        report(.proven(link.tag, peer, name: link.name))
    }

    func linkOpened(_ link: Link) { updatePause(of: link.tag) }

    func linkReceived(_ frame: Frame, on link: Link) {
        if members[link.tag]?.isClient == false { link.delayAcknowledgements() }
        report(.frame(link.tag, frame), bytes: frame.bodyLength)
    }

    func linkSent(_ count: Int, on link: Link) { report(.sent(link.tag, count)) }

    func linkClosed(_ link: Link, because error: TransportError) {
        // The loop only logs a failed handshake, and limits these lines anyway.
        if members.removeValue(forKey: link.tag) == nil, stallLevel > 0 { return }
        report(.closed(link.tag, error, name: link.name))
    }

    private func identify(_ link: Link) -> ConnectionID {
        lastID += 1
        link.tag = ConnectionID(rawValue: lastID)
        return link.tag
    }

    private func report(_ event: Event, bytes: Int = 0) {
        // NIO runs the task when it has read all sockets of the current poll.
        if unposted.isEmpty { eventLoop.execute { self.post() } }
        unposted.append(event)
        unpostedBytes += bytes
        backlog.events += 1
        backlog.bytes += bytes
        if backlog.level > stallLevel { post() }
    }

    private func post() {
        guard !unposted.isEmpty else { return }
        let batch = Backlog(events: unposted.count, bytes: exchange(&unpostedBytes, with: 0))
        if mailbox.add(moving: &unposted) { backlog = batch }
        guard backlog.level > stallLevel else { return }
        stallLevel = backlog.level
        for id in Array(members.keys) { updatePause(of: id) }
        mailbox.add(.stalled)
    }
}
