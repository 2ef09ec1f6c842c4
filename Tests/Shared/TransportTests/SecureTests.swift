// TLS, and which keys open what. 127.1 is this machine too, but a name as far as a dialer knows: it
// calls there as it would call another host.

import Base
import Glibc
import NIOCore
import NIOPosix
import NIOSSL
import Synchronization
import Testing
import Transport
import Wire

struct SecureTests {
    private static func key(_ byte: UInt8, isSecure: Bool = true) -> CellKey {
        CellKey(bytes: [UInt8](repeating: byte, count: 32), isSecure: isSecure).unsafelyUnwrapped
    }
    private func remote(_ address: PeerAddress) -> PeerAddress {
        PeerAddress(network: "127.1:\(address.port)", socket: "", machine: "")
    }
    /// What becomes of a call with as much as a frame can have, there and back.
    private func call(
        _ address: PeerAddress, _ keys: KeyRing, as role: PeerRole = .client
    ) -> TransportError? {
        let dialer = Dialer(identity: identity(role), keys: keys)
        defer { dialer.shutDown() }
        do throws(TransportError) {
            let connection = try dialer.connect(to: address)
            let bytes = (0..<Limits.framePayload).map {
                UInt8(truncatingIfNeeded: $0 &* 2_654_435_761 >> 13)
            }
            let reply = try connection.call(
                Frame(kind: .readRequest, head: [1], payload: bytes[...]), timeout: .seconds(5))
            #expect(reply.payload.elementsEqual(bytes))
            return nil
        } catch {
            return error
        }
    }
    private func isRefused(_ error: TransportError?, because text: String) -> Bool {
        guard case .refused(.wrongKey, let reason)? = error else { return false }
        return reason.contains(text)
    }

    @Test("A burst that exceeds the socket's buffers arrives whole and in order")
    func burst() throws {
        let server = EchoServer()
        defer { server.stop() }
        let dialer = Dialer(identity: identity(), keys: KeyRing(Self.key(7)))
        defer { dialer.shutDown() }
        let address = remote(try server.listen(keys: KeyRing(Self.key(7))))
        let connection = try dialer.connect(to: address)
        let payloads = (0..<120).map { index in
            [UInt8](repeating: UInt8(index), count: [Limits.framePayload, 9, 70_000][index % 3])
        }
        let echoes = Mutex<[[UInt8]?]>([])
        for payload in payloads {
            let frame = Frame(kind: .readRequest, head: [1], payload: payload[...])
            connection.start(frame, timeout: .seconds(20)) { reply in
                echoes.withLock { $0.append(try? Array(reply.get().payload)) }
            }
        }
        _ = try connection.call(Frame(kind: .readRequest, head: [1]), timeout: .seconds(20))
        let isWhole = echoes.withLock { echoes in
            echoes.elementsEqual(payloads) { echo, sent in
                echo?.count == sent.count && memcmp(echo ?? [], sent, sent.count) == 0
            }
        }
        #expect(isWhole)
    }

    @Test("A key that asks for it is shown within TLS, to servers of the cell only")
    func certificates() throws {
        let server = EchoServer()
        defer { server.stop() }
        let address = remote(try server.listen(keys: KeyRing(Self.key(7))))
        #expect(call(address, KeyRing(Self.key(7))) == nil)
        #expect(isRefused(call(address, KeyRing(Self.key(8))), because: "another cell"))
        for days in [-40, 40] {
            let late = EchoServer()
            defer { late.stop() }
            let wrong = KeyRing([Self.key(7)]) { time(nil) + days * 86_400 }
            let address = remote(try late.listen(keys: wrong))
            #expect(isRefused(call(address, KeyRing(Self.key(7))), because: "not valid now"))
        }
    }

