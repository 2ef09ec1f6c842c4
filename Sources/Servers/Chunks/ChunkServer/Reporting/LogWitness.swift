// Remembers how far the masters' log has reached. The leader checks its log against that (M22).

package import Base
package import Wire

package struct LogWitness: Equatable, Sendable {
    package private(set) var last: LogMark?

    package init(_ last: LogMark? = nil) { self.last = last }

    mutating func note(_ mark: LogMark) {
        if let last, last.archive == mark.archive, last.slot >= mark.slot { return }
        last = mark
    }

    /// Of several witnesses, the one with the highest rank knows most.
    package var rank: (Timestamp, Slot) {
        last.map { ($0.archive.started, $0.slot) } ?? (.zero, .none)
    }
}
