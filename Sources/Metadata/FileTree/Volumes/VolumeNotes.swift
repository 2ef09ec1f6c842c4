// The rarely used state of a volume that only the masters need (log format 5).

package import Base

struct VolumeNotes: Hashable, Keyed, Coded {
    /// How long deleted files stay after their retention was shortened, so that an operator can
    /// correct a mistake (V36).
    static let grace = Interval.seconds(600)

    let key: VolumeID
    /// When the retention of deleted files was last shortened.
    var shortenedAt: Timestamp?
    /// The settings of a mirror's source, which `martlet volume promote` applies (V37).
    var sourceSettings: [UInt8] = []

    func encode(into writer: inout ByteWriter) { writer.put(key, shortenedAt, sourceSettings) }
}

extension VolumeNotes {
    init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(key: reader.get(), shortenedAt: reader.get(), sourceSettings: reader.get())
    }
}

extension VolumeTable {
    package func sourceSettings(of id: VolumeID) -> [UInt8] { notes[id]?.sourceSettings ?? [] }

    /// Whether a file that was deleted at `removal` is in its grace period.
    func spares(_ removal: Timestamp, in id: VolumeID, at time: Timestamp) -> Bool {
        guard let since = notes[id]?.shortenedAt, removal <= since else { return false }
        return time + VolumeNotes.grace * -1 < since
    }

    mutating func annotate(_ id: VolumeID, _ change: (inout VolumeNotes) -> Void) {
        var own = notes[id] ?? VolumeNotes(key: id)
        change(&own)
        if own == VolumeNotes(key: id) { notes.remove(id) } else { notes.insert(own) }
    }
}
