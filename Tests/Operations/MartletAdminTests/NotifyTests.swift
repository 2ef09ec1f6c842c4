// Addresses of receivers, the encoding of messages, and what the reports say about them.

import Base
import Foundation
import MartletAdmin
import MartletKit
import Testing
import Transport
import Wire

@Suite struct NotifyTests {
    @Test("A label has no secret, and an address that a program could misread is refused")
    func addresses() {
        let labels = [
            "mailto:root": "mailto:root", "mailto:o'neil+x@a.org": "mailto:o'neil+x@a.org",
            "https://u:secret@a.org:8443/secret": "https://a.org:8443/...",
            "https://a.org?secret": "https://a.org/...", "http://[::1]:80/x": "http://[::1]:80/...",
        ]
        for (address, label) in labels { #expect((try? ReceiverAddress(address))?.label == label) }
        let invalid = [
            "", "a@b.org", "mailto:", "mailto:-oQ", "mailto:a@b,c@d", "mailto:/etc/x", "mailto:|x",
            "mailto:a@", "mailto:a@b\nBcc:c", "mailto:a@b?subject=x", "https://", "https:/a",
            "https://a/b c", "https://a:0/", "https://u:pa/ss@a/", "http://a.org/x", "file:///x",
            "http://127.0.0.1.a.org/", "https://a/" + String(repeating: "x", count: 2_048),
        ]
        for address in invalid { #expect((try? ReceiverAddress(address)) == nil, "\(address)") }
    }

    @Test("Names stay text in a chat, and the URL stays out of the arguments")
    func webhook() throws {
        let body =
            "<!channel> @all ``` &lt; \"a\\b\" root@host\n" + String(repeating: "<ä", count: 3_000)
        let envelope = Envelope(
            to: try ReceiverAddress("https://a.org/secret\"x"), title: "T", body: body,
            isCritical: false)
        #expect(!envelope.arguments.joined().contains("secret") && envelope.arguments[0] == "-q")
        // curl and JSON quote these characters alike.
        let options = try envelope.input.split(separator: "\n").map { line in
            try JSONDecoder().decode(String.self, from: Data(line.drop { $0 != "\"" }.utf8))
        }
        #expect(options[0] == "https://a.org/secret\"x")
        let content = try #require(options.first { $0.hasPrefix("{") })
        let fields = try JSONDecoder().decode([String: String].self, from: Data(content.utf8))
        let (text, plain) = try (#require(fields["text"]), #require(fields["message"]))
        let start = #"\074!channel> \100all \140\140\140 \046lt; "a\b" root@host"#
        #expect(text.hasPrefix("T\n```\n" + start) && text.hasSuffix("...\n```"))
        #expect(
            plain.hasPrefix("<!channel> @all") && max(text.utf8.count, plain.utf8.count) < 4_000)
    }

    @Test("Of any number of hosts without a quorum, few report it, and one within half a minute")
    func outageTurns() {
        for state in [PortState.open, .closed] {
            let waits = (0..<300).compactMap {
                OutageTurn.wait(behind: Array(repeating: state, count: $0))
            }
            #expect(
                waits.count <= 8 && waits.count { $0 < .seconds(60) } == (state == .open ? 1 : 5))
        }
        #expect(
            OutageTurn.wait(behind: Array(repeating: PortState.silent, count: 299)) == .seconds(20))
    }

    @Test("Health reports a failed delivery and a missing notifier, but no missing receiver")
    func health() throws {
        var overview = SampleCell().overview
        func report() throws -> HealthReport { try HealthReport(overview, UnaskedLeader()) }
        overview.notifications.isComplete = true
        #expect(try report().level == .ok)
        #expect(StatusReport(overview).text.contains("to do         nobody is told of a failure"))
        overview.notifications.taken = [.notify]
        overview.notifications.declined = [.snapshots, .keyCopy]
        overview.notifications.receivers = [
            ReceiverStatus(label: "mailto:a", tests: 0, delivery: DeliveryStatus(receiver: 1))
        ]
        #expect(try report().text.contains("NOTIFY_FAILED: no notifier runs"))
        let status = StatusReport(overview).text
        #expect(status.contains("no notifier runs") && !status.contains("to do"))
        overview.notifications.notifiers = [
            NotifierInfo(id: 1, host: "h", address: "", missing: "")
        ]
        #expect(try report().level == .ok)
        overview.notifications.receivers[0].delivery = .init(receiver: 1, host: "h", failure: "no")
        #expect(try report().text.contains("receiver 1 (mailto:a) failed on h: no"))
    }
}
