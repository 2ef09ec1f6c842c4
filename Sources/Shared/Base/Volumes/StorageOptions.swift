// The code and the media of a volume, and which of its data is cold.

/// Nil means that the enclosing volume or the default decides.
package struct StorageOptions: Hashable, Coded {
    package static let leastColdAfterSeconds: UInt32 = 10

    /// `.some(nil)` keeps all data in replicas, whatever the enclosing volume does.
    package var code: ErasureCode??
    package var coldAfterSeconds: UInt32?
    /// The media of replicas and of stripes. `.some(nil)` allows any disk.
    package var media: Medium??
    package var coldMedia: Medium??

    package init(
        code: ErasureCode?? = nil, coldAfterSeconds: UInt32? = nil, media: Medium?? = nil,
        coldMedia: Medium?? = nil
    ) {
        (self.code, self.coldAfterSeconds) = (code, coldAfterSeconds)
        (self.media, self.coldMedia) = (media, coldMedia)
    }

    /// These options, with those of the enclosing volumes where they have none.
    package func inheriting(_ outer: StorageOptions) -> StorageOptions {
        StorageOptions(
            code: code ?? outer.code, coldAfterSeconds: coldAfterSeconds ?? outer.coldAfterSeconds,
            media: media ?? outer.media, coldMedia: coldMedia ?? outer.coldMedia)
    }

    /// These values ignore the enclosing volumes.
    package var ownCode: ErasureCode? { code.flatMap(\.self) }
    package var coldAfter: UInt32 { coldAfterSeconds ?? 3_600 }
    package var medium: Medium? { media.flatMap(\.self) }
    package var coldMedium: Medium? { (coldMedia ?? media).flatMap(\.self) }
    package var groupClass: GroupClass? { ownCode.map { GroupClass($0, on: coldMedium) } }
    package var isValid: Bool { coldAfterSeconds ?? .max >= Self.leastColdAfterSeconds }

    package func encode(into writer: inout ByteWriter) {
        writer.put(code, coldAfterSeconds, media, coldMedia)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        (code, coldAfterSeconds) = try (reader.get(), reader.get())
        (media, coldMedia) = try (reader.get(), reader.get())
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
