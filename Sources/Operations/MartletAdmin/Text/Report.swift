// The results that commands print and that the web API serves.

/// Formats a file name or a client's label for the output device.
package typealias NameStyle = (String) -> String

/// A result with a text form for people and a JSON form for programs.
package protocol Report: JSONConvertible {
    func text(_ show: NameStyle) -> String
}

/// A report whose text is the same on every output device.
package protocol PlainReport: Report {
    var text: String { get }
}

extension PlainReport {
    package func text(_ show: NameStyle) -> String { text }
}

/// The first items of a list, and the number of the others.
package func abridged(_ items: [String], to limit: Int = 4, separator: String = ", ") -> String {
    items.prefix(limit).joined(separator: separator)
        + (items.count > limit ? " and \(items.count - limit) more" : "")
}

/// A number with its noun, such as "1 set" or "2 sets".
func counted(_ count: some BinaryInteger, _ noun: String) -> String {
    "\(count) \(noun)" + (count == 1 ? "" : "s")
}
