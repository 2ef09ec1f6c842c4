// The reason for a lookup, and the file that it has opened for its caller (K27, K28).

/// What the caller of a lookup does with the result.
package enum LookupPurpose: Hashable, Sendable {
    /// It may read all attributes.
    case attributes
    /// Of a directory, it needs only the permissions.
    case traversal
    /// The same, and it opens a regular file within the same call.
    case open(OpenOptions)
}

package struct LookupIntent {
    private let inspect: () -> LookupPurpose
    /// A mount must inspect its caller for this, which most cached lookups avoid.
    private(set) lazy var purpose = inspect()
    /// The file that the lookup has found, if it has opened it. The caller must pass it to
    /// `FileSystem.open` or release it.
    package var opened: OpenFile?

    package init(_ inspect: @escaping () -> LookupPurpose) { self.inspect = inspect }
}
