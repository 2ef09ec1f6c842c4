// The lifecycle rules of a bucket: when objects expire, and when uploads are aborted.
//
// Invariant: a document with an unknown, repeated or misplaced element is refused, because a filter
// that is misread would select more objects (G3).

package import Base

package struct LifecycleRules: Sendable {
    private struct Rule {
        let element: XMLElement
        let id: String
        let isEnabled: Bool
        var prefix: [UInt8] = []
        var tags: [Tag] = []
        var sizes: (above: UInt64?, below: UInt64?)
        var days: UInt64?
        var date: Timestamp?
        var abortDays: UInt64?
    }
    private static let (limit, idLength, mostDays) = (1_000, 255, 36_500 as UInt64)
    /// Tests shorten it.
    package static let day = Interval.seconds(86_400)

    private static let sizeHeader = "x-amz-transition-default-minimum-object-size"
    private static let (fixedSize, varyingSize) = (
        "all_storage_classes_128K", "varies_by_storage_class"
    )
    /// A comment, so that gateways of release 0.3.0 still read the rules.
    private static let varyingMark: [UInt8] = Array("<!--\(varyingSize)-->".utf8)

    private var rules: [Rule] = []
    private let day: Interval
    /// The value of `sizeHeader`. No rule has a transition, but clients wait until a GET shows it.
    private var sizeVaries = false

    /// Nil if the rules are invalid, or belong to another bucket. A copy or a clone of a bucket has
    /// its attributes, but must not lose its files (G16).
    package init?(stored: [UInt8], of bucket: [UInt8], day: Interval = day) {
        guard case (bucket[...], let document?) = stored[...].cut(at: "/"),
            let rules = try? Self(document: Array(document), day: day)
        else { return nil }
        self = rules
        sizeVaries = document.suffix(Self.varyingMark.count).elementsEqual(Self.varyingMark)
    }
    package func stored(for bucket: [UInt8]) -> [UInt8] {
        let stored: [UInt8] = bucket + [.slash] + response.body
        return sizeVaries ? stored + Self.varyingMark : stored
    }

    package init(of request: S3Request, document: [UInt8]) throws(S3Error) {
        try self.init(document: document)
        let size = request[Self.sizeHeader] ?? ""
        guard ["", Self.fixedSize, Self.varyingSize].contains(size) else {
            throw S3Error(
                .invalidArgument,
                "\(Self.sizeHeader) must be \(Self.fixedSize) or \(Self.varyingSize).")
        }
        sizeVaries = size == Self.varyingSize
    }

    package init(document: [UInt8], day: Interval = day) throws(S3Error) {
        self.day = day
        let root = try XMLElement(document: document, root: "LifecycleConfiguration")
        try root.allowOnce(repeated: "Rule")
        guard (1...Self.limit).contains(root.children.count) else {
            throw XMLElement.malformed("it needs 1 to \(Self.limit) rules")
        }
        var ids = Set(root.children.compactMap { $0.first("ID")?.string })
        var number = 0
        for element in root.children {
            var id = try element.first("ID")?.leaf().string ?? ""
            while id.isEmpty {
                number += 1
                if ids.insert("rule-\(number)").inserted { id = "rule-\(number)" }
            }
            rules.append(try Self.rule(element, id: id))
        }
        guard Set(rules.map(\.id)).count == rules.count,
            rules.allSatisfy({ $0.id.utf8.count <= Self.idLength })
        else { throw S3Error(.invalidArgument, "Rules need distinct IDs of up to 255 bytes.") }
    }

    private static func rule(_ element: XMLElement, id: String) throws(S3Error) -> Rule {
        if element.children.contains(where: { $0.name.hasSuffix("Transition") }) {
            throw .unsupported("A transition to another storage class")
        }
        let actions = [
            "Expiration", "AbortIncompleteMultipartUpload", "NoncurrentVersionExpiration",
        ]
        try element.allowOnce(
            "ID", "Status", "Prefix", "Filter", actions[0], actions[1], actions[2])
        let status = try element.require("Status").leaf().string
        guard ["Enabled", "Disabled"].contains(status),
            element.first("Prefix") == nil || element.first("Filter") == nil
        else {
            throw XMLElement.malformed("a rule is Enabled or Disabled, and has Prefix or Filter")
        }
        guard actions.contains(where: { element.first($0) != nil }) else {
            throw S3Error(.invalidRequest, "A rule needs \(actions[0]) or \(actions[1]).")
        }
        var rule = Rule(element: element, id: id, isEnabled: status == "Enabled")
        rule.prefix = try element.first("Prefix")?.leaf().text ?? []
        if let filter = element.first("Filter") { try read(filter: filter, into: &rule) }
        if let expiration = element.first(actions[0]) { try read(expiration, into: &rule) }
        if let abort = element.first(actions[1]) {
            try abort.allowOnce("DaysAfterInitiation")
            rule.abortDays = try days(abort.require("DaysAfterInitiation"))
            guard rule.tags.isEmpty, rule.sizes == (nil, nil) else {
                throw S3Error(.invalidRequest, "Uploads can be selected only by a prefix.")
            }
        }
        // There are no other versions, so this is in effect already.
        if let versions = element.first(actions[2]) {
            try versions.allowOnce("NoncurrentDays", "NewerNoncurrentVersions")
            for child in versions.children { _ = try child.leaf().number() }
        }
        return rule
    }

    private static func read(filter: XMLElement, into rule: inout Rule) throws(S3Error) {
        var terms = filter
        if let all = filter.first("And") {
            try filter.allowOnce("And")
            terms = all
        }
        try terms.allowOnce(
            "Prefix", "ObjectSizeGreaterThan", "ObjectSizeLessThan", repeated: "Tag")
        rule.prefix = try terms.first("Prefix")?.leaf().text ?? []
        rule.sizes.above = try terms.first("ObjectSizeGreaterThan")?.leaf().number()
        rule.sizes.below = try terms.first("ObjectSizeLessThan")?.leaf().number()
        let tags = try terms.all("Tag").map { (tag) throws(S3Error) in
            try tag.allowOnce("Key", "Value")
            let value = try tag.first("Value")?.leaf().text
            return Tag(key: try tag.require("Key").leaf().text, value: value ?? [])
        }
        rule.tags = try TagSet(tags).tags
    }

    private static func read(_ expiration: XMLElement, into rule: inout Rule) throws(S3Error) {
        try expiration.allowOnce("Days", "Date", "ExpiredObjectDeleteMarker")
        _ = try expiration.first("ExpiredObjectDeleteMarker")?.leaf()
        rule.days = try expiration.first("Days").map(days)
        if let text = try expiration.first("Date")?.leaf().string {
            rule.date = Timestamp(date: text)
            guard rule.date.map({ $0.seconds % 86_400 }) == 0 else {
                throw S3Error(
                    .invalidArgument, "Date must be a midnight in UTC, as 2030-01-01T00:00:00Z.")
            }
        }
        guard !expiration.children.isEmpty, rule.days == nil || rule.date == nil else {
            throw XMLElement.malformed("Expiration needs either Days or Date")
        }
    }

    private static func days(_ element: XMLElement) throws(S3Error) -> UInt64 {
        guard let days = try? element.leaf().number(), (1...mostDays).contains(days) else {
            throw S3Error(.invalidArgument, "\(element.name) must be from 1 to \(mostDays).")
        }
        return days
    }

    /// The responses to both a PUT and a GET have it.
    package var transitionSize: HTTPField {
        HTTPField(Self.sizeHeader, sizeVaries ? Self.varyingSize : Self.fixedSize)
    }

    /// The rules as they were given, each with an ID.
    package var response: S3Response {
        // The names of all elements have been checked, so they are safe as markup.
        func write(_ element: XMLElement, _ xml: inout XMLWriter) {
            guard !element.children.isEmpty else { return xml.add(element.name, element.text) }
            xml.element(element.name) { xml in for child in element.children { write(child, &xml) }
            }
        }
        var result = S3Response(document: "LifecycleConfiguration") { xml in
            for rule in rules {
                xml.element("Rule") { xml in
                    xml.add("ID", rule.id)
                    for child in rule.element.children where child.name != "ID" {
                        write(child, &xml)
                    }
                }
            }
        }
        result.headers.append(transitionSize)
        return result
    }

    // MARK: Effects

    /// The prefixes of all keys that can expire. None of them starts with another.
    package var prefixes: [[UInt8]] {
        rules.filter { $0.isEnabled && ($0.days != nil || $0.date != nil) }.map(\.prefix)
            .sorted { $0.lexicographicallyPrecedes($1) }
            .reduce(into: []) { if $0.last.map($1.starts(with:)) != true { $0.append($1) } }
    }

    /// The earliest expiry of an object, and the rule that gives it.
    package func expiry(of object: ObjectInfo, at key: [UInt8]) -> (time: Timestamp, rule: String)?
    {
        guard let start = object.ageStart else { return nil }
        let selecting = rules.filter { rule in
            rule.isEnabled && key.starts(with: rule.prefix)
                && rule.tags.allSatisfy(object.metadata.tags.tags.contains)
                && rule.sizes.above.map { object.size > $0 } != false
                && rule.sizes.below.map { object.size < $0 } != false
        }
        return selecting.compactMap { rule in
            (rule.date ?? rule.days.map { midnight($0, after: start) }).map { ($0, rule.id) }
        }.min { $0.0 < $1.0 }
    }

    package func hasExpired(_ object: ObjectInfo, at key: [UInt8], now: Timestamp) -> Bool {
        expiry(of: object, at: key).map { $0.time <= now } == true
    }

    package func aborts(_ upload: UploadID, of key: [UInt8], now: Timestamp) -> Bool {
        rules.contains { rule in
            rule.isEnabled && key.starts(with: rule.prefix)
                && rule.abortDays.map { midnight($0, after: upload.initiated) <= now } == true
        }
    }

    /// As in Amazon S3, a period ends at the next midnight in UTC. A mount can set any time.
    private func midnight(_ days: UInt64, after start: Timestamp) -> Timestamp {
        let number = start.nanoseconds / day.nanoseconds + Int64(days) + 1
        let (time, overflows) = number.multipliedReportingOverflow(by: day.nanoseconds)
        return Timestamp(nanoseconds: overflows ? .max : time)
    }

    package func header(for object: ObjectInfo, at key: [UInt8]) -> HTTPField? {
        guard let (time, rule) = expiry(of: object, at: key) else { return nil }
        let id = String(utf8: Array(rule.utf8).percentEncoded(keepingSlash: true))
        return HTTPField("x-amz-expiration", "expiry-date=\"\(time.httpDate)\", rule-id=\"\(id)\"")
    }
}

extension XMLElement {
    fileprivate func leaf() throws(S3Error) -> XMLElement {
        try allow()
        return self
    }
}
