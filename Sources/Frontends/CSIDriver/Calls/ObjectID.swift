// The ID of a volume or a snapshot. It is always safe as one component of a path.

import Base
import MartletKit

package struct ObjectID: Hashable, Comparable, Sendable, CustomStringConvertible {
    private static let hashPrefix = "sha256-"

    package let description: String
    var bytes: [UInt8] { Array(description.utf8) }

    /// Validates an ID from a request. `field` names it in the error.
    package init(_ text: String, field: String) throws {
        guard !text.isEmpty else { throw DriverError.missing(field) }
        guard Self.isPlain(text) else {
            throw DriverError(
                .invalidArgument,
                "the \(field) '\(Array(text.utf8.prefix(200)).name)' is invalid: an ID has at most "
                    + "\(Limits.snapshotName) letters, digits, '-', '_' and '.', starts with a "
                    + "letter or a digit, and does not contain '..'")
        }
        description = text
    }

    /// The ID for the name of a new object: the name itself if it is plain, or else its hash.
    package init(forName name: String) throws {
        guard !name.isEmpty else { throw DriverError.missing("name") }
        if Self.isPlain(name), !name.hasPrefix(Self.hashPrefix) {
            description = name
        } else {
            let digits = Digest(sha256: Array(name.utf8)).bytes.prefix(24)
                .map { String(0x100 + Int($0), radix: 16).dropFirst() }
            description = Self.hashPrefix + digits.joined()
        }
    }

    /// Nil for a directory entry that the driver cannot have made.
    init?(entry: [UInt8]) { try? self.init(entry.text, field: "entry") }

    package static func < (left: Self, right: Self) -> Bool { left.description < right.description }

    private static func isPlain(_ text: String) -> Bool {
        guard text.utf8.count <= Limits.snapshotName, text.utf8.allSatisfy({ $0 < 0x80 }),
            let first = text.first, first.isLetter || first.isNumber
        else { return false }
        return !text.contains("..")
            && text.allSatisfy { $0.isLetter || $0.isNumber || "-_.".contains($0) }
    }
}
