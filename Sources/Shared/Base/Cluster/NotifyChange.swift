// The changes of the masters' state about messages and reminders (decision 0080).

package enum NotifyChange: Hashable, Coded {
    /// Adds the receiver with this address, unless it exists.
    case add(String)
    /// Removes the receiver with this number or address.
    case remove(String)
    /// Requests a test message to each receiver.
    case test
    case record(SenderRecord)
    case decline(Precaution, isDeclined: Bool)

    package func encode(into writer: inout ByteWriter) {
        switch self {
        case .add(let address): writer.put(tag: 1, address)
        case .remove(let name): writer.put(tag: 2, name)
        case .test: writer.write(3 as UInt8)
        case .record(let record): writer.put(tag: 4, record)
        case .decline(let precaution, let isDeclined): writer.put(tag: 5, precaution, isDeclined)
        }
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        switch try reader.read(UInt8.self) {
        case 1: self = try .add(reader.readString(bound: Receiver.addressLength))
        case 2: self = try .remove(reader.readString(bound: Receiver.addressLength))
        case 3: self = .test
        case 4: self = try .record(reader.get())
        case 5: self = try .decline(reader.get(), isDeclined: reader.get())
        case let tag: throw .invalid(field: "change of notifications", value: UInt64(tag))
        }
    }
}

/// What `martlet status` asks for in a new cell, until it is done or declined.
package enum Precaution: UInt8, CaseIterable, Coded {
    case snapshots = 1
    case notify = 2
    case keyCopy = 3
}

/// What the sending notifier stores in the masters, for its successor and for `martlet health`.
package struct SenderRecord: Hashable, Listed {
    package static let ledgerLength = 160 << 10

    /// The notifier's ID; 0 before the first record.
    package var sender: UInt64
    package var deliveries: [DeliveryStatus]
    /// The findings that have been told. Only notifiers decode it.
    package var ledger: [UInt8]

    package init(sender: UInt64 = 0, deliveries: [DeliveryStatus] = [], ledger: [UInt8] = []) {
        (self.sender, self.deliveries, self.ledger) = (sender, deliveries, ledger)
    }
    package static let fields = Fields(
        Self.init(sender:deliveries:ledger:), Field(\.sender),
        Field(\.deliveries, atMost: Receiver.limit), Field(\.ledger, atMost: ledgerLength))
}

/// The result of the last attempt to send a message to one receiver.
package struct DeliveryStatus: Hashable, Listed {
    /// The maximum length of `host` and of `failure`, in bytes.
    package static let textLength = 400

    package var receiver: UInt32
    /// The host that made the attempt; empty before the first one.
    package var host: String
    /// Why the attempt failed; nil if it succeeded.
    package var failure: String?
    /// The time of the last success, if there was one.
    package var succeeded: Timestamp?
    /// The value of `Receiver.tests` at the attempt.
    package var tests: UInt32

    package init(
        receiver: UInt32, host: String = "", failure: String? = nil, succeeded: Timestamp? = nil,
        tests: UInt32 = 0
    ) {
        (self.receiver, self.host, self.failure) = (receiver, host, failure)
        (self.succeeded, self.tests) = (succeeded, tests)
    }
    package static let fields = Fields(
        Self.init(receiver:host:failure:succeeded:tests:), Field(\.receiver),
        Field(\.host, .text(atMost: textLength)),
        Field(\.failure, Coder<String?>.optional(.text(atMost: textLength))), Field(\.succeeded),
        Field(\.tests))
}
