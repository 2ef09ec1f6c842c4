// The scrub of a disk, which reads and verifies all stored data once in each period (C18): its
// persistent progress, its findings, and the orders of operators.

/// The progress of a disk's scrub. It survives restarts.
package struct ScrubProgress: Hashable, Coded {
    /// The last order that was carried out.
    package var order = ScrubOrder()
    /// An operator has ordered the current pass, so it runs at the maximum rate.
    package var isUrgent = false
    package var isRunning = false
    /// The wall-clock time at which the last pass began; zero if there was none.
    package var began = Timestamp.zero
    /// The current pass has verified the segments up to this generation.
    package var cursor: UInt64 = 0
    /// The last generation that the pass covers. Later ones were written after it began.
    package var through: UInt64 = 0
    /// Stored bytes that the pass has verified.
    package var verified: UInt64 = 0
    /// All segments were read, and the pass is comparing the replicas of its sets.
    package var isComparing = false
    /// Sets up to this one were compared.
    package var compared = SetID(rawValue: 0)
    /// The number of completed passes.
    package var passes: UInt64 = 0
    /// All data on the disk was written or verified after this time; zero if that is unknown.
    package var since = Timestamp.zero
    /// Damaged records that scrubs found.
    package var found: UInt64 = 0
    /// Damaged records that reads found before a scrub did.
    package var met: UInt64 = 0
    /// Damaged records that were repaired (C17).
    package var repaired: UInt64 = 0
    /// Blocks whose replicas differed although their checksums were valid.
    package var differed: UInt64 = 0
    /// The differing blocks whose correct replica cannot be determined, in the current pass and in
    /// the last completed one.
    package var disputes: UInt64 = 0
    package var disputed: UInt64 = 0

    package init() {}
    package func encode(into writer: inout ByteWriter) {
        writer.put(
            order, isUrgent, isRunning, began, cursor, through, verified, passes, since, found, met,
            repaired, differed, disputes, disputed, isComparing, compared)
    }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        (order, isUrgent, isRunning) = try (reader.get(), reader.get(), reader.get())
        (began, cursor, through) = try (reader.get(), reader.get(), reader.get())
        (verified, passes, since) = try (reader.get(), reader.get(), reader.get())
        (found, met, repaired) = try (reader.get(), reader.get(), reader.get())
        (differed, disputes, disputed) = try (reader.get(), reader.get(), reader.get())
        (isComparing, compared) = try (reader.get(), reader.get())
    }
}

/// An operator's order for a disk's scrub. The leader repeats it until a later one replaces it.
package struct ScrubOrder: Hashable, Listed {
    /// Each `scrub start` raises it. A disk that sees a higher number begins a new pass at once.
    package var run: UInt64 = 0
    package var isPaused = false

    /// No order: the disk scrubs only on its schedule.
    package init() {}
    package init(run: UInt64, isPaused: Bool) {
        self.run = run
        self.isPaused = isPaused
    }
    /// Applies `martlet scrub start`. A paused scrub resumes instead of starting a new pass.
    package mutating func start(asRun next: UInt64) {
        if isPaused { isPaused = false } else { run = next }
    }
    package static let fields = Fields(Self.init, Field(\.run), Field(\.isPaused))
}

/// A block of a file with unrepaired damage on a disk.
package struct DamagedPlace: Hashable, Listed {
    package var chunk: ChunkID
    /// The block's index in the chunk.
    package var block: UInt16

    package init(chunk: ChunkID, block: UInt16) {
        self.chunk = chunk
        self.block = block
    }
    /// The block's offset in the file.
    package var offset: UInt64 {
        UInt64(chunk.index) * UInt64(Limits.chunk) + UInt64(block) * UInt64(Limits.block)
    }
    package static let fields = Fields(Self.init, Field(\.chunk), Field(\.block))
}
