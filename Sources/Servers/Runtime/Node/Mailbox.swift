// Passes events from other threads to a server's loop, which it wakes only when it was empty.

import Platform

final class Mailbox<Event: Sendable>: Sendable {
    private struct State {
        var events: [Event] = []
        var wake: (@Sendable () -> Void)?
    }
    private let state = Locked(State())

    func open(_ wake: @escaping @Sendable () -> Void) { state.withLock { $0.wake = wake } }

    func add(_ event: Event) { _ = change { $0.append(event) } }
    /// Empties `events`. Returns whether the loop had taken all earlier ones.
    func add(moving events: inout [Event]) -> Bool { change { Self.move(&events, to: &$0) } }
    /// Appends the waiting events to `events`.
    func move(to events: inout [Event]) { state.withLock { Self.move(&$0.events, to: &events) } }

    private func change(_ body: (inout [Event]) -> Void) -> Bool {
        let (wasEmpty, wake) = state.withLock { state in
            let wasEmpty = state.events.isEmpty
            body(&state.events)
            return (wasEmpty, wasEmpty ? state.wake : nil)
        }
        wake?()
        return wasEmpty
    }

    /// The memory of both arrays is reused.
    private static func move(_ source: inout [Event], to target: inout [Event]) {
        guard !source.isEmpty else { return }
        guard !target.isEmpty else { return swap(&source, &target) }
        target.append(contentsOf: source)
        source.removeAll(keepingCapacity: true)
    }
}
