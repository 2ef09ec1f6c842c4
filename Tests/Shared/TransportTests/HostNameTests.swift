// Host names with several addresses, and name servers that are slow or fail.

import Base
import Glibc
import NIOCore
import Synchronization
import Testing
import Transport
import Wire

private func addresses(_ texts: String...) -> HostResolver.Answer {
    .success(texts.compactMap { try? SocketAddress(ipAddress: $0, port: 0) })
}

struct HostNameTests {
    private static let secureKey = CellKey(bytes: key.bytes, isSecure: true).unsafelyUnwrapped

    private func call(_ network: String, _ resolver: HostResolver) -> TransportError? {
        let credentials = Credentials(identity: identity(), keys: KeyRing(Self.secureKey))
        let dialer = Dialer(credentials: credentials, resolver: resolver)
        defer { dialer.shutDown() }
        do throws(TransportError) {
            _ = try dialer.connect(to: PeerAddress(network: network, socket: "", machine: ""))
                .call(Frame(kind: .readRequest, head: [1]), timeout: .seconds(10))
            return nil
        } catch {
            return error
        }
    }

    @Test("HOST[:PORT] takes IPv6 addresses with and without brackets")
    func parsing() {
        let valid = [
            "h1": "h1:7420", "h1:9": "h1:9", "10.0.0.1": "10.0.0.1:7420",
            "fd88::1": "[fd88::1]:7420", "[fd88::1]": "[fd88::1]:7420", "[::1]:9": "[::1]:9",
            "fd88::5:21": "[fd88::5:21]:7420", "fe80::1%eth0": "[fe80::1%eth0]:7420",
            ":::9": "[::]:9",
        ]
        for (text, expected) in valid {
            #expect(NetworkName(text, defaultPort: 7_420)?.description == expected)
        }
        for text in ["", ":9", "h:", "h:x", "h:70000", "[::1", "a:b:9", "h 1", "http://h"] {
            #expect(NetworkName(text, defaultPort: 7_420) == nil, "\(text)")
        }
        #expect(NetworkName("fd88::1") == nil)
    }

    @Test("Any one live address of a name is enough; a failure names all addresses")
    func severalAddresses() throws {
        let server = EchoServer()
        defer { server.stop() }
        let name = "server:\(try server.listen().port)"
        for answer in [
            addresses("::1", "127.0.0.1"), addresses("127.0.0.1", "::1"),
            addresses("127.0.0.2", "127.0.0.3", "127.0.0.1"),
        ] {
            #expect(call(name, HostResolver { _ in answer }) == nil)
        }
        let error = try #require(call(name, HostResolver { _ in addresses("127.0.0.2", "::1") }))
        #expect("\(error)".contains("127.0.0.2: ") && "\(error)".contains("::1: "))
    }

    @Test("An address with the wrong server behind it is tried last from then on")
    func foreignServer() throws {
        let (server, other) = (EchoServer(), EchoServer(refusal: .unknownKey))
        defer { for server in [server, other] { server.stop() } }
        let port = try server.listen().port
        _ = try other.listen(network: "127.0.0.2:\(port)")
        let resolver = HostResolver(refreshInterval: .zero) { _ in
            addresses("127.0.0.2", "127.0.0.1")
        }
        _ = call("server:\(port)", resolver)
        for _ in 0..<3 { #expect(call("server:\(port)", resolver) == nil) }
    }

    @Test("A lookup may take longer than the connect timeout, and delays no other name")
    func slowLookup() throws {
        let server = EchoServer()
        defer { server.stop() }
        let port = try server.listen().port
        let isReleased = Atomic(false)
        defer { isReleased.store(true, ordering: .relaxed) }
        let resolver = HostResolver { host in
            while host == "stuck", !isReleased.load(ordering: .relaxed) { usleep(10_000) }
            usleep(UInt32(Limits.connectTimeout.nanoseconds / 1_000) + 200_000)
            return addresses("127.0.0.1")
        }
        #expect(resolver.failures(ofAll: ["stuck"], within: .zero).count == 1)
        #expect(call("server:\(port)", resolver) == nil)
    }

    @Test("Known addresses outlast a name server failure, and new addresses replace them")
    func cache() throws {
        let server = EchoServer()
        defer { server.stop() }
        let name = "server:\(try server.listen().port)"
        let failure = HostResolver.Answer.failure(LookupFailure(host: "server", reason: "down"))
        let state = Mutex((answer: failure, lookups: 0))
        let resolver = HostResolver(refreshInterval: .zero) { _ in
            state.withLock {
                $0.lookups += 1
                return $0.answer
            }
        }
        func publish(_ answer: HostResolver.Answer) {
            state.withLock { $0 = (answer, 0) }
            for _ in 0..<10_000 where state.withLock({ $0.lookups < 2 }) {
                _ = resolver.resolve(["server"])
                usleep(1_000)
            }
        }
        #expect(call(name, resolver)?.description.contains("DNS") == true)
        publish(addresses("127.0.0.2"))
        #expect(call(name, resolver)?.description.contains("127.0.0.2") == true)
        for answer in [addresses("127.0.0.1"), failure] {
            publish(answer)
            #expect(call(name, resolver) == nil)
        }
    }

    @Test("A listener binds every address of its name")
    func listener() throws {
        let server = EchoServer()
        defer { server.stop() }
        let resolver = HostResolver { _ in addresses("127.0.0.1", "127.0.0.2") }
        let port = try server.listen(network: "server:0", resolver: resolver).port
        for host in ["127.0.0.1", "127.0.0.2"] { #expect(call("\(host):\(port)", resolver) == nil) }
    }
}
