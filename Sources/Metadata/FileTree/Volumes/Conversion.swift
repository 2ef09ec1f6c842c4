// The progress of one creation or removal of a volume. `Conversions` advances it.

package import Base

package struct Conversion: Keyed, Coded {
    package enum Phase: UInt8, CaseIterable, Coded {
        case walking = 1
        case checking, refreshing
    }
    package let volume: VolumeID
    let from: VolumeID
    let to: VolumeID
    package let number: UInt32
    package internal(set) var phase = Phase.walking
    /// The directory that is being scanned and its next cookie. An exclusive conversion later
    /// stores the next inode to check here.
    var current: InodeID?
    var cookie: UInt64 = 0
    /// The number of relabelled inodes.
    package internal(set) var visited: UInt64 = 0
    /// The sessions that have not refreshed, in ascending order.
    package internal(set) var awaited: [SessionID] = []
    /// See `ExclusiveConversion`. The kind of the checkpoint item records this.
    package internal(set) var isExclusive = false

    init(volume: VolumeID, from: VolumeID, to: VolumeID, number: UInt32) {
        (self.volume, self.from, self.to, self.number) = (volume, from, to, number)
    }
    package var key: VolumeID { volume }
    package var isRemoval: Bool { from == volume }
    /// The enclosing volume.
    var parent: VolumeID { isRemoval ? to : from }

    package func encode(into writer: inout ByteWriter) {
        writer.put(volume, from, to, number, phase, current, cookie, visited, awaited)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        try self.init(
            volume: reader.get(), from: reader.get(), to: reader.get(), number: reader.get())
        (phase, current, cookie) = try (reader.get(), reader.get(), reader.get())
        (visited, awaited) = try (reader.get(), reader.get())
    }
}

/// What a conversion needs to know of the sessions.
package struct SessionCensus: Sendable {
    var live: [SessionID]
    var lastFenced: SessionID?

    package init(live: [SessionID], lastFenced: SessionID?) {
        (self.live, self.lastFenced) = (live, lastFenced)
    }
}
