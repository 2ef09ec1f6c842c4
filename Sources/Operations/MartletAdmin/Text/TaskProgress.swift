// The progress of an operation that the cell performs in the background.

package struct TaskProgress {
    package let done: Int
    /// Changes whenever there is progress, even if `done` does not.
    package let mark: UInt64
    package let total: Int
    package let unit: String
    /// What the operation is waiting for, if anything.
    package let blocker: String?
    /// The estimated seconds to completion; nil if unknown.
    package let left: Int?

    package var isDone: Bool { done >= total }
    /// Nil for an operation that has nothing to count.
    package var count: String? { unit.isEmpty ? nil : "\(done) of \(total) \(unit)" }
    package var text: String {
        ([count, blocker.map { "waiting for \($0)" }].compactMap(\.self)).joined(separator: "; ")
    }

    /// The seconds needed to copy `bytes`; nil while nothing is being copied.
    static func left(bytes: UInt64, _ rate: UInt64) -> Int? { rate == 0 ? nil : Int(bytes / rate) }
}
