// A connection as a server's loop sees it: its own `Link`, or one that a socket thread runs.

import Base
import NIOCore
import Transport
import Wire

/// `Link` documents the members.
protocol NodeLink: AnyObject {
    var name: String { get }
    var remoteHost: String { get }
    var peer: ProvenPeer? { get }
    var tag: ConnectionID { get set }
    var isOpen: Bool { get }
    var isPaused: Bool { get }
    var unsentBytes: Int { get }
    var lastRead: NIODeadline { get }

    func send(_ frame: Frame)
    func expectFlush() -> Bool
    func flush()
    func pause(_ isPaused: Bool)
    func delayAcknowledgements()
    func closeIfKeyRetired() -> Bool
    func refuse(_ refusal: Refused)
    func close(because error: TransportError)
}

extension Link: NodeLink {}

/// Stands for a link of a socket thread, and turns calls into orders. Only the server's loop uses
/// it.
final class RemoteLink: NodeLink {
    let name: String
    var remoteHost: String { peer?.host ?? "" }
    private(set) var peer: ProvenPeer?
    @exclusivity(unchecked) var tag = ConnectionID(rawValue: 0)
    @exclusivity(unchecked) private(set) var isOpen = false
    @exclusivity(unchecked) private(set) var isPaused = false
    /// This includes the frames in orders that the thread has not carried out yet.
    @exclusivity(unchecked) var unsentBytes = 0
    @exclusivity(unchecked) var lastRead = NIODeadline.now()

    private let id: ConnectionID
    private let thread: SocketThread

    init(_ id: ConnectionID, name: String, on thread: SocketThread) {
        (self.id, self.name, self.thread) = (id, name, thread)
    }

    /// Returns whether the link is open now.
    func decide(on caller: ProvenPeer, refusal: Refused?) -> Bool {
        thread.order(.decide(refusal), for: id)
        if refusal == nil { (peer, isOpen) = (caller, true) }
        return isOpen
    }
    func noteClosed() { isOpen = false }

    func send(_ frame: Frame) {
        guard isOpen else { return }
        if frame.sizeProblem == nil { unsentBytes += Frame.headerSize + frame.bodyLength }
        thread.order(.send(frame), for: id)
    }
    /// The thread flushes its links after each batch of orders.
    func expectFlush() -> Bool { false }
    func flush() {}
    /// The thread does this by itself.
    func delayAcknowledgements() {}

    func pause(_ isPaused: Bool) {
        guard exchange(&self.isPaused, with: isPaused) != isPaused else { return }
        thread.order(.pause(isPaused), for: id)
    }
    /// Only the thread knows the key, so the link counts as open until it reports the close.
    func closeIfKeyRetired() -> Bool {
        thread.order(.checkKey, for: id)
        return false
    }
    func refuse(_ refusal: Refused) {
        isOpen = false
        thread.order(.refuse(refusal), for: id)
    }
    func close(because error: TransportError) {
        isOpen = false
        thread.order(.close(error), for: id)
    }
}
