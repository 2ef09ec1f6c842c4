// The author of the request that a thread is serving, for the history of changes (H1).

package import Base
import Platform

package enum RequestAuthor {
    private static let bound = TaskLocal<Author?>(wrappedValue: nil)

    /// The gateway itself expires objects and sweeps uploads.
    package static let current: Author.Source = { bound.get() ?? .thisProcess }

    static func during<Value>(_ author: Author?, _ body: () throws -> Value) rethrows -> Value {
        guard let author else { return try body() }
        return try bound.withValue(author, operation: body)
    }

    /// Like `Platform.inParallel`, for the same author.
    static func inParallel<Item: Sendable, Value: Sendable>(
        _ items: [Item], threads: Int, _ body: @escaping @Sendable (Item) -> Value
    ) -> [Value] {
        Platform.inParallel(items, threads: threads) { [author = bound.get()] item in
            during(author) { body(item) }
        }
    }
}
