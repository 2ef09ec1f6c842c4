// Allows one operation at a time on each volume, snapshot or path.

import Base
import Platform

struct PendingOperations: Sendable {
    private let subjects = Monitor(Set<String>())
    /// How long an operation waits for the previous one.
    let patience: Interval

    init(patience: Interval) { self.patience = patience }

    /// Runs `body`, or throws ABORTED. `subject` also describes the object in that error.
    func exclusively<Value>(_ subject: String, _ body: () throws -> Value) throws -> Value {
        let entered: Void? = subjects.wait(atMost: patience) {
            $0.insert(subject).inserted ? () : nil
        }
        guard entered != nil else {
            throw DriverError(.aborted, "another operation on \(subject) is pending")
        }
        defer { subjects.update { _ = $0.remove(subject) } }
        return try body()
    }
}
