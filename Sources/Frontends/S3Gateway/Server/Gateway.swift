// The S3 gateway: a listener, the parts that its connections share, and their upkeep.

package import Base
package import Client
import ClientAdmin
package import ClientSessions
import Logging
package import MartletKit
import Platform
import S3Protocol
import Synchronization
import Transport
import Wire

let gatewayLog = Logger(label: "s3")

package struct GatewayOptions: Sendable {
    package var root: RemotePath
    /// HOST:PORT.
    package var listen: String
    /// Enables addresses of the form BUCKET.DOMAIN.
    package var domain: String?
    /// Replaces the certificate from the cell's authority.
    package var certificate: CertificateFiles?
    /// Accepts HTTP from other hosts although the cell requires TLS.
    package var allowsPlain = false
    /// Accepts canned ACLs, storage classes and leading slashes without effect.
    package var isLenient = false
    /// The length of a day in lifecycle rules.
    package var day = LifecycleRules.day
    package var accessLog: String?
    /// HOST:PORT of the metrics and the readiness check.
    package var metrics: String?

    package init(root: RemotePath, listen: String) { (self.root, self.listen) = (root, listen) }
}

/// What the connections of a gateway share.
final class Gateway: Sendable {
    let keys: AccessKeys
    let root: BucketRoot
    let sessions: SessionPool
    let workers: WorkerPool
    let lifecycle: Lifecycle
    let names = NameCache()
    let meter = GatewayMeter()
    let accessLog: AccessLog?
    /// The bytes of the request bodies that are held whole.
    let documents = SharedLimit(64 << 20)
    /// The transfers that have wide buffers and read-ahead.
    let transfers = SharedLimit(48 * Resources.scale)
    let domain: String?
    let isLenient: Bool
    let doesCellAnswer = Atomic<Bool>(true)
    private let ring: KeyRing
    private let isPlain: Bool
    private let requestNumber = Atomic<UInt64>(.random(in: 0 ... .max))

    init(
        _ options: GatewayOptions, _ own: FileSystem, _ target: CellTarget, _ client: ClientOptions
    ) throws(MartletError) {
        let secrets = KeySecrets(target.keys, own)
        (keys, ring) = (AccessKeys(secrets), target.keys)
        (domain, isPlain) = (options.domain?.lowercased(), options.allowsPlain)
        root = try BucketRoot(options.root, in: own, names: names)
        (isLenient, lifecycle) = (options.isLenient, Lifecycle(root, day: options.day))
        sessions = SessionPool(target, secrets, client, root, names)
        accessLog = try options.accessLog.map(AccessLog.init(path:))
        do throws(ThreadError) {
            workers = try WorkerPool()
        } catch {
            throw MartletError(.failed, error.description)
        }
    }

    var allowsPlain: Bool { isPlain || ring.all.contains { !$0.isSecure } }

    /// Why a load balancer should send requests elsewhere; nil if the gateway is ready.
    var unreadiness: String? {
        if meter.isDraining { return "shutting down" }
        return doesCellAnswer.load(ordering: .relaxed) ? nil : "the cell does not answer"
    }

    func nextRequestID() -> String {
        String(
            requestNumber.wrappingAdd(1, ordering: .relaxed).newValue, radix: 16, uppercase: true)
    }

    func record(_ entry: AccessLog.Entry, of exchange: Exchange, from remote: String) {
        let time = BootClock.now() - exchange.start
        accessLog?.add(entry, of: exchange, from: remote, took: time)
        meter.endRequest(exchange.operation, entry, took: time)
    }
}

