// The progress and the interruption of a long command, and its parallel requests.

import Base
package import MartletKit
import Platform

package final class ToolProgress: Sendable {
    package struct State: Sendable {
        /// What the command is doing. The count of objects starts over with each phase.
        package fileprivate(set) var phase = ""
        package fileprivate(set) var objects = 0
        /// File data that was sent or received.
        package fileprivate(set) var bytes: UInt64 = 0
        package fileprivate(set) var isInterrupted = false
    }
    private let current = Locked(State())

    package init() {}

    package var state: State { current.withLock { $0 } }

    /// Makes the command stop at its next safe point.
    package func interrupt() { current.withLock { $0.isInterrupted = true } }

    /// A safe point.
    package func check() throws(MartletError) {
        if state.isInterrupted { throw MartletError(.interrupted, "interrupted") }
    }

    package func begin(_ phase: String) { current.withLock { ($0.phase, $0.objects) = (phase, 0) } }

    package func add(objects: Int = 0, bytes: Int = 0) {
        current.withLock {
            $0.objects += objects
            $0.bytes += UInt64(bytes)
        }
    }
}

/// Runs `body`, and prefixes the message of its error with `what`.
package func describing<Value>(_ what: @autoclosure () -> String, _ body: () throws -> Value)
    throws(MartletError) -> Value
{
    do {
        return try body()
    } catch let error as FileError {
        throw MartletError(file: error, what())
    } catch var error as MartletError {
        error.message = "\(what()): \(error.message)"
        throw error
    } catch {
        throw MartletError(.failed, "\(what()): \(error)")
    }
}

private final class FirstFailure: Sendable {
    let error = Locked<(any Error)?>(nil)
}

/// Maps items on several threads, so that their round trips overlap. After an error, no
/// further item starts.
@discardableResult package func concurrently<Item: Sendable, Value: Sendable>(
    _ items: [Item], threads: Int = 16, _ body: @escaping @Sendable (Item) throws -> Value
) throws -> [Value] {
    guard items.count > 1 else { return try items.map(body) }
    let failure = FirstFailure()
    let results = inParallel(items, threads: threads) { item -> Value? in
        guard failure.error.withLock({ $0 == nil }) else { return nil }
        do {
            return .some(try body(item))
        } catch {
            failure.error.withLock { $0 = $0 ?? error }
            return nil
        }
    }
    if let error = failure.error.withLock({ $0 }) { throw error }
    return results.compactMap { $0 }
}

extension Array {
    package func batches(of size: Int) -> [[Element]] {
        stride(from: 0, to: count, by: size).map { Array(self[$0..<Swift.min($0 + size, count)]) }
    }

    /// Divides the elements among `threads`. A batch ends at `count` elements, or once their
    /// weights reach `limit`.
    package func batches(
        for threads: Int, count: Int, limit: Int, weight: (Element) -> Int
    ) -> [[Element]] {
        let count = Swift.min(count, (self.count + threads - 1) / threads)
        var (batches, load) = ([[Element]](), limit)
        for element in self {
            if load >= limit || batches.last?.count == count {
                batches.append([])
                load = 0
            }
            batches[batches.count - 1].append(element)
            load += weight(element)
        }
        return batches
    }

    /// Groups the elements by a key, in ascending order of the keys.
    func grouped<Key: Hashable & Comparable>(by key: (Element) -> Key) -> [[Element]] {
        Dictionary(grouping: self, by: key).ordered.map(\.value)
    }
}

extension Dictionary where Key: Comparable {
    /// The entries by ascending key. Requests in this order make a simulated run repeatable.
    var ordered: [Element] { sorted { $0.key < $1.key } }
}
