// Where the last leaders began. A log that was restored from an old image has an election at a slot
// that the original log had filled before (M22).

package import Base

package struct ElectionHistory: Hashable, Coded {
    private struct Election: Hashable, Listed {
        var slot: Slot
        var time: Timestamp

        static let fields = Fields(Self.init, Field(\.slot), Field(\.time))
    }
    private static let limit = 64

    /// Oldest first.
    private var elections: [Election] = []

    init() {}

    var isEmpty: Bool { elections.isEmpty }

    mutating func note(slot: Slot, time: Timestamp) {
        if elections.count == Self.limit { elections.removeFirst() }
        elections.append(Election(slot: slot, time: time))
    }

    /// Whether this log cannot have had the time at the slot. Within one log, both rise together.
    package func contradicts(slot: Slot, time: Timestamp) -> Bool {
        elections.last { $0.slot <= slot }.map { $0.time > time } ?? false
    }

    package func encode(into writer: inout ByteWriter) { writer.put(elections) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        elections = try reader.get(atMost: Self.limit)
    }
}
