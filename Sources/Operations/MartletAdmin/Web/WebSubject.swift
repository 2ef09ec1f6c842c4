// The subject of a web query that has settings before its path: `size,0,/projects`.

import Base
import MartletKit

struct WebSubject {
    let path: RemotePath
    private let names: [String]
    private let values: [String]

    /// Only the path may contain commas.
    init(_ text: String, settings names: String...) throws(MartletError) {
        let parts = text.utf8.split(
            separator: UInt8(ascii: ","), maxSplits: names.count, omittingEmptySubsequences: false
        ).map { String(decoding: $0, as: UTF8.self) }
        guard parts.count > names.count else {
            throw MartletError(.usage, "expected \(names.joined(separator: ",")),PATH")
        }
        (self.names, values, path) = (names, parts, try RemotePath(parts[names.count]))
    }

    /// Nil if the setting is empty.
    func value<Value>(_ name: String, _ parse: (String) -> Value?) throws(MartletError) -> Value? {
        guard let text = zip(names, values).first(where: { $0.0 == name })?.1, !text.isEmpty
        else { return nil }
        guard let value = parse(text) else {
            throw MartletError(.usage, "'\(text)' is not a valid or known \(name.lowercased())")
        }
        return value
    }
}
