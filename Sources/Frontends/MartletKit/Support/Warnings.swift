// Problems that do not fail an operation.

import Logging
import Platform

package enum Warnings {
    private static let handler = Locked<(@Sendable (String) -> Void)?>(nil)

    /// Sends warnings to `body` instead of the log.
    package static func redirect(to body: @escaping @Sendable (String) -> Void) {
        handler.withLock { $0 = body }
    }

    package static func report(_ text: String) {
        guard let body = handler.withLock({ $0 }) else {
            return Logger(label: "martlet").warning("\(text)")
        }
        body(text)
    }
}