/// A running gateway. It lasts until the process ends.
package final class GatewayServer: Sendable {
    private static let sweepInterval = Interval.seconds(3_600)
    private static let drainTime = Interval.seconds(20)

    private let gateway: Gateway
    private let listener: HTTPListener
    /// Where it listens, with the real port.
    package var address: String { listener.address }

    /// `own` is connected to `target`. The sessions of access keys use the options `client`.
    package init(
        _ options: GatewayOptions, own: FileSystem, target: CellTarget, client: ClientOptions
    ) throws(MartletError) {
        let gateway = try Gateway(options, own, target, client)
        self.gateway = gateway
        let security = try Self.security(options, gateway, target.keys)
        do throws(TransportError) {
            listener = try HTTPListener(
                on: options.listen, security: security, connections: S3Limits.connections + 256
            ) { try S3Connection.add(to: $0, gateway) }
            if let address = options.metrics {
                let door = try WebDoor(on: address) { [self] request, reply in reply(page(request))
                }
                gatewayLog.info("serving metrics on \(door.address)")
            }
        } catch {
            throw MartletError(.failed, "\(error)")
        }
        NamedThread.detach("s3-reload") { Self.followFiles(options, gateway) }
        NamedThread.detach("s3-upkeep") { [self] in keepUp() }
        NamedThread.detach("s3-sweep") { [self] in sweep() }
        NamedThread.detach("s3-lifecycle") { gateway.lifecycle.run() }
    }

    private static func security(_ options: GatewayOptions, _ gateway: Gateway, _ keys: KeyRing)
        throws(MartletError) -> HTTPListener.Security
    {
        if let files = options.certificate { return .given(files.certificate) }
        let host = NetworkName(options.listen)?.host
        let names = [host, gateway.domain, gateway.domain.map { "*.\($0)" }].compactMap { $0 }
        guard keys.current.client != nil else { return .cell(keys, names: names) }
        let own = gateway.root.store.fileSystem
        if own.servesOtherKeys { return .given(try leadersCertificate(for: names, own)) }
        let address = PeerAddress(network: options.listen, socket: "", machine: "")
        guard gateway.allowsPlain || !address.isOnNetwork else {
            throw MartletError(
                .usage,
                "the cell requires TLS, and an access key gets no certificate; use "
                    + "--tls-cert and --tls-key, or --plain behind a proxy")
        }
        return .none
    }

    /// It is renewed each minute, so that it follows a rotation of the cell key.
    private static func leadersCertificate(for names: [String], _ own: FileSystem)
        throws(MartletError) -> ServerCertificate
    {
        let certificate = ServerCertificate()
        @Sendable func renew() throws {
            try certificate.renew(for: names) { try own.admin.certificate(for: $0) }
        }
        do { try renew() } catch {
            throw MartletError(.failed, "cannot get a certificate from the leader: \(error)")
        }
        NamedThread.detach("s3-certificate") {
            while true {
                BootClock.sleep(.seconds(60))
                do { try renew() } catch {
                    gatewayLog.warning("the certificate was not renewed: \(error)")
                }
            }
        }
        return certificate
    }

    private func page(_ request: WebRequest) -> WebReply {
        switch request.path {
        case "/ready":
            return gateway.unreadiness.map { WebReply(status: 503, $0) } ?? WebReply("ready")
        case "/metrics":
            let own = [
                Measure(.s3Sessions, UInt64(gateway.sessions.count)),
                Measure(.s3Expired, gateway.lifecycle.expiredCount),
                Measure(.s3Unlogged, gateway.accessLog?.dropped ?? 0),
            ]
            let text = Measures(gateway.meter.measures + own + Measure.ofProcess).text
            return WebReply(type: "text/plain; version=0.0.4", body: Array(text.utf8))
        default: return .notFound
        }
    }

    private static func followFiles(_ options: GatewayOptions, _ gateway: Gateway) {
        while true {
            BootClock.sleep(.seconds(1))
            options.certificate?.reload()
            gateway.sessions.reloadKeys()
        }
    }

    private func keepUp() {
        while true {
            BootClock.sleep(.seconds(5))
            let answers = (try? gateway.root.store.fileSystem.statistics()) != nil
            gateway.doesCellAnswer.store(answers, ordering: .relaxed)
            gateway.names.dropOldEntries()
            gateway.sessions.closeIdle()
            Memory.giveBack()
        }
    }

    private func sweep() {
        let store = gateway.root.store
        guard store.fileSystem.ownKey?.isReadOnly != true else { return }
        while true {
            do {
                for bucket in try store.buckets() { sweep(bucket.name, in: store) }
            } catch {
                gatewayLog.warning("cannot sweep old uploads: \(S3Error(error).message)")
            }
            _ = Latch().wait(atMost: Self.sweepInterval)
        }
    }

    private func sweep(_ bucket: [UInt8], in store: ObjectStore) {
        do {
            try store.sweepUploads(in: bucket)
        } catch FileError.readOnly {
            // A mirror has the uploads of its source.
        } catch {
            let name = bucket.name.printable
            gatewayLog.warning("cannot sweep the uploads of \(name): \(S3Error(error).message)")
        }
    }

    /// Stops listening, and gives the requests in progress a bounded time to finish.
    package func stop() {
        listener.close()
        let left = gateway.meter.drain(within: Self.drainTime)
        if left > 0 { gatewayLog.warning("\(left) requests are cut off by the shutdown") }
        gateway.sessions.closeIdle(all: true)
        gateway.accessLog?.drain()
    }
}
