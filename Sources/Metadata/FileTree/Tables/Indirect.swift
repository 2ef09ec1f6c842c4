// Heap storage for large, rarely used values. The compiler often copies a whole core or tree to the
// stack before it calls a method, so their size slows down every request.

@propertyWrapper @usableFromInline package struct Indirect<Value: Sendable>: Sendable {
    /// Exactly one element. The array provides copy-on-write.
    @usableFromInline var storage: [Value]

    @inlinable package init(wrappedValue: Value) { storage = [wrappedValue] }

    @inlinable package var wrappedValue: Value {
        _read { yield storage[0] }
        _modify { yield &storage[0] }
    }
}
