// Heap storage for large, rarely used values. The compiler often copies a whole core to the stack
// before it calls a method, so the size of a core slows down every turn.

@propertyWrapper struct Indirect<Value: Sendable>: Sendable {
    /// Exactly one element. The array provides copy-on-write.
    private var storage: [Value]

    init(wrappedValue: Value) { storage = [wrappedValue] }

    var wrappedValue: Value {
        _read { yield storage[0] }
        _modify { yield &storage[0] }
    }
}
