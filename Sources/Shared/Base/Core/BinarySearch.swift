// Binary search in sorted collections.

extension RandomAccessCollection {
    /// The first index for which `isBelow` is false, or `endIndex`. `isBelow` must be true for all
    /// elements before that index, and false for all others.
    @inlinable package func sortedIndex(notBelow isBelow: (Element) -> Bool) -> Index {
        var low = startIndex
        var count = self.count
        while count > 0 {
            let middle = index(low, offsetBy: count / 2)
            if isBelow(self[middle]) {
                low = index(after: middle)
                count -= count / 2 + 1
            } else {
                count /= 2
            }
        }
        return low
    }
}
