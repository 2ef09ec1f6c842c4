// Tells the chunk servers whose write permits are void (V24). A notice precedes all orders, so a
// server has it before it becomes a primary. Each notice continues the previous one to its server.

import Base
import DequeModule
import Wire

struct PermitNotices: Sendable {
    private struct Recipient: Sendable {
        /// The barrier of the last notice, and the one for which the leader needs a receipt.
        var sent = Timestamp.zero
        var awaited = Timestamp.zero
        var partialReceipt: PartialReceipt?
    }

    /// All write permits up to this time are void, and every server must confirm that.
    private var horizon = Timestamp.zero
    /// The sessions whose permits were voided after `start`, oldest first.
    private var voided = Deque<(session: SessionID, time: Timestamp)>()
    private var start = Timestamp.zero
    private var recipients: [ServerID: Recipient] = [:]

    mutating func voidAll(through time: Timestamp) { (horizon, start, voided) = (time, time, []) }

    mutating func void(_ sessions: [SessionID], through time: Timestamp) {
        for session in sessions { voided.append((session, time)) }
        while voided.count > PermitNotice.listLength { start = voided.removeFirst().time }
    }

    /// Requests a receipt with the next notices. Returns false if it is already requested.
    mutating func requestReceipt(from server: ServerID, for time: Timestamp) -> Bool {
        guard time > recipients[server]?.awaited ?? .zero else { return false }
        recipients[server, default: Recipient()].awaited = time
        return true
    }

    func partialReceipt(of server: ServerID) -> PartialReceipt? {
        recipients[server]?.partialReceipt
    }
    /// Returns true if the receipt is new.
    mutating func record(_ receipt: PartialReceipt, of server: ServerID) -> Bool {
        exchange(&recipients[server, default: Recipient()].partialReceipt, with: receipt) != receipt
    }

    /// The next notice to a server.
    mutating func next(to server: ServerID, receipt: VolumeReceipt, fences: UInt64) -> Frame {
        let (recipient, last) = (recipients[server] ?? Recipient(), voided.last?.time ?? start)
        recipients[server, default: Recipient()].sent = last
        let wantsReceipt =
            receipt.fences != fences || receipt.lastBarrier < max(horizon, recipient.awaited)
        let previous = max(recipient.sent, start)
        let sessions = voided.reversed().prefix { $0.time > previous }.map { $0.session }
        return PermitNotice(
            previous: previous, lastBarrier: last, sessions: sessions, wantsReceipt: wantsReceipt
        ).frame()
    }
}
