// The part of a disk's reserve that is lent to merges of layers (C20).
//
// A merge copies blocks before it frees their layer, so it needs space to give space back. Each
// merge claims all its bytes in advance. Several unfinished merges can therefore not exhaust the
// reserve between them.

package import Base

package struct MergeReserve: Sendable {
    /// A claim of a lost worker ends after this time.
    private static let term = Interval.seconds(60)
    private static let mostClaims = 64

    private var claims: [ChunkID: (bytes: Int, end: Instant)] = [:]

    /// Replaces the claim of a chunk. Returns false if all claims would exceed `available`.
    package mutating func claim(_ bytes: Int, for chunk: ChunkID, of available: Int, now: Instant)
        -> Bool
    {
        claims = claims.filter { $0.value.end > now && $0.key != chunk }
        guard bytes > 0 else { return true }
        let total = claims.values.reduce(bytes) { $0 + $1.bytes }
        guard claims.count < Self.mostClaims, total <= available else { return false }
        claims[chunk] = (bytes, now + Self.term)
        return true
    }

    package func covers(_ bytes: Int, of chunk: ChunkID, now: Instant) -> Bool {
        claims[chunk].map { $0.end > now && $0.bytes >= bytes } ?? false
    }
    package mutating func spend(_ bytes: Int, of chunk: ChunkID) { claims[chunk]?.bytes -= bytes }
}
