// Runs CSI calls on threads of their own, because they block, and records their outcome.

import Base
import Logging
import Platform
import Synchronization

package final class CallRunner: Sendable {
    /// Above the 100 workers of the provisioner, and the 110 pods of a node.
    private static let limit = 256

    package let metrics = DriverMetrics()
    private let running = Atomic(0)
    private let log = Logger(label: "csi")

    package init() {}

    /// Calls `completion` exactly once.
    package func run<Value: Sendable>(
        _ method: String, _ body: @escaping @Sendable () throws -> Value,
        completion: @escaping @Sendable (Result<Value, DriverError>) -> Void
    ) {
        let start = BootClock.now()
        @Sendable func finish(_ result: Result<Value, DriverError>) {
            running.subtract(1, ordering: .relaxed)
            var code: DriverError.Code?
            if case .failure(let error) = result {
                code = error.code
                log.log(
                    level: error.code == .aborted ? .info : .warning,
                    "\(method): \(error.code.name): \(error)")
            }
            metrics.record(method, code, BootClock.now() - start)
            completion(result)
        }
        guard running.add(1, ordering: .relaxed).newValue <= Self.limit else {
            return finish(.failure(DriverError(.unavailable, "\(Self.limit) calls are running")))
        }
        do {
            try NamedThread(starting: "call") {
                finish(Result(catching: body).mapError(DriverError.init))
            }.detach()
        } catch {
            finish(.failure(DriverError(.unavailable, "\(error)")))
        }
    }
}
