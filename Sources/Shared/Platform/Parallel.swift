// A parallel map on short-lived threads.

import Synchronization

/// The state that the threads of `inParallel` share.
private final class Progression<Value: Sendable>: Sendable {
    let next = Atomic<Int>(0)
    let results: Locked<[Value?]>
    init(count: Int) { results = Locked(Array(repeating: nil, count: count)) }
}

/// Runs `body` for each item on several threads. Results are in the order of the items. If the
/// system refuses threads, fewer are used, or only the calling thread.
package func inParallel<Item: Sendable, Value: Sendable>(
    _ items: [Item], threads: Int, _ body: @escaping @Sendable (Item) -> Value
) -> [Value] {
    let progression = Progression<Value>(count: items.count)
    @Sendable func work() {
        while true {
            let index = progression.next.wrappingAdd(1, ordering: .relaxed).oldValue
            guard index < items.count else { return }
            let value = body(items[index])
            progression.results.withLock { $0[index] = value }
        }
    }
    let workers = (0..<min(threads, items.count)).compactMap { _ in
        try? NamedThread(starting: "worker", work)
    }
    if workers.isEmpty { work() }
    for worker in workers { worker.join() }
    return progression.results.withLock { $0.map { $0! } }
}
