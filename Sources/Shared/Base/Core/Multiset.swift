// An array as a small multiset.

extension Array where Element: Equatable {
    /// Removes the first element that equals `element`, if there is one.
    @inlinable package mutating func removeOne(_ element: Element) {
        if let index = firstIndex(of: element) { remove(at: index) }
    }
}
