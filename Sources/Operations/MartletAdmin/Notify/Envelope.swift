// Encodes a message as the arguments and the standard input of sendmail or curl.
//
// Invariants:
//  1. The URL of a webhook is only in the input, which other users cannot read.
//  2. No text of the body can become a header, an option of curl, a mention or a link.

package import Base

package struct Envelope: Sendable {
    /// ntfy refuses more than 4,096 bytes, and Slack splits a text at 4,000 characters.
    private static let chatLength = 3_400
    static let timeout = Interval.seconds(20)

    let address: ReceiverAddress
    package let arguments: [String]
    package let input: String

    /// `title` must be printable ASCII, and the lines of `body` shorter than 998 bytes.
    package init(to address: ReceiverAddress, title: String, body: String, isCritical: Bool) {
        self.address = address
        switch address {
        case .mail(let mailbox):
            arguments = ["-i", "--", mailbox]
            // The mail system adds the sender and the date, as it is configured.
            let headers = [
                "To: \(mailbox)", "Subject: \(title)", "Auto-Submitted: auto-generated",
                "MIME-Version: 1.0", "Content-Type: text/plain; charset=utf-8",
                "Content-Transfer-Encoding: 8bit",
            ]
            input = headers.joined(separator: "\n") + "\n\n" + body + "\n"
        case .webhook(let url, let origin):
            // -q must come first. It keeps curl from reading a .curlrc.
            arguments = ["-q", "--silent", "--globoff", "--config", "-"]
            // Slack and Mattermost show `text`. The headers make ntfy show the other two fields.
            let content = JSON([
                "text": "\(title)\n```\n\(Self.inert(body).clipped(to: Self.chatLength))\n```",
                "title": title, "message": body.clipped(to: Self.chatLength),
            ])
            let headers = [
                "Content-Type: application/json", "X-Template: yes", "X-Title: {{.title}}",
                "X-Message: {{.message}}", "X-Priority: \(isCritical ? "high" : "default")",
            ]
            var options: [(String, String)] = [
                ("url", url), ("proto", "=https,http"), ("output", "/dev/null"),
                ("max-time", "\(Self.timeout.wholeSeconds)"), ("write-out", "%{http_code}"),
                ("data-raw", content.encoded()),
            ]
            // A proxy would see a plain request, which is meant for this host.
            if origin.hasPrefix("http:") { options.append(("noproxy", "*")) }
            options += headers.map { ("header", $0) }
            // Neither an address nor JSON has control characters.
            input = options.map { "\($0.0) = \($0.1.doubleQuoted)\n" }.joined()
        }
    }

    /// Writes the characters that could end a code block, or begin an entity, a link or a mention,
    /// as octal escapes. Slack's own entities would stay visible in Mattermost.
    private static func inert(_ text: String) -> String {
        var (result, isInWord) = (String.UnicodeScalarView(), false)
        for scalar in text.unicodeScalars {
            switch scalar {
            case "`": result += "\\140".unicodeScalars
            case "<": result += "\\074".unicodeScalars
            case "&": result += "\\046".unicodeScalars
            case "@" where !isInWord: result += "\\100".unicodeScalars
            default: result.append(scalar)
            }
            isInWord = scalar.isASCII && (scalar.properties.isAlphabetic || "0"..."9" ~= scalar)
        }
        return String(result)
    }
}
