// Up to which record of each replica set this client counts on what is there. While a primary does
// not answer, any member may that has all of it committed: so the number has to cover whatever the
// client knows of a file, its size above all (C13).
//
// Invariant: what the masters told anybody before a question covers is covered by the answer to it:
// who writes tells them the numbers of what is written together with a file's size, or before.

package import Base

/// See the head of this file.
package struct CommittedNumbers: Sendable {
    private struct Known {
        var number = RecordNumber.none
        /// Of the last question that was answered with a number.
        var asked = Instant.zero
    }
    /// The number of sets after which the older half of the table should be dropped.
    package static let generation = 16_384

    private var recent: [SetID: Known] = [:]
    /// The sets that were not used since the last `forgetOldest`.
    private var older: [SetID: Known] = [:]
    /// Of these, what was written here and the masters do not know.
    private var unannounced: [SetID: RecordNumber] = [:]

    /// Nothing is known.
    package init() {}

    /// The set has this committed. `asked`: the masters said so to a question of then.
    package mutating func learn(
        _ set: SetID, _ number: RecordNumber, asked: Instant = .zero
    ) {
        let old = known(set) ?? Known()
        recent[set] = Known(number: max(old.number, number), asked: max(old.asked, asked))
    }
    /// The same of a write of this client.
    package mutating func wrote(_ set: SetID, _ number: RecordNumber) {
        if number > known(set)?.number ?? .none { unannounced[set] = number }
        learn(set, number)
    }

    /// Who has this committed can answer for all that this client heard up to some time; nil: the
    /// masters have to be asked for the set first.
    package func number(of set: SetID, heard: Instant) -> RecordNumber? {
        known(set).flatMap { $0.asked > heard ? $0.number : nil }
    }

    private func known(_ set: SetID) -> Known? { recent[set] ?? older[set] }

    /// Whether `forgetOldest` is due.
    package var isFull: Bool { recent.count >= Self.generation }
    /// Drops the sets that were not used since the previous call. The masters must have committed
    /// all numbers that were announced before that call, so that a new query returns them.
    package mutating func forgetOldest() {
        (recent, older) = ([:], recent)
        for set in unannounced.keys.sorted() { recent[set] = older[set] }
    }

    /// What the next extend tells, by ascending set; see `announced`.
    package var toAnnounce: [SetNumber] {
        unannounced.sorted { $0.key < $1.key }.prefix(Limits.setNumbers).map {
            SetNumber(set: $0.key, number: $0.value)
        }
    }
    /// The masters know these numbers.
    package mutating func announced(_ numbers: [SetNumber]) {
        for known in numbers where unannounced[known.set] == known.number {
            unannounced[known.set] = nil
        }
    }
}
