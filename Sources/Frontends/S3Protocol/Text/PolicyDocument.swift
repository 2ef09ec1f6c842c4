// Reads the JSON of bucket policies and of the policies of forms.
//
// Invariant: no member of an object is ignored (G3). Of two members with one name, `JSONDecoder`
// keeps only one, and the other could be a restriction.

import Base
import FoundationEssentials

extension JSON {
    /// Reads UTF-8 whose numbers are integers. The members of each object are sorted by name.
    /// `malformed` makes the error from a reason.
    init(policy bytes: [UInt8], malformed: (String) -> S3Error) throws(S3Error) {
        // A zero byte would make the decoder read UTF-16 or UTF-32.
        guard bytes.isUTF8, let (text, memberCount) = Self.normalized(bytes), !text.contains(0),
            let root = try? JSONDecoder().decode(Node.self, from: Data(text))
        else { throw malformed("it is not JSON") }
        guard root.memberCount == memberCount else {
            throw malformed("an object with distinct names is expected")
        }
        self = root.value
    }

    /// Rewrites two things that JSON lacks: escapes such as `\$`, which S3 defines for forms, and
    /// control characters in strings. Policies that 0.3.0 stored can have both. Also counts the
    /// colons outside of strings, of which each member of an object has exactly one. Returns nil
    /// for a trailing comma, which the decoder would accept and the clients would not.
    private static func normalized(_ bytes: [UInt8]) -> (text: [UInt8], memberCount: Int)? {
        var (text, count, isInString, rest) = ([UInt8](), 0, false, bytes[...])
        while let byte = rest.popFirst() {
            switch Unicode.Scalar(byte) {
            case "\\" where isInString:
                guard let next = rest.first, #""\/bfnrtu"#.utf8.contains(next) else { continue }
                text += [byte, rest.removeFirst()]
                continue
            case "\0"..<" " where isInString:
                text += ((byte < 16 ? #"\u000"# : #"\u00"#) + String(byte, radix: 16)).utf8
                continue
            case "]" where !isInString, "}" where !isInString:
                if text.last(where: { $0 > 0x20 }) == UInt8(ascii: ",") { return nil }
            case "\"": isInString.toggle()
            case ":" where !isInString: count += 1
            default: break
            }
            text.append(byte)
        }
        return (text, count)
    }
}

private struct Node: Decodable {
    private static let depthLimit = 32

    let value: JSON
    /// The members of all objects in `value`.
    private(set) var memberCount = 0

    init(from decoder: any Decoder) throws {
        let container = try decoder.singleValueContainer()
        guard container.codingPath.count < Self.depthLimit else {
            throw DecodingError.dataCorruptedError(in: container, debugDescription: "too deep")
        }
        if let text = try? container.decode(String.self) {
            value = .string(text)
        } else if let items = try? container.decode([Self].self) {
            value = .array(items.map(\.value))
            memberCount = items.reduce(0) { $0 + $1.memberCount }
        } else if let members = try? container.decode([String: Self].self) {
            value = .object(members.map { ($0.key, $0.value.value) }.sorted { $0.0 < $1.0 })
            memberCount = members.values.reduce(members.count) { $0 + $1.memberCount }
        } else if let number = try? container.decode(Int64.self) {
            value = .integer(number)
        } else {
            value = container.decodeNil() ? .null : .bool(try container.decode(Bool.self))
        }
    }
}
