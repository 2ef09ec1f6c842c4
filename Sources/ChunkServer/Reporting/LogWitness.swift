// Remembers how far the masters' log has reached, and notices when it has gone back (M22).

package import Base
import Wire

package struct LogWitness: Equatable, Coded {
    private var last: LogMark?
    /// Later leaders pass `last` again, but continue the wrong history.
    private var isContradicted = false

    package init() {}

    /// Returns a mark whose entries the sender's history has lost.
    mutating func review(_ mark: LogMark) -> LogMark? {
        guard let last, last.archive == mark.archive else {
            (self.last, isContradicted) = (mark, false)
            return nil
        }
        if mark.contradicts(last) { isContradicted = true }
        if isContradicted { return last }
        if mark.applied.slot > last.applied.slot { self.last = mark }
        return nil
    }

    /// Of several witnesses, the one with the highest rank knows most.
    package var rank: (Timestamp, Int, Slot) {
        (last?.archive.started ?? .zero, isContradicted ? 1 : 0, last?.applied.slot ?? .none)
    }

    package func encode(into writer: inout ByteWriter) { writer.put(last, isContradicted) }
    package init(from reader: inout ByteReader) throws(DecodeError) {
        (last, isContradicted) = try (reader.get(), reader.get())
    }
}
