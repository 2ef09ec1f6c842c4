// Sends the due messages of a ledger, each on its own thread, and records their results.

import Base
import Logging
import MartletAdmin
import Platform

struct Outbox {
    private final class Results: Sendable {
        let finished = Locked<[(bulletin: Bulletin, failure: String?)]>([])
    }

    var ledger: MessageLedger
    /// The receivers whose message is on its way.
    private var sending: Set<UInt32> = []
    private let results = Results()

    init(_ ledger: MessageLedger) { self.ledger = ledger }

    var isSending: Bool { !sending.isEmpty }

    /// Returns true if a delivery has failed since the last call.
    @discardableResult mutating func collect(host: String, _ logger: Logger) -> Bool {
        let finished = results.finished.withLock { exchange(&$0, with: []) }
        for (bulletin, failure) in finished {
            sending.remove(bulletin.receiver.number)
            ledger.finish(bulletin, failure: failure, host: host, now: WallClock.now())
            if let failure {
                logger.warning("a message to \(bulletin.receiver.label) has failed: \(failure)")
            } else {
                logger.info("sent a message to \(bulletin.receiver.label)")
            }
        }
        return finished.contains { $0.failure != nil }
    }

    mutating func send(to receivers: [Receiver], of cell: CellID, host: String) {
        for receiver in receivers where !sending.contains(receiver.number) {
            guard let bulletin = ledger.bulletin(for: receiver, now: WallClock.now()) else {
                continue
            }
            sending.insert(receiver.number)
            NamedThread.detach("delivery") { [results] in
                let failure = Courier.deliver(bulletin, of: cell, from: host)
                results.finished.withLock { $0.append((bulletin, failure)) }
            }
        }
    }
}
