// The receivers of the cell's messages, what they have been told, and the declined precautions.

package import Base

package struct NotifyTable: Hashable, Listed {
    /// In ascending order of their numbers.
    package private(set) var receivers: [Receiver] = []
    private var lastNumber: UInt32 = 0
    package private(set) var record = SenderRecord()
    package private(set) var declined: [Precaution] = []

    package static let fields = Fields(
        { Self(receivers: $0, lastNumber: $1, record: $2, declined: $3) },
        Field(\Self.receivers, atMost: Receiver.limit), Field(\Self.lastNumber),
        Field(\Self.record), Field(\Self.declined, atMost: Precaution.allCases.count))

    var isEmpty: Bool { self == NotifyTable() }

    mutating func apply(_ change: NotifyChange, _ events: inout EventLog) throws(Refusal) {
        switch change {
        case .add(let address):
            guard !receivers.contains(where: { $0.address == address }) else { return }
            guard receivers.count < Receiver.limit, lastNumber < .max else {
                throw Refusal(.tooManyReceivers, 0)
            }
            lastNumber += 1
            let receiver = Receiver(number: lastNumber, address: address)
            receivers.append(receiver)
            events.note(.receiverAdded, UInt64(receiver.number), receiver.label)
        case .remove(let name):
            let index = receivers.firstIndex { "\($0.number)" == name || $0.address == name }
            guard let index else { throw Refusal(.unknownReceiver, 0) }
            let receiver = receivers.remove(at: index)
            events.note(.receiverRemoved, UInt64(receiver.number), receiver.label)
        case .test: for index in receivers.indices { receivers[index].tests &+= 1 }
        case .record(let new): record = new
        case .decline(let precaution, let isDeclined):
            declined = Precaution.allCases.filter {
                $0 == precaution ? isDeclined : declined.contains($0)
            }
        }
    }
}
