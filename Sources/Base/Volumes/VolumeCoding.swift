// The erasure coding of a volume: what an operator sets, and which of its data is cold.

/// Nil means that the enclosing volume or the default decides.
package struct CodingOptions: Hashable, Coded {
    package static let defaultColdAfterSeconds: UInt32 = 3_600
    package static let leastColdAfterSeconds: UInt32 = 10

    /// `.some(nil)` keeps all data in replicas, whatever the enclosing volume does.
    package var code: ErasureCode??
    package var coldAfterSeconds: UInt32?

    package init(code: ErasureCode?? = nil, coldAfterSeconds: UInt32? = nil) {
        (self.code, self.coldAfterSeconds) = (code, coldAfterSeconds)
    }

    /// The code that the volume itself names.
    package var ownCode: ErasureCode? { code.flatMap(\.self) }
    package var isValid: Bool { coldAfterSeconds ?? .max >= Self.leastColdAfterSeconds }

    package func encode(into writer: inout ByteWriter) { writer.put(code, coldAfterSeconds) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        (code, coldAfterSeconds) = try (reader.get(), reader.get())
    }
}

/// A *cold barrier* makes the writers of a volume raise the stamps of their files (E1).
package struct ColdBarriers: Hashable, Coded {
    /// Data becomes cold with the second barrier after its last write.
    package static let needed: UInt8 = 2

    package var last = BarrierNumber.none
    /// Data with a lower stamp is cold.
    package var previous = BarrierNumber.none
    /// The files with lower stamps have been swept since they became cold.
    package var swept = BarrierNumber.none
    /// The barriers that must still pass until all data is cold.
    package var remaining: UInt8 = 0
    /// The log time from which the next barrier may pass.
    package var due = Timestamp.zero

    package init() {}

    package func encode(into writer: inout ByteWriter) {
        writer.put(last, previous, swept, remaining, due)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        (last, previous, swept) = try (reader.get(), reader.get(), reader.get())
        (remaining, due) = try (reader.get(), reader.get())
    }
}

/// A worker's statement that it has stored the shards of a stripe in a group.
package struct StoredStripe: Hashable, Listed {
    package var layer: ChunkID
    package var stripe: StripeID
    package var group: SetID
    /// The last record in each column that the worker wrote to (C30).
    package var numbers: [SetNumber]

    package init(layer: ChunkID, stripe: StripeID, group: SetID, numbers: [SetNumber]) {
        (self.layer, self.stripe, self.group, self.numbers) = (layer, stripe, group, numbers)
    }

    package static let fields = Fields(
        Self.init, Field(\.layer), Field(\.stripe), Field(\.group), Field(\.numbers, atMost: 16))
}
