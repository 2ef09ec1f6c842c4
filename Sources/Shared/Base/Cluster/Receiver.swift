// The receivers of a cell's messages, and their addresses.
//
// Invariant: the URL of a webhook is a secret, so every text about a receiver uses its `label`.

package struct Receiver: Hashable, Listed, CustomStringConvertible {
    package static let limit = 16
    /// The maximum length of an address, in bytes.
    package static let addressLength = 2_048

    /// Numbers start at 1, and are not reused.
    package var number: UInt32
    package var address: String
    /// The number of test messages that operators have requested.
    package var tests: UInt32

    package init(number: UInt32, address: String, tests: UInt32 = 0) {
        (self.number, self.address, self.tests) = (number, address, tests)
    }
    package static let fields = Fields(
        Self.init(number:address:tests:), Field(\.number),
        Field(\.address, .text(atMost: addressLength)), Field(\.tests))

    /// The address without its secret part.
    package var label: String { (try? ReceiverAddress(address))?.label ?? "an invalid address" }
    package var description: String { label }
}

/// A valid address. It has only printable ASCII, and no program takes it for an option.
package enum ReceiverAddress: Hashable, Sendable {
    case mail(String)
    case webhook(url: String, origin: String)

    /// Why an address is invalid. The text never quotes the address.
    package struct Problem: Error, Hashable {
        package let text: String
    }

    package init(_ address: String) throws(Problem) {
        guard address.utf8.count <= Receiver.addressLength else {
            throw Problem(text: "an address has at most \(Receiver.addressLength) bytes")
        }
        guard address.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7F }) else {
            throw Problem(
                text: "an address has only ASCII characters, and no spaces; percent-encode the "
                    + "others in a URL")
        }
        let scheme = address.prefix { $0 != ":" }.lowercased()
        let rest = address.dropFirst(scheme.count + 1)
        switch scheme {
        case "mailto": self = .mail(try Self.mailbox(rest))
        case "https" where rest.hasPrefix("//"), "http" where rest.hasPrefix("//"):
            let server = try Self.server(rest.dropFirst(2), isSecure: scheme == "https")
            self = .webhook(url: address, origin: "\(scheme)://\(server)")
        default:
            throw Problem(
                text: "a receiver is mailto:USER@DOMAIN, or the https:// URL of a webhook")
        }
    }

    package var label: String {
        switch self {
        case .mail(let mailbox): "mailto:" + mailbox
        case .webhook(_, let origin): origin + "/..."
        }
    }

    /// A mail server would take a name with a slash for a file, and one with a bar for a command.
    private static func mailbox(_ text: Substring) throws(Problem) -> String {
        let parts = text.split(separator: "@", omittingEmptySubsequences: false)
        guard text.count <= 254, parts.count <= 2, isWord(parts[0], allowing: ".-_+='"),
            parts.dropFirst().allSatisfy({ isWord($0, allowing: ".-") })
        else {
            throw Problem(
                text: "mailto: takes one address, such as mailto:admin@example.org or mailto:root")
        }
        return String(text)
    }

    /// The host and port of a URL, without a user and a password.
    private static func server(_ text: Substring, isSecure: Bool) throws(Problem) -> Substring {
        let parts = text.prefix { !"/?#".contains($0) }
            .split(separator: "@", omittingEmptySubsequences: false)
        let server = parts[parts.count - 1]
        let bracket = server.hasPrefix("[") ? server.firstIndex(of: "]") : nil
        let host = bracket.map { server[...$0] } ?? server.prefix { $0 != ":" }
        let port = server.dropFirst(host.count)
        let isHost =
            bracket == nil
            ? isWord(host, allowing: ".-_")
            : host.count > 3
                && host.dropFirst().dropLast().allSatisfy { $0.isHexDigit || ":.".contains($0) }
        let isPort = port.hasPrefix(":") && UInt16(port.dropFirst()) ?? 0 > 0
        guard parts.count <= 2, isHost, server.count <= 260, port.isEmpty || isPort else {
            throw Problem(text: "the URL has no valid host and port")
        }
        let numbers = host.split(separator: ".").map { UInt8($0) }
        let isLoopback =
            host == "localhost" || host == "[::1]"
            || numbers.count == 4 && numbers[0] == 127 && !numbers.contains(nil)
        guard isSecure || isLoopback else {
            throw Problem(
                text: "http:// would expose the URL and the messages to the network: use https://")
        }
        return server
    }

    private static func isWord(_ text: Substring, allowing marks: String) -> Bool {
        !text.isEmpty && text.first != "-"
            && text.allSatisfy { $0.isLetter || $0.isNumber || marks.contains($0) }
    }
}
