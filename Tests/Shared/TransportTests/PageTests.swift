// Browsers on the port of a server.

import Base
import Glibc
import Testing
import Transport

private final class Browser {
    let caller: RawCaller
    init(port: Int) { caller = RawCaller(port: port) }
}

@Suite struct PageTests {
    /// What a server says to these bytes, until it closes the connection or says no more for long.
    private func answer(_ address: PeerAddress, _ text: String) throws -> String {
        let caller = RawCaller(port: address.port)
        caller.send(Array(text.utf8))
        let said = caller.readToEnd()
        return String(decoding: try #require(said), as: UTF8.self)
    }

    @Test("The first bytes tell a browser from a client; both are served on one port")
    func both() throws {
        let server = EchoServer()
        defer { server.stop() }
        let address = try server.listen { request, reply in
            reply(request.path == "/page" ? WebReply("<b>\(request.target)") : .notFound)
        }
        let found = try answer(
            address, "GET /page?x=1 HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n")
        #expect(found.hasPrefix("HTTP/1.1 200 OK\r\n") && found.hasSuffix("\r\n\r\n<b>/page?x=1\n"))
        #expect(found.contains("content-type: text/plain; charset=utf-8\r\n"))
        #expect(found.contains("x-content-type-options: nosniff\r\n"))
        let absent = try answer(address, "GET / HTTP/1.0\r\n\r\n")
        #expect(absent.hasPrefix("HTTP/1.0 404 ") || absent.hasPrefix("HTTP/1.1 404 "))
        let change = try answer(address, "POST /page HTTP/1.0\r\ncontent-length: 0\r\n\r\n")
        #expect(change.contains(" 405 ") && change.contains("read only"))
        let nonsense = try answer(address, "GETTING NOWHERE\r\n\r\n")
        #expect(!nonsense.contains("200"))
        let dialer = Dialer(identity: identity(), keys: KeyRing(key))
        defer { dialer.shutDown() }
        try dialer.connect(to: address).close()
        // Who says nothing is not waited for.
        let silent = RawCaller(port: address.port)
        let said = silent.readToEnd()
        #expect(said?.isEmpty == true)
        #expect(server.counters.statistics.refusedHandshakes > 0)
    }

    @Test("Questions that do not wait for answers end the connection, and nothing else")
    func impatient() throws {
        let server = EchoServer()
        defer { server.stop() }
        let page = String(repeating: "x", count: 100_000)
        let address = try server.listen { _, reply in reply(WebReply(page)) }
        let changes = String(repeating: "PUT / HTTP/1.1\r\n\r\n", count: 20_000)
        let questions = String(repeating: "GET / HTTP/1.1\r\n\r\n", count: 20_000)
        for burst in ["GET / HTTP/1.1\r\n\r\n" + changes, questions] {
            let said = try answer(address, burst)
            #expect(said.utf8.count < 10 * page.utf8.count)
        }
        #expect(try answer(address, "GET / HTTP/1.0\r\n\r\n").contains(" 200 "))
    }

    @Test("Browsers can't keep clients out, however many they are")
    func crowd() throws {
        let server = EchoServer()
        defer { server.stop() }
        let address = try server.listen { _, _ in }
        let crowd = (0..<80).map { _ in Browser(port: address.port) }
        for browser in crowd { browser.caller.send(Array("GET /slow HTTP/1.1\r\n".utf8)) }
        let dialer = Dialer(identity: identity(), keys: KeyRing(key))
        defer { dialer.shutDown() }
        try dialer.connect(to: address).close()
        // Those above the bound are turned away.
        var turnedAway: UInt64 = 0
        for _ in 0..<200 where turnedAway < 16 {
            usleep(10_000)
            turnedAway = server.counters.statistics.refusedHandshakes
        }
        #expect(turnedAway == 16)
        withExtendedLifetime(crowd) {}
    }
}
