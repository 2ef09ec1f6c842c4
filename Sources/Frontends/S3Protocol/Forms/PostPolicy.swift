// The policy of a POST form: what its signer allows a browser to send.
//
// Invariant: a field that has an effect is accepted only if a condition names it (G2).

import Base

struct PostPolicy {
    private struct Condition {
        var field: String
        var value: String
        var isPrefix = false
    }

    private let expiration: Timestamp
    private var conditions: [Condition] = []
    private(set) var sizes: (least: UInt64, most: UInt64) = (0, S3Limits.content)

    init(base64 text: String) throws(S3Error) {
        // Some encoders break their lines.
        let encoded = String(utf8: text.utf8.filter { $0 > 0x20 })
        let unreadable = Self.malformed("it must be a JSON object in Base64")
        guard let bytes = [UInt8](base64: encoded) else { throw unreadable }
        let root = try JSON(policy: bytes) { _ in unreadable }
        guard case .object(let fields) = root else { throw unreadable }
        guard fields.count == 2, let list = root["conditions"]?.items,
            let expiration = root["expiration"]?.text.flatMap(Timestamp.init(date:))
        else {
            throw Self.malformed("it needs conditions, and an expiration as 2030-01-01T00:00:00Z")
        }
        self.expiration = expiration
        for condition in list { try add(condition) }
    }

    private mutating func add(_ condition: JSON) throws(S3Error) {
        func text(_ value: JSON) -> String? { value.text ?? value.number.map { "\($0)" } }
        if case .object(let fields) = condition, !fields.isEmpty {
            for (name, value) in fields {
                guard let value = text(value) else { throw Self.malformed("a value is no string") }
                conditions.append(Condition(field: name.lowercased(), value: value))
            }
            return
        }
        guard let items = condition.items, items.count == 3, let first = text(items[1]),
            let second = text(items[2])
        else { throw Self.malformed("a condition is an object, or a list of three values") }
        switch (items[0].text?.lowercased(), first.lowercased().after("$")) {
        case ("eq", let field?): conditions.append(Condition(field: field, value: second))
        case ("starts-with", let field?):
            conditions.append(Condition(field: field, value: second, isPrefix: true))
        case ("content-length-range", _):
            guard let least = UInt64(digits: first.utf8), let most = UInt64(digits: second.utf8)
            else { throw Self.malformed("content-length-range needs two sizes") }
            sizes = (max(sizes.least, least), min(sizes.most, most))
        default:
            throw Self.malformed("conditions are eq, starts-with with a $name, or a length range")
        }
    }

    private static func malformed(_ reason: String) -> S3Error {
        S3Error(.invalidPolicyDocument, "The form's policy is not valid: \(reason).")
    }

    /// `fields` include the bucket. A missing field counts as empty.
    func check(_ fields: [String: String], at now: Timestamp) throws(S3Error) {
        func denied(_ reason: String) -> S3Error {
            S3Error(.accessDenied, "Invalid according to Policy: \(reason).")
        }
        guard now < expiration else { throw denied("Policy expired") }
        for condition in conditions where !Self.holds(condition, fields[condition.field] ?? "") {
            throw denied("the condition on \(condition.field.prefix(64)) has failed")
        }
        let named = Set(conditions.map(\.field))
        for name in fields.keys.sorted() where !named.contains(name) && !Self.isExempt(name) {
            throw denied("no condition names the field \(name.prefix(64))")
        }
    }

    private static func holds(_ condition: Condition, _ value: String) -> Bool {
        guard condition.isPrefix else { return value.utf8.elementsEqual(condition.value.utf8) }
        // A browser takes the last of several types, so `image/png, text/html` is a page.
        let types = condition.field == "content-type" ? value.items(separatedBy: ",") : []
        return ([value] + types).allSatisfy { $0.utf8.starts(with: condition.value.utf8) }
    }

    /// A checksum can only make an upload fail.
    private static func isExempt(_ name: String) -> Bool {
        ["policy", "signature", "x-amz-signature", "awsaccesskeyid"].contains(name)
            || name.hasPrefix("x-ignore-") || name.hasPrefix("x-amz-checksum-")
    }
}
