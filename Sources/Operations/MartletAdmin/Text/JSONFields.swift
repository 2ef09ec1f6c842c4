// JSON objects from typed values: `JSON(["id": set.id.rawValue, "path": path])`.
//
// Fields keep the order in which they are written, and nil becomes `null`. `JSONEncoder` does
// neither, and it cannot escape names that are not UTF-8.

package import Base
import MartletKit

package protocol JSONConvertible {
    var json: JSON { get }
}

extension JSON: JSONConvertible {
    package var json: JSON { self }

    package init(_ fields: KeyValuePairs<String, any JSONConvertible>) {
        self = .object(fields.map { ($0.key, $0.value.json) })
    }

    /// The fields of two objects, in order.
    package static func + (left: JSON, right: JSON) -> JSON {
        guard case .object(let first) = left, case .object(let second) = right else { return left }
        return .object(first + second)
    }
}

extension String: JSONConvertible { package var json: JSON { .string(self) } }
extension Bool: JSONConvertible { package var json: JSON { .bool(self) } }
extension Double: JSONConvertible { package var json: JSON { .double(self) } }
extension Int: JSONConvertible { package var json: JSON { .integer(Int64(self)) } }
extension UnsignedInteger { package var json: JSON { .unsigned(UInt64(self)) } }
extension UInt8: JSONConvertible {}
extension UInt16: JSONConvertible {}
extension UInt32: JSONConvertible {}
extension UInt64: JSONConvertible {}

extension Optional: JSONConvertible where Wrapped: JSONConvertible {
    package var json: JSON { self?.json ?? .null }
}

extension Array: JSONConvertible where Element: JSONConvertible {
    package var json: JSON { .array(map { $0.json }) }
}
