// The ACL of S3. It reports who can read an object; modes, POSIX ACLs and the policy decide that.

/// The values of `x-amz-acl` that have an effect.
package enum CannedACL: String, Sendable {
    case `private`
    case bucketOwnerFullControl = "bucket-owner-full-control"

    /// The values that would open something to everybody, or to all keys.
    package static let publicNames = ["public-read", "public-read-write", "authenticated-read"]
}

package struct AccessGrants: Equatable, Sendable {
    package enum Reader: Hashable, Comparable, Sendable {
        case user(UInt32)
        /// S3 has no Unix groups, so one appears as the user `group:ID`.
        case group(UInt32)
        case otherKeys
        case anonymous
    }
    private static let groups = "http://acs.amazonaws.com/groups/global/"

    private let owner: UInt32
    /// Each grantee's ID or URI, and its permission.
    private let grants: [[String]]

    package init(owner: UInt32, readers: Set<Reader> = []) {
        let others = readers.sorted().map { reader in
            switch reader {
            case .user(let id): "\(id)"
            case .group(let id): "group:\(id)"
            case .otherKeys: Self.groups + "AuthenticatedUsers"
            case .anonymous: Self.groups + "AllUsers"
            }
        }
        (self.owner, grants) = (
            owner, [["\(owner)", "FULL_CONTROL"]] + others.map { [$0, "READ"] }
        )
    }

    /// Whether the body of a PUT has exactly these grants.
    package func isStated(by document: [UInt8]) throws(S3Error) -> Bool {
        let stated = try Self.read(document)
        return Set(stated.grants) == Set(grants) && stated.owner ?? "\(owner)" == "\(owner)"
    }

    /// Whether the body of a PUT has a grant to everybody, or to all keys.
    package static func arePublic(in document: [UInt8]) throws(S3Error) -> Bool {
        try read(document).grants.contains { $0[0].hasPrefix(groups) }
    }

    private static func read(_ document: [UInt8]) throws(S3Error) -> (
        owner: String?, grants: [[String]]
    ) {
        let root = try XMLElement(document: document, root: "AccessControlPolicy")
        try root.allow("Owner", "AccessControlList")
        let stated = try root.require("AccessControlList").children.map { (grant) throws(S3Error) in
            let grantee = try grant.require("Grantee")
            let name = grantee.first("ID") ?? grantee.first("URI")
            return [name?.string ?? "", try grant.require("Permission").string]
        }
        return (root.first("Owner")?.first("ID")?.string, stated)
    }

    package var response: S3Response {
        S3Response(document: "AccessControlPolicy") { xml in
            xml.add("Owner", user: owner)
            xml.element("AccessControlList") { xml in
                for grant in grants {
                    let isGroup = grant[0].hasPrefix(Self.groups)
                    let type =
                        "xmlns:xsi=\"http://www.w3.org/2001/XMLSchema-instance\" "
                        + "xsi:type=\"\(isGroup ? "Group" : "CanonicalUser")\""
                    xml.element("Grant") { xml in
                        xml.element("Grantee", attributes: type) { xml in
                            for name in isGroup ? ["URI"] : ["ID", "DisplayName"] {
                                xml.add(name, grant[0])
                            }
                        }
                        xml.add("Permission", grant[1])
                    }
                }
            }
        }
    }
}

extension XMLWriter {
    /// Users are known by their numbers.
    package mutating func add(_ name: String, user: UInt32) {
        element(name) { xml in
            xml.add("ID", "\(user)")
            xml.add("DisplayName", "\(user)")
        }
    }
}
