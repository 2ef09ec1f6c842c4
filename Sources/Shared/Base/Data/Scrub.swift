// The scrub of a disk: everything at rest is read and checked within a period (C18). What a disk
// keeps of it through restarts, what it tells of it, and what operators order.

/// How far the scrub of a disk is. Survives restarts.
package struct ScrubProgress: Hashable, Coded {
    /// The last order that was carried out.
    package var order = ScrubOrder()
    /// By that order: the pass under way goes as fast as it may.
    package var isUrgent = false
    package var isRunning = false
    /// When the last pass began, by the wall clock; zero: none did.
    package var began = Timestamp.zero
    /// Segments up to this generation were verified in the pass under way.
    package var cursor: UInt64 = 0
    /// The last generation that belongs to it; later ones were written since it began.
    package var through: UInt64 = 0
    /// Stored bytes that the pass has verified.
    package var verified: UInt64 = 0
    /// Every segment was read; the copies of sets are compared.
    package var isComparing = false
    /// Sets up to this one were compared.
    package var compared = SetID(rawValue: 0)
    /// Passes that ended.
    package var passes: UInt64 = 0
    /// Everything on the disk was written or verified after this; zero: nobody knows when.
    package var since = Timestamp.zero
    /// Damaged records that scrubs found.
    package var found: UInt64 = 0
    /// Damaged records that readers met first.
    package var met: UInt64 = 0
    /// Damaged records that were written again (C17).
    package var repaired: UInt64 = 0
    /// Blocks whose copies differed although their checksums were right.
    package var differed: UInt64 = 0
    /// Of these, in the pass under way and in the last one that ended, those of which nobody can
    /// tell which copy is right.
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

/// What operators want of a disk's scrub; repeated in every order until a later one comes.
package struct ScrubOrder: Hashable, Listed {
    /// Raised by every `scrub start`: a disk that has seen a lower one begins a new pass at once.
    package var run: UInt64 = 0
    /// Nothing is read until a later order.
    package var isPaused = false

    /// Scrub by the period, and never by order.
    package init() {}
    package init(run: UInt64, isPaused: Bool) {
        self.run = run
        self.isPaused = isPaused
    }
    /// After `martlet scrub start`: one that was paused goes on where it was.
    package mutating func start(asRun next: UInt64) {
        if isPaused { isPaused = false } else { run = next }
    }
    package static let fields = Fields(Self.init, Field(\.run), Field(\.isPaused))
}

/// Where in a file a disk has damage that nothing has repaired.
package struct DamagedPlace: Hashable, Listed {
    package var chunk: ChunkID
    /// Of the chunk.
    package var block: UInt16

    package init(chunk: ChunkID, block: UInt16) {
        self.chunk = chunk
        self.block = block
    }
    /// Of the block, in the file.
    package var offset: UInt64 {
        UInt64(chunk.index) * UInt64(Limits.chunk) + UInt64(block) * UInt64(Limits.block)
    }
    package static let fields = Fields(Self.init, Field(\.chunk), Field(\.block))
}
