// The state of the writes to one open file, apart from the bytes in its `WriteBuffer`.

import Base
import Blocks
import ClientPure
import ClientSessions

struct WriteState {
    /// The state of a closed file's data for which the journal waits (K63).
    enum Precedence { case inFlight, stored }

    /// The attempts to move one chunk. Their pauses add up to about four seconds.
    private static let moveAttempts = 10

    private(set) var probe = CompressionProbe()
    private(set) var tail = FileTail()
    /// When the file was last known to have no stale data beyond its end (K21).
    private(set) var tailCheckedAt: Instant?
    /// Existing content was replaced by zeros.
    private var isPunched = false
    /// The mtime was set explicitly after the last write.
    private(set) var isDated = false
    /// The lowest offset at which an unsettled write has replaced earlier content.
    private var firstOverwrite: UInt64?
    /// An open of this client has created the file, and no `close` or sync has followed (K46).
    var isNew = false
    /// Nil unless the journal waits for all writes, or has done so. Until they are settled, the
    /// file then takes no further write.
    var precedence: Precedence?
    /// Who has written last, if the file is in a volume.
    var author: Author?
    /// This client emptied the file. The new content is sent as soon as its last writer closes, so
    /// that a crash is unlikely to lose both the old and the new content.
    private(set) var isEmptied = false
    /// The last size and mtime that were sent to the masters.
    private var lastEnd: FileEnd?
    private var commits = 0
    /// An mtime that was set into the future, and that a write has replaced.
    private(set) var replacedTime: Timestamp?
    /// The number of errors that some handle has reported. A new handle reports the rest (K6).
    private(set) var reportedFailures: UInt64 = 0
    /// A call is writing or truncating.
    private(set) var isWriting = false
    /// A call is committing the size and mtime.
    private var isExtending = false
    /// The file is in the `FlushList`.
    private var isListed = false
    /// `ChunkMover` is replacing a chunk. It also excludes commits of the size.
    private(set) var isMoving = false
    /// It has replaced one, and the writes are not yet restored.
    private var hasMoved = false
    /// The highest chunk that it has tried to replace, and the attempts since the first try.
    private var moves: (chunk: UInt32, attempts: Int) = (0, 0)

    var hasCommitted: Bool { lastEnd != nil }
    /// The number of commits; nil while one is in progress.
    var finishedCommits: Int? { isExtending ? nil : commits }
    var isSparse: Bool { tail.isSparse || isPunched }

    /// Whether an unsettled write replaces content that the masters count as part of the file.
    func overwrites(known size: UInt64) -> Bool { firstOverwrite ?? .max < size }
    /// Whether this client's last commit accounts for new attributes of a file that had `size`.
    func explains(_ new: Attributes, after size: UInt64) -> Bool {
        guard let lastEnd else { return false }
        return new.modified == lastEnd.modified && new.size == max(size, lastEnd.end)
    }

    mutating func noteWrite(_ range: Range<UInt64>, known size: UInt64) {
        tail.note(range, known: size)
    }
    /// Precedes a write at `offset`. `isClean` means that all earlier writes are settled.
    mutating func noteStart(at offset: UInt64, size: UInt64, isClean: Bool) {
        if isClean { firstOverwrite = nil }
        if offset < size { firstOverwrite = min(offset, firstOverwrite ?? offset) }
    }
    mutating func noteCompression(_ probe: CompressionProbe) { self.probe = probe }
    mutating func noteCommit(_ end: FileEnd) { (lastEnd, commits) = (end, commits + 1) }
    mutating func noteTruncation() { tail = FileTail() }
    mutating func noteLoss() { (tail, tailCheckedAt) = (FileTail(), nil) }
    mutating func noteTailChecked(at time: Instant) { tailCheckedAt = time }
    mutating func forgetTailCheck() { tailCheckedAt = nil }
    mutating func notePunch() { isPunched = true }
    mutating func noteEmptied() { isEmptied = true }
    mutating func noteTime(isExplicit: Bool) { isDated = isExplicit }
    mutating func noteReplaced(_ time: Timestamp) { replacedTime = time }
    mutating func noteReported(_ failures: UInt64) { reportedFailures = failures }

    /// Each of these three returns false if the flag was set already.
    mutating func beginWrite() -> Bool { !exchange(&isWriting, with: true) }
    mutating func beginExtend() -> Bool { !exchange(&isExtending, with: true) }
    mutating func enterFlushList() -> Bool { !exchange(&isListed, with: true) }

    mutating func endWrite() { isWriting = false }
    mutating func endExtend() { isExtending = false }
    mutating func leaveFlushList() { isListed = false }

    /// Returns false while a commit or another move is in progress.
    mutating func beginMove() -> Bool {
        guard beginExtend() else { return false }
        isMoving = true
        return true
    }
    /// Counts an attempt. Returns the pause before it, or nil if there were too many.
    mutating func attemptMove(of chunk: UInt32) -> Interval? {
        if chunk > moves.chunk { moves = (chunk, 0) }
        let earlier = moves.attempts
        guard earlier < Self.moveAttempts else { return nil }
        moves.attempts += 1
        if earlier == 0 { return Interval.zero }
        let factor: Int64 = 1 << Int64(earlier)
        return min(Limits.retryFirst * factor, Limits.retryLast)
    }
    mutating func noteMove() { hasMoved = true }
    mutating func takeMove() -> Bool { exchange(&hasMoved, with: false) }
    mutating func endMove() { (isMoving, isExtending) = (false, false) }
}

/// The references to one open file.
struct HandleCounts {
    /// Handles, and calls that use the file without one.
    private(set) var users = 0
    /// Handles that may write.
    private(set) var writers = 0
    /// Handles through which the kernel can map the file and dirty its pages.
    private(set) var mappers = 0
    /// Opens that the leader counts.
    private(set) var opens = 0
    /// The file has been open outside a delegation, where other clients can change it.
    private(set) var isShared = false
    /// A later delegation keeps the file until it leaves the table (K66).
    var isAdopted = false

    mutating func retain() { users += 1 }
    mutating func release() { users -= 1 }
    /// Counts a handle in or out, if it may write.
    mutating func countWriter(_ options: OpenOptions, by delta: Int) {
        if options.write { writers += delta }
        if options.write, options.read { mappers += delta }
    }
    mutating func countOpen() { (opens, isShared) = (opens + 1, true) }
    /// Returns the number of opens, and resets it.
    @discardableResult mutating func takeOpens() -> Int { exchange(&opens, with: 0) }
}
