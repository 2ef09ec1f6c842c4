// The rules of a bucket for cross-origin requests from browsers.

package struct CORSRules: Sendable {
    private struct Rule {
        var id: String?
        var origins, methods, headers, exposed: [String]
        var maxAge: UInt64?
    }
    private static let limit = 100
    private let rules: [Rule]

    /// Also reads the stored document, which a user of a mount may have written (G6).
    package init(document: [UInt8]) throws(S3Error) {
        let root = try XMLElement(document: document, root: "CORSConfiguration")
        try root.allow("CORSRule")
        guard (1...Self.limit).contains(root.children.count) else {
            throw XMLElement.malformed("it needs 1 to \(Self.limit) rules")
        }
        rules = try root.children.map { (element) throws(S3Error) in
            try element.allow(
                "ID", "AllowedOrigin", "AllowedMethod", "AllowedHeader", "ExposeHeader",
                "MaxAgeSeconds")
            _ = try (element.require("AllowedOrigin"), element.require("AllowedMethod"))
            func texts(_ name: String) -> [String] { element.all(name).map(\.string) }
            let rule = Rule(
                id: element.first("ID")?.string, origins: texts("AllowedOrigin"),
                methods: texts("AllowedMethod"), headers: texts("AllowedHeader"),
                exposed: texts("ExposeHeader"), maxAge: try element.first("MaxAgeSeconds")?.number()
            )
            guard rule.methods.allSatisfy(["GET", "PUT", "HEAD", "POST", "DELETE"].contains),
                (rule.origins + rule.headers).allSatisfy({ $0.utf8.count { $0 == 0x2A } <= 1 }),
                element.children.allSatisfy({ HTTPField.isValue($0.text) })
            else {
                throw S3Error(
                    .invalidRequest,
                    "A CORS rule can allow GET, PUT, HEAD, POST and DELETE. Its values can have "
                        + "one wildcard, and no control characters.")
            }
            return rule
        }
    }

    package var response: S3Response {
        S3Response(document: "CORSConfiguration") { xml in
            for rule in rules {
                xml.element("CORSRule") { xml in
                    xml.add("ID", rule.id)
                    for text in rule.origins { xml.add("AllowedOrigin", text) }
                    for text in rule.methods { xml.add("AllowedMethod", text) }
                    for text in rule.headers { xml.add("AllowedHeader", text) }
                    for text in rule.exposed { xml.add("ExposeHeader", text) }
                    xml.add("MaxAgeSeconds", rule.maxAge.map { String($0) })
                }
            }
        }
    }

    /// The headers that permit a request or a preflight; nil if no rule does.
    package func headers(for request: S3Request) -> [HTTPField]? {
        let isPreflight = request.method == "OPTIONS"
        let method = isPreflight ? request["access-control-request-method"] : request.method
        let asked = (isPreflight ? request["access-control-request-headers"] ?? "" : "")
            .lowercased().items(separatedBy: ",")
        guard let origin = request["origin"], let method,
            let rule = rules.first(where: { rule in
                rule.methods.contains(method) && rule.origins.contains { Self.matches(origin, $0) }
                    && asked.allSatisfy { name in
                        rule.headers.contains { Self.matches(name, $0.lowercased()) }
                    }
            })
        else { return nil }
        let isPublic = rule.origins.contains("*")
        return [
            ("allow-origin", [isPublic ? "*" : origin]), ("allow-methods", rule.methods),
            ("allow-credentials", isPublic ? [] : ["true"]), ("allow-headers", asked),
            ("expose-headers", rule.exposed), ("max-age", rule.maxAge.map { ["\($0)"] } ?? []),
        ].filter { !$1.isEmpty }
            .map { HTTPField("access-control-" + $0, $1.joined(separator: ", ")) }
    }

    private static func matches(_ text: String, _ pattern: String) -> Bool {
        let (text, (start, end)) = (Array(text.utf8), ArraySlice(pattern.utf8).cut(at: "*"))
        guard let end else { return text[...] == start }
        return text.starts(with: start) && text.dropFirst(start.count).suffix(end.count) == end
    }
}
