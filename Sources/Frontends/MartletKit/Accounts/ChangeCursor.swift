// The position of a reader in the changes of one path, and its text.

package import Base

/// A position in a `ChangeFeed`. Store its `description` to continue later.
public struct ChangeCursor: Hashable, Sendable, LosslessStringConvertible {
    private static let label = "martlet-changes-1"

    package var position: ChangePosition
    /// The history had lost changes up to this number when the reader began.
    let lostBefore: UInt64
    /// A digest of the path.
    private let subject: UInt64

    init(_ start: ChangeStart, of path: [UInt8]) {
        (position, lostBefore, subject) = (start.position, start.dropped, Self.digest(path))
    }

    /// Nil if the text is not an intact cursor.
    public init?(_ description: String) {
        let text = description.trimmed
        let numbers = text.split(separator: ":").dropFirst().compactMap { UInt64($0, radix: 16) }
        guard numbers.count == 5 else { return nil }
        position = ChangePosition(sequence: numbers[0], number: numbers[1])
        (lostBefore, subject) = (numbers[2], numbers[3])
        guard self.description == text else { return nil }
    }

    /// One line of ASCII. It ends with a checksum, because a wrong digit could skip changes.
    public var description: String {
        let numbers = [position.sequence, position.number, lostBefore, subject]
        let text = ([Self.label] + numbers.map { String($0, radix: 16) }).joined(separator: ":")
        return text + ":" + String(Self.digest(Array(text.utf8)), radix: 16)
    }

    func belongs(to path: [UInt8]) -> Bool { subject == Self.digest(path) }

    private static func digest(_ bytes: [UInt8]) -> UInt64 {
        Digest(sha256: bytes).bytes.prefix(8).reduce(0) { $0 << 8 | UInt64($1) }
    }
}