    @Test("A gateway's certificate does not pass for that of a server (S20)")
    func gatewayCertificate() throws {
        let (certificate, keys) = (ServerCertificate(), [Self.key(7)])
        var point: [UInt8] = []
        try certificate.renew(for: ["127.0.0.1", "s3.example", "*.s3.example"]) { request in
            point = request.point
            return request.chain(signedWith: keys)
        }
        let gateway = try HTTPListener(
            on: "127.0.0.1:0", security: .given(certificate), connections: 9
        ) { _ in }
        defer { gateway.close() }
        let address = remote(PeerAddress(network: gateway.address, socket: "", machine: ""))
        #expect(isRefused(call(address, KeyRing(keys)), because: "certificate"))
        for name in ["martlet", "MARTLET.", "a,DNS:martlet", "*.", ""] {
            #expect(CertificateRequest(point: point, name: name).chain(signedWith: keys).isEmpty)
        }
        #expect(CertificateRequest(point: [4], name: "s3").chain(signedWith: keys).isEmpty)
    }

    @Test(
        "Those speak who have a key in common; the end of a key ends its connections",
        arguments: [false, true])
    func rotation(wasSecure: Bool) throws {
        let server = EchoServer()
        defer { server.stop() }
        let (old, new) = (Self.key(7, isSecure: wasSecure), Self.key(8))
        let keys = KeyRing(old)
        let address = remote(try server.listen(keys: keys))
        let dialer = Dialer(identity: identity(), keys: KeyRing(old))
        defer { dialer.shutDown() }
        let early = try dialer.connect(to: address)
        let steps = [[old], [new, old], [new]]
        for own in steps {
            keys.replace(with: own)
            for other in steps {
                let isShared = other.contains(where: own.contains)
                #expect((call(address, KeyRing(other)) == nil) == isShared)
                #expect((call(address, KeyRing(other.map { $0.clientKey(5) })) == nil) == isShared)
            }
            let answer = try? early.call(Frame(kind: .readRequest, head: [1]), timeout: .seconds(5))
            #expect((answer != nil) == own.contains(old))
        }
    }

    @Test("A client's own key proves its number, and makes nobody a server")
    func grants() throws {
        let server = EchoServer()
        defer { server.stop() }
        let address = remote(try server.listen(keys: KeyRing(Self.key(7))))
        let own = Self.key(7).clientKey(5)
        #expect(call(address, KeyRing(own)) == nil)
        for role in [PeerRole.master, .chunkServer] {
            #expect(
                isRefused(
                    call(address, KeyRing(own), as: role),
                    because: "\(role.words) needs the cell key"))
        }
        for id in [0, 6] as [UInt64] {
            var forged = own
            forged.client?.id = id
            #expect(isRefused(call(address, KeyRing(forged)), because: "another cell key"))
        }
    }

    @Test("A host that leaves many handshakes open loses them, and is taken again then")
    func greetings() throws {
        let server = EchoServer()
        defer { server.stop() }
        let address = try server.listen(keys: KeyRing(Self.key(7)))
        let channels = try (0..<140).map { _ in
            let channel = try ClientBootstrap(group: server.group)
                .connect(host: "127.0.0.1", port: address.port).wait()
            channel.writeAndFlush(ByteBuffer(bytes: [0x16]), promise: nil)
            return channel
        }
        for _ in 0..<30_000 where channels.contains(where: \.isActive) { usleep(1_000) }
        #expect(server.counters.statistics.refusedHandshakes == 140)
        #expect(call(remote(address), KeyRing(Self.key(7))) == nil)
    }

    @Test("Who speaks TLS 1.2 is refused and counted")
    func version() throws {
        let server = EchoServer()
        defer { server.stop() }
        let address = try server.listen(keys: KeyRing(Self.key(7)))
        var configuration = TLSConfiguration.makeClientConfiguration()
        configuration.maximumTLSVersion = .tlsv12
        configuration.certificateVerification = .none
        let context = try NIOSSLContext(configuration: configuration)
        let channel = try ClientBootstrap(group: server.group)
            .channelInitializer { channel in
                channel.eventLoop.makeCompletedFuture {
                    let handler = try NIOSSLClientHandler(context: context, serverHostname: nil)
                    try channel.pipeline.syncOperations.addHandler(handler)
                }
            }.connect(host: "127.0.0.1", port: address.port).wait()
        try? channel.closeFuture.wait()
        for _ in 0..<5_000 where server.counters.statistics.refusedHandshakes == 0 {
            usleep(1_000)
        }
        #expect(server.counters.statistics.refusedHandshakes == 1)
        #expect(call(address, KeyRing(Self.key(7))) == nil)
    }
}
